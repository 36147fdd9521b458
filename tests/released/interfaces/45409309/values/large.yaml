rateLimits:
- {method: /etcdserverpb.KV/Put, qps: 5000, burst: 10000}
- {class: read, bytesPerSecond: 64MiB, perClient: true}
rateLimitsTrial:
- {class: lease, qps: 100}
rateLimitExempt: [10.0.0.0/8]
prefixQuotas:
- {prefix: /registry/events/, bytes: 8GiB, keys: 2000000}
prefixQuotasTrial:
- {prefix: /registry/, bytes: 40GiB}
tracing: {enabled: true, endpoint: 'collector.observability:4317', samplingRate: 1%}
core:
  quotaBackendBytes: 80GiB
  blockCacheBytes: 4GiB
  maxRequestBytes: 10MiB
  resources:
    requests: {cpu: '4', memory: 8Gi}
    limits: {memory: 8Gi}
sidecar:
  compaction: {keepRevisions: 5000000, keepDuration: 2h, checkInterval: 10m}
  disk: {warnFree: 20GiB}
persistence:
  size: 100Gi
  storageClass: fast
  annotations: {backup: nightly}
metrics: {detail: extensive}
priorityClassName: system-cluster-critical
topologySpreadConstraints:
- {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}
