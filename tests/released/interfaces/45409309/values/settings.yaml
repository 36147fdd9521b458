logLevel: warn
logFormat: json
initialClusterToken: a-token
autoCompactionMode: periodic
autoCompactionRetention: '8'
metrics: {detail: extensive}
core: {quotaBackendBytes: 4GiB, blockCacheBytes: 32MiB, ballastBytes: 64MiB, maxRequestBytes: 2097152, maxTxnOps: 256, maxConcurrentStreams: 1000,
  servingThreads: 2, heartbeatInterval: 150, electionTimeout: 2s, snapshotCatchupEntries: 1000, watchProgressNotifyInterval: 5s, shutdownGrace: 7s,
  corruptCheckTime: 12h, warningUnaryRequestDuration: 1s, warningApplyDuration: 200ms, enableGrpcGateway: true, cors: 'https://shop.example.org',
  hostWhitelist: store.example.org, advertiseClientUrls: 'https://store.example.org:2379', raftLogCompression: lz4, usageInterval: 5m, usagePublicDepth: 3}
sidecar:
  observeInterval: 500ms
  observationMaxAge: 3s
  livenessWindow: 90s
  readinessMode: local
  probeFailures: 4
  probeSuccesses: 1
  shutdownGrace: 20s
  disk: {warnFree: 30%}
  compaction: {enabled: true, keepRevisions: 5000, keepDuration: 1h, checkInterval: 10m}
initialClusterState: new
rateLimits:
- {class: write, qps: 500, perClient: true}
rateLimitsTrial:
- {method: Put, qps: 9}
rateLimitWait: 2s
rateLimitExempt: ['::1', 10.0.0.0/8]
tracing: {enabled: false, endpoint: 'localhost:4317', samplingRate: 1%, serviceName: 'shop #1; $team'}
replicaCount: 3
autoRejoin: false
backup:
  url: s3://backups/shop
  interval: 2h
  logInterval: 30s
  keep: {hourly: 12, daily: 3, weekly: 2, log: 48h}
restore: {from: 's3://backups/shop', token: once, bumpRevision: 1000, to: '2026-03-01T12:00:00Z'}
auth:
  enabled: true
  generateWithoutCluster: true
  rbac: {bcryptCost: 11}
  token: {idleTimeout: 10m}
  tls: {minVersion: TLS1.2, maxVersion: TLS1.3, cipherSuites: TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256}
prefixQuotas:
- {prefix: /registry/events/, bytes: 512MiB, keys: 200000}
- {prefix: /jobs/, keys: 1000}
prefixQuotasTrial:
- {prefix: /registry/, bytes: 2GiB}
