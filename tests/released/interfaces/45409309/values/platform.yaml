replicaCount: 3
pdb: {unhealthyPodEvictionPolicy: IfHealthyBudget}
volumePermissions: {enabled: true}
service:
  clientPortNameOverride: tcp-client
  appProtocol: grpc
  ipFamilyPolicy: PreferDualStack
  ipFamilies: [IPv6, IPv4]
networkPolicy:
  serviceMesh: {type: istio, namespace: istio-system}
rollout:
  podLabels: {team: shop}
  podAnnotations: {owner: shop}
  order: strict
  waitSeconds: 300
dnsPolicy: ClusterFirst
dnsConfig:
  options:
  - {name: ndots, value: '2'}
