global:
  imageRegistry: registry.example.org/mirror
  imagePullSecrets: [one]
image:
  tag: 1.2.3
  pullSecrets: [one, two]
  pullPolicy: Always
core:
  listenHost: '[::]'
  image: {digest: 'sha256:0123456789012345678901234567890123456789012345678901234567890123'}
  advertiseClientUrls: http://store.example.org:2379
service:
  type: LoadBalancer
  loadBalancerSourceRanges: [10.0.0.0/8]
  nodePorts: {client: 32379}
  externalTrafficPolicy: Local
networkPolicy:
  clients:
  - ipBlock: {cidr: 10.0.0.0/8}
  extraEgress:
  - ports:
    - {port: 53, protocol: UDP}
containerPorts: {client: 12379, sidecar: 12381}
commonLabels: {team: storage}
commonAnnotations: {contact: storage}
extraDeploy:
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: '{{ .Release.Name }}-more'}
  data: {a: b}
