global:
  imageRegistry: ''
  imagePullSecrets: []
  storageClass: ''
  defaultStorageClass: ''
nameOverride: ''
fullnameOverride: ''
namespaceOverride: ''
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}
extraDeploy: []
replicaCount: 1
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
tracing: {enabled: '', endpoint: '', samplingRate: '', serviceName: ''}
extraEnvVars: []
extraEnvVarsCM: ''
extraEnvVarsSecret: ''
containerPorts: {client: 2379, sidecar: 2381}
adminSocket: /run/metastore/admin.sock
core:
  image: {registry: '', repository: metastore-core, tag: '', digest: ''}
  listenHost: 0.0.0.0
  advertiseClientUrls: ''
  quotaBackendBytes: ''
  blockCacheBytes: ''
  ballastBytes: ''
  maxRequestBytes: ''
  maxTxnOps: ''
  maxConcurrentStreams: ''
  servingThreads: ''
  heartbeatInterval: ''
  electionTimeout: ''
  snapshotCatchupEntries: ''
  corruptCheckTime: ''
  watchProgressNotifyInterval: ''
  warningUnaryRequestDuration: ''
  warningApplyDuration: ''
  shutdownGrace: ''
  liveness: exec
  startupProbe: {periodSeconds: 1, timeoutSeconds: 3, failureThreshold: ''}
  readinessProbe: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3, successThreshold: 1}
  livenessProbe: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 12, terminationGracePeriodSeconds: 30}
  preStopSeconds: 5
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 512Mi}
  extraEnvVars: []
  extraVolumeMounts: []
sidecar:
  image: {registry: '', repository: metastore-sidecar, tag: '', digest: ''}
  native: auto
  logLevel: ''
  observeInterval: ''
  observationMaxAge: ''
  livenessWindow: ''
  readinessMode: ''
  probeFailures: ''
  probeSuccesses: ''
  shutdownGrace: ''
  disk: {warnFree: ''}
  compaction: {enabled: '', keepRevisions: '', keepDuration: '', checkInterval: ''}
  startupProbe: {periodSeconds: 1, failureThreshold: 30}
  livenessProbe: {periodSeconds: 10, timeoutSeconds: 3, failureThreshold: 6}
  resources:
    requests: {cpu: 25m, memory: 64Mi}
    limits: {memory: 128Mi}
  extraEnvVars: []
persistence:
  enabled: true
  size: 8Gi
  claimTemplateSize: ''
  storageClass: ''
  accessModes: [ReadWriteOnce]
  annotations: {}
  labels: {}
  selector: {}
  existingClaim: ''
  mountPath: /var/lib/metastore
  sharedFilesystem: false
persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
service:
  type: ClusterIP
  ports: {client: 2379}
  nodePorts: {client: ''}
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
      matchLabels: {kubernetes.io/metadata.name: monitoring}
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
    labels: {grafana_dashboard: '1'}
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
  seccompProfile: {type: RuntimeDefault}
containerSecurityContext:
  enabled: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  runAsNonRoot: true
  capabilities:
    drop: [ALL]
terminationGracePeriodSeconds: 60
minReadySeconds: 10
updateStrategy: {type: RollingUpdate}
podLabels: {}
podAnnotations: {}
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ''
schedulerName: ''
runtimeClassName: ''
initContainers: []
sidecars: []
extraVolumes: []
test:
  image: {registry: registry.k8s.io, repository: etcd, tag: 3.6.4-0, digest: ''}
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 128Mi}
