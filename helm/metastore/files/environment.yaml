# How each variable of docs/reference/configuration.md is set in the pod; a test compares the two. The pod's variables are
# rendered from this. In `extraEnvVars` these variables are refused.
#
#   value: the path in values.yaml. If that is empty, the variable is not set, and the program uses its default.
#   into:  `start`: the environment of both containers; a change restarts the pod.
#          `pod`: the container of core itself, because the default contains the pod's name; a change restarts the
#          pod, and extraEnvVarsCM does not override it.
#          `run`: the file that the sidecar reads again, and of which it gives core its part; a change restarts nothing.
#          Core has its part a moment after it has started. So settings with which it would refuse requests until
#          then, such as METASTORE_MAX_REQUEST_BYTES, are not there, although core can reload them.
#   chart: where the value comes from, if there is none in values.yaml.
#   extra: `extraEnvVars` may contain it nevertheless; only beside `chart`. Of the variables for TLS and the password,
#          files/bitnami.yaml refuses those that the chart sets, unless they are false or empty.
variables:
  METASTORE_NAME: {chart: it is the name of the pod}
  METASTORE_DATA_DIR: {chart: it is the directory `data` in persistence.mountPath}
  METASTORE_ENV_FILE: {chart: it is the file of settings that may change at run time}
  METASTORE_CONFIG_FILE: {chart: the values take the place of etcd's file, extra: true}
  METASTORE_DEFAULT_DATA_DIR: {chart: it has no effect beside METASTORE_DATA_DIR}
  METASTORE_DEFAULT_LISTEN_CLIENT_URLS: {chart: it has no effect beside METASTORE_LISTEN_CLIENT_URLS}
  METASTORE_ADMIN_SOCKET: {value: adminSocket, into: start}
  METASTORE_DISK_CAPACITY_BYTES: {chart: it is persistence.size if persistence.sharedFilesystem is true}
  METASTORE_LOG_LEVEL: {value: logLevel, into: run}
  METASTORE_LOG_FORMAT: {value: logFormat, into: start}
  METASTORE_LISTEN_CLIENT_URLS: {chart: it is core.listenHost with containerPorts.client}
  METASTORE_ADVERTISE_CLIENT_URLS: {value: core.advertiseClientUrls, into: pod}
  METASTORE_LISTEN_PEER_URLS: {chart: it is core.listenHost with containerPorts.peer, extra: true}
  METASTORE_INITIAL_ADVERTISE_PEER_URLS: {chart: it is the name of the pod in DNS}
  METASTORE_INITIAL_CLUSTER: {chart: the members are the pods of the StatefulSet; set replicaCount instead}
  METASTORE_INITIAL_CLUSTER_TOKEN: {value: initialClusterToken, into: start}
  METASTORE_INITIAL_CLUSTER_STATE: {value: initialClusterState, into: start}
  METASTORE_FRESH_START: {value: freshStart, into: run}
  METASTORE_FORCE_NEW_CLUSTER: {chart: every pod would become a cluster of its own; set recoverFrom instead}
  METASTORE_STATEFUL_SET: {chart: it is the name of the StatefulSet}
  METASTORE_REPLICAS: {chart: it is replicaCount}
  METASTORE_MANAGE_MEMBERS: {chart: it is rbac.create}
  METASTORE_CLUSTER_CONFIG_MAP: {chart: the chart creates that ConfigMap if rbac.create and persistence.enabled are true}
  METASTORE_SERVICE_ACCOUNT_DIR: {chart: the token is mounted at the default path}
  METASTORE_KUBERNETES_URL: {chart: the sidecar uses the address that Kubernetes gives every pod, extra: true}
  METASTORE_AUTO_REJOIN: {value: autoRejoin, into: start}
  METASTORE_RECOVER_FROM: {value: recoverFrom, into: run}
  METASTORE_RESTORE_FROM: {value: restore.from, into: start}
  METASTORE_RESTORE_TO: {value: restore.to, into: start}
  METASTORE_RESTORE_TOKEN: {value: restore.token, into: start}
  METASTORE_RESTORE_BUMP_REVISION: {value: restore.bumpRevision, into: start}
  METASTORE_FOLLOW: {value: follow.urls, into: start}
  METASTORE_FOLLOW_TRUSTED_CA_FILE: {chart: it is in the Secret of follow.tls}
  METASTORE_FOLLOW_CERT_FILE: {chart: it is in the Secret of follow.tls}
  METASTORE_FOLLOW_KEY_FILE: {chart: it is in the Secret of follow.tls}
  METASTORE_FOLLOW_USER: {chart: it is follow.user}
  METASTORE_FOLLOW_PASSWORD: {chart: the password comes as a file from follow.existingSecret}
  METASTORE_FOLLOW_PASSWORD_FILE: {chart: it is in follow.existingSecret}
  METASTORE_FOLLOW_FORWARD: {value: follow.forward, into: start}
  # No other value may set this: the choice to run a release without users must not open the data of its source.
  METASTORE_ALLOW_UNAUTHENTICATED: {value: follow.allowUnauthenticated, into: start}
  METASTORE_FOLLOW_CHECK_INTERVAL: {value: follow.checkInterval, into: start}
  METASTORE_FOLLOW_PROMOTE: {value: follow.promote, into: start}
  METASTORE_BACKUP_URL: {value: backup.url, into: start}
  METASTORE_BACKUP_INTERVAL: {value: backup.interval, into: start}
  METASTORE_BACKUP_LOG_INTERVAL: {value: backup.logInterval, into: start}
  METASTORE_BACKUP_KEEP_HOURLY: {value: backup.keep.hourly, into: start}
  METASTORE_BACKUP_KEEP_DAILY: {value: backup.keep.daily, into: start}
  METASTORE_BACKUP_KEEP_WEEKLY: {value: backup.keep.weekly, into: start}
  METASTORE_BACKUP_KEEP_LOG: {value: backup.keep.log, into: start}
  METASTORE_BACKUP_RECIPIENTS: {value: backup.recipients, into: start}
  METASTORE_BACKUP_IDENTITY_FILE: {chart: it is in the Secret of backup.decryption}
  METASTORE_LEAVE_TIMEOUT: {chart: it is what terminationGracePeriodSeconds leaves after core.preStopSeconds and core.shutdownGrace}
  METASTORE_HEARTBEAT_INTERVAL: {value: core.heartbeatInterval, into: start}
  METASTORE_ELECTION_TIMEOUT: {value: core.electionTimeout, into: start}
  METASTORE_LEADER_PRIORITY: {value: core.leaderPriority, into: run}
  METASTORE_AUTO_MOVE_LEADER: {value: core.autoMoveLeader, into: run}
  METASTORE_SNAPSHOT_CATCHUP_ENTRIES: {value: core.snapshotCatchupEntries, into: start}
  METASTORE_RAFT_LOG_COMPRESSION: {value: core.raftLogCompression, into: start}
  METASTORE_CORRUPT_CHECK_TIME: {value: core.corruptCheckTime, into: start}
  METASTORE_QUOTA_BACKEND_BYTES: {value: core.quotaBackendBytes, into: run}
  METASTORE_BLOCK_CACHE_BYTES: {value: core.blockCacheBytes, into: start}
  METASTORE_BALLAST_BYTES: {value: core.ballastBytes, into: start}
  METASTORE_MAX_REQUEST_BYTES: {value: core.maxRequestBytes, into: start}
  METASTORE_MAX_TXN_OPS: {value: core.maxTxnOps, into: start}
  METASTORE_MAX_KEY_BYTES: {value: core.maxKeyBytes, into: start}
  METASTORE_MAX_LEASES: {value: core.maxLeases, into: start}
  METASTORE_MAX_AUTH_BYTES: {value: core.maxAuthBytes, into: start}
  METASTORE_MAX_CONCURRENT_STREAMS: {value: core.maxConcurrentStreams, into: start}
  METASTORE_ENABLE_GRPC_GATEWAY: {value: core.enableGrpcGateway, into: start}
  METASTORE_CORS: {value: core.cors, into: start}
  METASTORE_HOST_WHITELIST: {value: core.hostWhitelist, into: start}
  METASTORE_LOG_OUTPUTS: {chart: a pod logs to standard error, extra: true}
  METASTORE_ENABLE_LOG_ROTATION: {chart: kubelet rotates the log, extra: true}
  METASTORE_LOG_ROTATION_CONFIG_JSON: {chart: kubelet rotates the log, extra: true}
  METASTORE_LISTEN_CLIENT_HTTP_URLS: {chart: the client port serves HTTP too, extra: true}
  METASTORE_LISTEN_METRICS_URLS: {chart: the sidecar serves metrics and health, extra: true}
  METASTORE_DISCOVERY_SRV: {chart: the members are the pods of the StatefulSet, extra: true}
  METASTORE_DISCOVERY_SRV_NAME: {chart: the members are the pods of the StatefulSet, extra: true}
  METASTORE_SERVING_THREADS: {value: core.servingThreads, into: start}
  METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL: {value: core.watchProgressNotifyInterval, into: start}
  METASTORE_USAGE_PUBLIC_DEPTH: {value: core.usagePublicDepth, into: start}
  METASTORE_METRICS: {value: metrics.detail, into: start}
  METASTORE_SHUTDOWN_GRACE: {value: core.shutdownGrace, into: start}
  METASTORE_CERT_FILE: {chart: it is in the Secret of auth.client, extra: true}
  METASTORE_KEY_FILE: {chart: it is in the Secret of auth.client, extra: true}
  METASTORE_CLIENT_CERT_FILE: {chart: it has no effect, extra: true}
  METASTORE_CLIENT_KEY_FILE: {chart: it has no effect, extra: true}
  METASTORE_TRUSTED_CA_FILE: {chart: it is in the Secret of auth.client, extra: true}
  METASTORE_CLIENT_CERT_AUTH: {chart: it is auth.client.enableAuthentication, extra: true}
  METASTORE_CLIENT_CRL_FILE: {chart: it is auth.client.crlFilename, extra: true}
  METASTORE_CLIENT_CERT_ALLOWED_HOSTNAME: {chart: it is auth.client.allowedHostnames, extra: true}
  METASTORE_AUTO_TLS: {chart: it is auth.client.useAutoTLS, extra: true}
  METASTORE_PEER_CERT_FILE: {chart: it is in the Secret of auth.peer, extra: true}
  METASTORE_PEER_KEY_FILE: {chart: it is in the Secret of auth.peer, extra: true}
  METASTORE_PEER_CLIENT_CERT_FILE: {chart: it is not set; extraEnvVars may name a file in /etc/metastore/peer-tls, extra: true}
  METASTORE_PEER_CLIENT_KEY_FILE: {chart: it is not set; extraEnvVars may name a file in /etc/metastore/peer-tls, extra: true}
  METASTORE_PEER_TRUSTED_CA_FILE: {chart: it is in the Secret of auth.peer, extra: true}
  METASTORE_PEER_CLIENT_CERT_AUTH: {chart: it is auth.peer.enableAuthentication, extra: true}
  METASTORE_PEER_CRL_FILE: {chart: it is auth.peer.crlFilename, extra: true}
  METASTORE_PEER_CERT_ALLOWED_HOSTNAME: {chart: it is auth.peer.allowedHostnames, extra: true}
  METASTORE_PEER_AUTO_TLS: {chart: it is auth.peer.useAutoTLS, extra: true}
  METASTORE_PEER_CERT_ALLOWED_CN: {chart: it is auth.peer.allowedCommonNames, extra: true}
  METASTORE_PEER_SKIP_CLIENT_SAN_VERIFICATION: {chart: it is auth.peer.skipClientSANVerification, extra: true}
  METASTORE_SELF_SIGNED_CERT_VALIDITY: {value: auth.certificates.autoTLSYears, into: start}
  METASTORE_CIPHER_SUITES: {value: auth.tls.cipherSuites, into: start}
  METASTORE_TLS_MIN_VERSION: {value: auth.tls.minVersion, into: start}
  METASTORE_TLS_MAX_VERSION: {value: auth.tls.maxVersion, into: start}
  METASTORE_AUTH_TOKEN: {chart: it is made of auth.token, extra: true}
  METASTORE_AUTH_TOKEN_TTL: {value: auth.token.idleTimeout, into: start}
  METASTORE_BCRYPT_COST: {value: auth.rbac.bcryptCost, into: start}
  METASTORE_ROOT_PASSWORD: {chart: the password comes as a file, extra: true}
  METASTORE_ROOT_PASSWORD_FILE: {chart: it is in the Secret of auth.rbac, extra: true}
  METASTORE_RATE_LIMITS: {value: rateLimits, into: run}
  METASTORE_RATE_LIMITS_TRIAL: {value: rateLimitsTrial, into: run}
  METASTORE_RATE_LIMIT_WAIT: {value: rateLimitWait, into: run}
  METASTORE_RATE_LIMIT_EXEMPT: {value: rateLimitExempt, into: run}
  METASTORE_PREFIX_QUOTAS: {value: prefixQuotas, into: run}
  METASTORE_PREFIX_QUOTAS_TRIAL: {value: prefixQuotasTrial, into: run}
  METASTORE_WARNING_UNARY_REQUEST_DURATION: {value: core.warningUnaryRequestDuration, into: run}
  METASTORE_WARNING_APPLY_DURATION: {value: core.warningApplyDuration, into: run}
  METASTORE_USAGE_INTERVAL: {value: core.usageInterval, into: run}
  METASTORE_ENABLE_DISTRIBUTED_TRACING: {value: tracing.enabled, into: run}
  METASTORE_DISTRIBUTED_TRACING_ADDRESS: {value: tracing.endpoint, into: run}
  METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME: {value: tracing.serviceName, into: run}
  METASTORE_DISTRIBUTED_TRACING_INSTANCE_ID: {chart: it is the name of the pod}
  METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE: {value: tracing.samplingRate, into: run}
  METASTORE_SIDECAR_LISTEN: {chart: it is containerPorts.sidecar on all addresses}
  METASTORE_AUTO_COMPACT: {value: sidecar.compaction.enabled, into: run}
  METASTORE_KEEP_REVISIONS: {value: sidecar.compaction.keepRevisions, into: run}
  METASTORE_KEEP_DURATION: {value: sidecar.compaction.keepDuration, into: run}
  METASTORE_AUTO_COMPACTION_MODE: {value: autoCompactionMode, into: run}
  METASTORE_AUTO_COMPACTION_RETENTION: {value: autoCompactionRetention, into: run}
  METASTORE_CHECK_INTERVAL: {value: sidecar.compaction.checkInterval, into: run}
  METASTORE_OBSERVE_INTERVAL: {value: sidecar.observeInterval, into: start}
  METASTORE_OBSERVATION_MAX_AGE: {value: sidecar.observationMaxAge, into: run}
  METASTORE_LIVENESS_WINDOW: {value: sidecar.livenessWindow, into: run}
  METASTORE_READINESS_MODE: {value: sidecar.readinessMode, into: run}
  METASTORE_PROBE_FAILURES: {value: sidecar.probeFailures, into: run}
  METASTORE_PROBE_SUCCESSES: {value: sidecar.probeSuccesses, into: run}
  METASTORE_DISK_WARN_FREE: {value: sidecar.disk.warnFree, into: run}
  METASTORE_SIDECAR_SHUTDOWN_GRACE: {value: sidecar.shutdownGrace, into: start}
