logLevel: warn
logFormat: json
initialClusterToken: a-token
autoCompactionMode: periodic
autoCompactionRetention: '8'
metrics: {detail: extensive}
core:
  quotaBackendBytes: 4GiB
  blockCacheBytes: 32MiB
  ballastBytes: 64MiB
  maxRequestBytes: 2097152
  maxTxnOps: 256
  maxConcurrentStreams: 1000
  servingThreads: 2
  heartbeatInterval: 150
  electionTimeout: 2s
  snapshotCatchupEntries: 1000
  watchProgressNotifyInterval: 5s
  shutdownGrace: 7s
  resources:
    limits: {memory: 256Mi}
sidecar:
  observeInterval: 500ms
  observationMaxAge: 3s
  livenessWindow: 90s
  readinessMode: local
  probeFailures: 4
  probeSuccesses: 1
  shutdownGrace: 20s
  disk: {warnFree: 30%, guard: false, lowFree: 12%, clearFree: 25%, clearAfter: 2m, floorFree: 1%}
  compaction: {enabled: true, keepRevisions: 5000, keepDuration: 1h, checkInterval: 10m}
extraEnvVars:
- {name: METASTORE_LISTEN_PEER_URLS, value: 'http://0.0.0.0:2380'}
- {name: METASTORE_INITIAL_CLUSTER_STATE, value: new}
