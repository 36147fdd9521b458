global:
  imageRegistry: ''
  imagePullSecrets: []
  storageClass: ''
  defaultStorageClass: ''
  compatibility:
    openshift:
      adaptSecurityContext: auto
nameOverride: ''
fullnameOverride: ''
namespaceOverride: ''
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}
extraDeploy: []
parentChartKeys: []
replicaCount: 1
allowEvenReplicaCount: false
autoRejoin: ''
recoverFrom: ''
auth:
  enabled: false
  generateWithoutCluster: false
  rbac:
    create: ''
    allowNoneAuthentication: true
    rootPassword: ''
    existingSecret: ''
    existingSecretPasswordKey: ''
    bcryptCost: ''
  token:
    enabled: true
    type: simple
    idleTimeout: ''
    privateKey:
      filename: jwt-token.pem
      existingSecret: ''
    signMethod: RS256
    ttl: 10m
  client:
    secureTransport: ''
    allowPlainText: false
    useAutoTLS: false
    existingSecret: ''
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ''
    crlFilename: ''
    enableAuthentication: false
    allowedHostnames: []
    extraNames: []
    issuerRef: {}
  peer:
    secureTransport: ''
    migration: ''
    useAutoTLS: false
    existingSecret: ''
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ''
    crlFilename: ''
    enableAuthentication: ''
    allowedCommonNames: []
    allowedHostnames: []
    skipClientSANVerification: true
    issuerRef: {}
  certificates:
    days: 730
    renewal: ''
    autoTLSYears: ''
  certManager:
    enabled: false
    duration: 2160h
    privateKey:
      algorithm: ECDSA
      size: 256
      rotationPolicy: Always
  tls:
    minVersion: ''
    maxVersion: ''
    cipherSuites: ''
backup:
  url: ''
  interval: ''
  logInterval: ''
  keep:
    hourly: ''
    daily: ''
    weekly: ''
    log: ''
  recipients: []
  decryption:
    existingSecret: ''
    filename: identity.txt
  existingSecret: ''
  workloadIdentity:
    provider: ''
    audience: ''
  s3:
    endpoint: ''
    region: ''
  azure:
    account: ''
  ca:
    existingSecret: ''
    existingConfigMap: ''
    filename: ca.crt
  existingClaim: ''
  extraEnvVars: []
  allowUndo: false
  verify:
    enabled: true
    schedule: 17 3 * * *
    maxAge: 50h
    activeDeadlineSeconds: 14400
    scratch:
      size: ''
      storageClass: ''
    resources:
      requests:
        cpu: 100m
        memory: 256Mi
      limits:
        memory: 512Mi
restore:
  from: ''
  to: ''
  token: ''
  bumpRevision: ''
  existingClaim: ''
follow:
  urls: []
  forward: ''
  checkInterval: ''
  promote: ''
  user: ''
  existingSecret: ''
  existingSecretPasswordKey: etcd-root-password
  tls:
    existingSecret: ''
    caFilename: ca.crt
    certFilename: ''
    certKeyFilename: ''
rbac:
  create: true
pdb:
  create: true
  minAvailable: ''
  maxUnavailable: ''
  unhealthyPodEvictionPolicy: ''
image:
  registry: ''
  tag: ''
  pullPolicy: IfNotPresent
  pullSecrets: []
logLevel: ''
logFormat: ''
initialClusterToken: ''
initialClusterState: ''
autoCompactionMode: ''
autoCompactionRetention: ''
rateLimits: []
rateLimitsTrial: []
rateLimitWait: ''
rateLimitExempt: []
prefixQuotas: []
prefixQuotasTrial: []
tracing:
  enabled: ''
  endpoint: ''
  samplingRate: ''
  serviceName: ''
extraEnvVars: []
extraEnvVarsCM: ''
extraEnvVarsSecret: ''
containerPorts:
  client: 2379
  peer: 2380
  sidecar: 2381
adminSocket: /run/metastore/admin.sock
core:
  image:
    registry: ''
    repository: metastore-core
    tag: ''
    digest: ''
  listenHost: 0.0.0.0
  advertiseClientUrls: ''
  quotaBackendBytes: ''
  blockCacheBytes: ''
  ballastBytes: ''
  maxRequestBytes: ''
  maxTxnOps: ''
  maxConcurrentStreams: ''
  enableGrpcGateway: ''
  cors: ''
  hostWhitelist: ''
  servingThreads: ''
  heartbeatInterval: ''
  electionTimeout: ''
  leaderPriority: ''
  autoMoveLeader: ''
  snapshotCatchupEntries: ''
  raftLogCompression: ''
  corruptCheckTime: ''
  watchProgressNotifyInterval: ''
  warningUnaryRequestDuration: ''
  warningApplyDuration: ''
  usageInterval: ''
  usagePublicDepth: ''
  shutdownGrace: ''
  liveness: exec
  startupProbe:
    periodSeconds: 1
    timeoutSeconds: 3
    failureThreshold: ''
  readinessProbe:
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 3
    successThreshold: 1
  livenessProbe:
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 12
    terminationGracePeriodSeconds: 30
  preStopSeconds: 5
  resources:
    requests:
      cpu: 250m
      memory: 512Mi
    limits:
      memory: 512Mi
  extraEnvVars: []
  extraVolumeMounts: []
sidecar:
  image:
    registry: ''
    repository: metastore-sidecar
    tag: ''
    digest: ''
  native: auto
  logLevel: ''
  observeInterval: ''
  observationMaxAge: ''
  livenessWindow: ''
  readinessMode: ''
  probeFailures: ''
  probeSuccesses: ''
  shutdownGrace: ''
  disk:
    warnFree: ''
  compaction:
    enabled: ''
    keepRevisions: ''
    keepDuration: ''
    checkInterval: ''
  startupProbe:
    periodSeconds: 1
    failureThreshold: 30
  livenessProbe:
    periodSeconds: 10
    timeoutSeconds: 3
    failureThreshold: 6
  resources:
    requests:
      cpu: 25m
      memory: 64Mi
    limits:
      memory: 128Mi
  extraEnvVars: []
persistence:
  enabled: true
  size: 8Gi
  claimTemplateSize: ''
  storageClass: ''
  accessModes:
  - ReadWriteOnce
  annotations: {}
  labels: {}
  selector: {}
  existingClaim: ''
  mountPath: /var/lib/metastore
  sharedFilesystem: false
volumePermissions:
  enabled: false
  image:
    registry: docker.io
    repository: library/busybox
    tag: ''
    digest: ''
  resources:
    requests:
      cpu: 10m
      memory: 16Mi
    limits:
      memory: 64Mi
persistentVolumeClaimRetentionPolicy:
  whenDeleted: Retain
  whenScaled: Retain
service:
  type: ClusterIP
  ports:
    client: 2379
  nodePorts:
    client: ''
  clientPortNameOverride: ''
  appProtocol: tcp
  ipFamilyPolicy: ''
  ipFamilies: []
  clusterIP: ''
  loadBalancerSourceRanges: []
  externalTrafficPolicy: Cluster
  annotations: {}
  headless:
    annotations: {}
networkPolicy:
  enabled: true
  clients:
  - podSelector: {}
  monitors:
  - podSelector: {}
  - namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: monitoring
  apiServer:
    ports:
    - 443
    - 6443
    - 8443
    to: []
  objectStore:
    ports: []
    to: []
  source:
    ports: []
    to: []
  serviceMesh:
    type: ''
    namespace: ''
  extraIngress: []
  extraEgress: []
metrics:
  detail: ''
  podMonitor:
    enabled: false
    interval: 30s
    scrapeTimeout: ''
    additionalLabels: {}
    metricRelabelings: []
  serviceMonitor:
    enabled: false
    interval: 30s
    scrapeTimeout: ''
    additionalLabels: {}
    metricRelabelings: []
  prometheusRule:
    enabled: false
    additionalLabels: {}
    alertLabels: {}
    runbookUrl: ''
    disabled: []
    extraRules: []
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: '1'
    annotations: {}
serviceAccount:
  create: true
  name: ''
  annotations: {}
podSecurityContext:
  enabled: true
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
containerSecurityContext:
  enabled: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  runAsNonRoot: true
  capabilities:
    drop:
    - ALL
terminationGracePeriodSeconds: 60
minReadySeconds: 10
updateStrategy:
  type: RollingUpdate
rollout:
  enabled: true
  order: auto
  waitSeconds: 540
  resources: {}
  podLabels: {}
  podAnnotations: {}
podLabels: {}
podAnnotations: {}
podAntiAffinityPreset: soft
podAffinityPreset: ''
nodeAffinityPreset:
  type: ''
  key: ''
  values: []
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ''
schedulerName: ''
runtimeClassName: ''
dnsPolicy: ''
dnsConfig: {}
initContainers: []
sidecars: []
extraVolumes: []
test:
  image:
    registry: registry.k8s.io
    repository: etcd
    tag: 3.6.4-0
    digest: ''
  existingSecret: ''
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 128Mi
