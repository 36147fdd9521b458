core:
  quotaBackendBytes: 80GiB
  blockCacheBytes: 4GiB
  maxRequestBytes: 10MiB
  resources:
    requests: {cpu: '4', memory: 8Gi}
    limits: {memory: 8Gi}
sidecar:
  compaction: {keepRevisions: 5000000, keepDuration: 2h, checkInterval: 10m}
  disk: {warnFree: 20GiB, lowFree: 10GiB, clearFree: 15GiB, floorFree: 2GiB}
persistence:
  size: 100Gi
  storageClass: fast
  annotations: {backup: nightly}
metrics: {detail: extensive}
priorityClassName: system-cluster-critical
topologySpreadConstraints:
- {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}
