# Every value with its description. helm/tools/documents generates files/schema.json, files/defaults.yaml and the table
# in README.md from this file. `@schema` gives the type of a value if its default does not show it, and its range.
#
# A key that is left empty (null) has the default of this file. A setting with the default "" has the default of the
# program, which its description names behind the variable.

global:
  # -- The registry of all images. Overrides `image.registry`.
  imageRegistry: ""
  # -- Names of secrets to pull images with, in addition to `image.pullSecrets`. Objects with a `name` work, too.
  # @schema secrets
  imagePullSecrets: []
  # -- The storage class if `persistence.storageClass` is empty.
  storageClass: ""
  # -- The storage class if both `persistence.storageClass` and `global.storageClass` are empty.
  defaultStorageClass: ""
  compatibility:
    openshift:
      # -- Whether the security contexts leave out `runAsUser`, `runAsGroup` and `fsGroup`, which OpenShift assigns: if the cluster is OpenShift (`auto`), always (`force`), or never (`disabled`).
      # @schema {"enum": ["auto", "force", "disabled"]}
      adaptSecurityContext: auto

# -- Replaces the chart's name in the names of objects.
nameOverride: ""
# -- Replaces the names of objects, which otherwise contain the names of the release and of the chart.
fullnameOverride: ""
# -- The namespace. Empty: the release's.
namespaceOverride: ""
# -- The domain of the cluster's DNS. It is part of each member's peer URL, so it cannot change once a second member has joined.
# @schema {"type": "string", "pattern": "^[A-Za-z0-9._-]+$"}
clusterDomain: cluster.local
# -- Labels of every object. They are not part of selectors and claim templates, so they may change. The pod has them, too: a change restarts it.
# @schema labels
commonLabels: {}
# -- Annotations of every object. The pod has them, too: a change restarts it.
# @schema labels
commonAnnotations: {}
# -- More objects to install: each is an object, or a text that is rendered as a template.
# @schema anything-list
extraDeploy: []
# -- Keys that a parent chart has among these values for its own use, such as `service.host`. Any other unknown key is refused.
# @schema names
parentChartKeys: []

# -- The number of members: 1, 3, 5 or 7. With 0 all pods stop and keep their data. A change restarts no member.
# @schema not-negative
replicaCount: 1
# -- Whether `replicaCount` may be 2, 4 or 6. An even number tolerates no more failures than the odd number below it.
allowEvenReplicaCount: false
# -- Whether a member with damaged data sets it aside and joins again, if the others have a healthy quorum. (METASTORE_AUTO_REJOIN; `true`)
# @schema switch
autoRejoin: ""
# -- After a majority is lost for good: the name of the surviving pod. It becomes the only member, and the other pods join it. Each value works once; a second recovery from the same pod requires `POD:2`. Read docs/operations/recovery.md#when-most-volumes-are-lost first. Takes effect without a restart. (METASTORE_RECOVER_FROM)
recoverFrom: ""

auth:
  # -- Turns on TLS for clients, TLS with certificates between members, and the user root with a generated password. A running release needs steps: read docs/operations/chart-security.md.
  enabled: false
  # -- Whether the chart makes keys and passwords although Helm cannot see the cluster, as in `helm template`. Each render then has new ones, so never set it for Argo CD.
  generateWithoutCluster: false
  rbac:
    # -- Whether a cluster without the user root gets it, and demands a user from every client. Turning it off later changes nothing: run `etcdctl auth disable`. Empty: true if `auth.enabled`, `rootPassword` or `existingSecret` is set.
    # @schema switch
    create: ""
    # -- Whether the release may be without users. If false, the chart refuses values that do not turn them on.
    allowNoneAuthentication: true
    # -- Root's first password, at most 72 bytes. A later change reaches the Secret, but not the user. Empty: generated once.
    # @schema password
    rootPassword: ""
    # -- The name of a Secret with root's first password. Overrides `rootPassword`.
    existingSecret: ""
    # -- The password's key in `existingSecret`. Empty: `etcd-root-password`.
    # @schema key-or-empty
    existingSecretPasswordKey: ""
    # -- The cost of bcrypt for new passwords. (METASTORE_BCRYPT_COST; `10`)
    # @schema count 0,4..31
    bcryptCost: ""
  token:
    # -- Whether `type` counts. If false, tokens are simple.
    enabled: true
    # -- The tokens of a release with users. A `simple` one is good at every member and after restarts, and needs no key.
    # @schema {"enum": ["simple", "jwt"]}
    type: simple
    # -- How long a simple token may stay unused. (METASTORE_AUTH_TOKEN_TTL; `300`)
    # @schema seconds 0,1s..
    idleTimeout: ""
    privateKey:
      # -- The key in the Secret with the private key that signs JWTs.
      # @schema key
      filename: jwt-token.pem
      # -- The name of that Secret. Empty: the chart generates a key once.
      existingSecret: ""
    # -- How JWTs are signed.
    # @schema {"enum": ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS256", "HS384", "HS512"]}
    signMethod: RS256
    # -- How long a JWT is good.
    # @schema go-duration
    ttl: 10m
  client:
    # -- Whether the client port has TLS. The certificate comes from the first that is set of `useAutoTLS`, `existingSecret` and `auth.certManager.enabled`, or else from the chart. Empty: as `auth.enabled`.
    # @schema switch
    secureTransport: ""
    # -- Whether the port also serves plain text, while clients move to TLS.
    allowPlainText: false
    # -- Whether each member makes a self-signed certificate. It encrypts, but clients cannot check it.
    useAutoTLS: false
    # -- The name of a Secret with the certificate and its key. Core reads a changed Secret without a restart.
    existingSecret: ""
    # -- The certificate's key in `existingSecret`.
    # @schema key
    certFilename: cert.pem
    # -- The private key's key in `existingSecret`.
    # @schema key
    certKeyFilename: key.pem
    # -- The key in `existingSecret` with the CAs of clients. If it is set, clients need a certificate. Empty: `ca.crt`, with `enableAuthentication`.
    # @schema key-or-empty
    caFilename: ""
    # -- The key in the certificate's Secret with a list of revoked certificates.
    # @schema key-or-empty
    crlFilename: ""
    # -- Whether clients need a certificate. Its CommonName is their user. `auth.enabled` does not turn this on.
    enableAuthentication: false
    # -- Host names of which a client's certificate must have one. Empty: any.
    # @schema names
    allowedHostnames: []
    # -- More host names and IP addresses for a certificate of the chart or of cert-manager. It always has the Services, every pod and localhost.
    # @schema names
    extraNames: []
    # -- The issuer of cert-manager for this port: `name`, `kind` and `group`. Empty: a CA for this port alone.
    # @schema object
    issuerRef: {}
  peer:
    # -- Whether the peer port has TLS. The certificate comes from the first that is set of `useAutoTLS`, `existingSecret` and `auth.certManager.enabled`, or else from the chart. Empty: as `auth.enabled`.
    # @schema switch
    secureTransport: ""
    # -- Moves running members to TLS without an outage. Upgrade with `listen`, then with `advertise`, then with an empty value, and wait for each rollout. Until the last, the port also serves plain text.
    # @schema {"enum": ["", "listen", "advertise"]}
    migration: ""
    # -- Whether each member makes a self-signed certificate. It encrypts, but members cannot check it.
    useAutoTLS: false
    # -- The name of a Secret with the certificate and its key. Core reads a changed Secret without a restart.
    existingSecret: ""
    # -- The certificate's key in `existingSecret`.
    # @schema key
    certFilename: cert.pem
    # -- The private key's key in `existingSecret`.
    # @schema key
    certKeyFilename: key.pem
    # -- The key in `existingSecret` with the CAs of members. If it is set, members need a certificate. Empty: `ca.crt`, with `enableAuthentication`.
    # @schema key-or-empty
    caFilename: ""
    # -- The key in the certificate's Secret with a list of revoked certificates.
    # @schema key-or-empty
    crlFilename: ""
    # -- Whether members need a certificate. With one of the chart or of cert-manager they always do. Empty: as `auth.enabled`.
    # @schema switch
    enableAuthentication: ""
    # -- CommonNames of which a member's certificate must have one. Set it if the CA of `existingSecret` also signs for others. The chart adds that of its own or cert-manager's certificate.
    # @schema names
    allowedCommonNames: []
    # -- Host names of which a member's certificate must have one, instead of `allowedCommonNames`.
    # @schema names
    allowedHostnames: []
    # -- Whether core skips the comparison of a member's address with its certificate. A pod's address cannot be in a certificate, and DNS learns of a new pod late.
    skipClientSANVerification: true
    # -- The issuer of cert-manager for this port: `name`, `kind` and `group`. It must put `ca.crt` into the Secret. Empty: a CA for this port alone.
    # @schema object
    issuerRef: {}
  certificates:
    # -- Days for which the chart's certificates are valid. Its CAs are valid for ten years.
    # @schema {"type": "integer", "minimum": 1, "maximum": 3650}
    days: 730
    # -- Any text, such as a date. When it changes, the chart renews its certificates with the same CAs. No pod restarts.
    # @schema {"type": ["string", "number"]}
    renewal: ""
    # -- Years for which a certificate of `useAutoTLS` is valid. (METASTORE_SELF_SIGNED_CERT_VALIDITY; `1`)
    # @schema count 1..1000
    autoTLSYears: ""
  certManager:
    # -- Whether cert-manager makes and renews the certificates, instead of the chart.
    enabled: false
    # -- How long they are valid. cert-manager renews them after two thirds of it.
    # @schema go-duration
    duration: 2160h
    # -- Their private keys, as in a Certificate of cert-manager.
    # @schema object
    privateKey:
      algorithm: ECDSA
      size: 256
      rotationPolicy: Always
  tls:
    # -- The oldest version of TLS, on both ports. (METASTORE_TLS_MIN_VERSION; `TLS1.2`)
    # @schema {"enum": ["", "TLS1.2", "TLS1.3"]}
    minVersion: ""
    # -- The newest version of TLS. Empty: the newest that core has. (METASTORE_TLS_MAX_VERSION)
    # @schema {"enum": ["", "TLS1.3", "TLS1.2"]}
    maxVersion: ""
    # -- The cipher suites of TLS 1.2, with Go's names, separated by commas. (METASTORE_CIPHER_SUITES)
    cipherSuites: ""

backup:
  # -- Where the sidecars store backups and the log: `s3://bucket/prefix`, `gs://…`, `az://…`, or `file:///backup` with `existingClaim`. Empty: no backups. Read docs/operations/backup.md. (METASTORE_BACKUP_URL)
  url: ""
  # -- How often a backup is made. (METASTORE_BACKUP_INTERVAL; `1h`)
  # @schema duration 1s..
  interval: ""
  # -- How often the log is stored, which determines what a restore may lose; 0: only backups. (METASTORE_BACKUP_LOG_INTERVAL; `10s`)
  # @schema duration 0,100ms..
  logInterval: ""
  keep:
    # -- For how many hours one backup of each is kept. (METASTORE_BACKUP_KEEP_HOURLY; `24`)
    # @schema count 0..10000
    hourly: ""
    # -- For how many days one backup of each is kept. (METASTORE_BACKUP_KEEP_DAILY; `7`)
    # @schema count 0..10000
    daily: ""
    # -- For how many weeks one backup of each is kept. (METASTORE_BACKUP_KEEP_WEEKLY; `4`)
    # @schema count 0..10000
    weekly: ""
    # -- How long the log is kept, so that any second can be restored. (METASTORE_BACKUP_KEEP_LOG; `168h`)
    # @schema duration
    log: ""
  # -- Public keys of age (`age1…`) for which backups are encrypted. Empty: no encryption, but nothing is stored after an encrypted backup. `[none]` turns encryption off. (METASTORE_BACKUP_RECIPIENTS)
  # @schema names
  recipients: []
  decryption:
    # -- The name of a Secret with a private key of `recipients`. Only the job of `verify` mounts it, and core while `restore.from` or `allowUndo` is set.
    existingSecret: ""
    # -- The private key's key in that Secret.
    # @schema key
    filename: identity.txt
  # -- The name of a Secret whose keys are the variables with the credentials, such as `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. This and the next values also hold for `restore.from`.
  existingSecret: ""
  workloadIdentity:
    # -- The cloud whose identity of the ServiceAccount gives the credentials, instead of `existingSecret`. Name the identity in `serviceAccount.annotations`. The chart adds the pods' label and the egress rules.
    # @schema {"enum": ["", "aws", "azure", "google"]}
    provider: ""
    # -- For `aws` and `azure` in a cluster without their webhook: the audience of a token that the chart mounts, such as `sts.amazonaws.com`. Name the identity in `extraEnvVars` here.
    audience: ""
  s3:
    # -- The URL of a store that is like S3, such as `https://s3.example.org:9000`. Empty: Amazon's.
    # @schema {"type": "string", "pattern": "^(https?://[^/ ]+(/[^ ]*)?)?$", "title": "a URL that begins with http:// or https://", "writeOnly": true}
    endpoint: ""
    # -- The bucket's region. Empty: `us-east-1`.
    region: ""
  azure:
    # -- The storage account of an `az://` URL.
    account: ""
  ca:
    # -- The name of a Secret with CAs of the object store, which are trusted beside the public ones.
    existingSecret: ""
    # -- The name of a ConfigMap with them, instead.
    existingConfigMap: ""
    # -- Their key in it.
    # @schema key
    filename: ca.crt
  # -- The name of a claim that is mounted at `/backup`, for a `file://` URL. Pods on several nodes need ReadWriteMany.
  existingClaim: ""
  # -- More variables of the containers that use the object store, such as `AWS_ROLE_ARN` or `HTTPS_PROXY`.
  # @schema variables
  extraEnvVars: []
  # -- Whether `metastore-core undo --scratch /scratch` can read the backups in a member's pod. Core then gets the credentials, the private key, and scratch space as in `verify.scratch`. The command counts toward the memory limit of core. A change restarts the pods.
  allowUndo: false
  verify:
    # -- Whether a CronJob restores the newest backup and log into scratch space, and compares the hash.
    enabled: true
    # -- When it runs, in the format of cron and the time zone of the cluster.
    schedule: "17 3 * * *"
    # -- The age of the last proof at which MetastoreBackupNotVerified fires. Two runs of `schedule` should fit in.
    # @schema go-duration
    maxAge: 50h
    # -- Seconds after which a run is ended as failed.
    # @schema positive-long
    activeDeadlineSeconds: 14400
    scratch:
      # -- The size of the scratch space. Empty: `persistence.size`.
      # @schema quantity-or-empty
      size: ""
      # -- The storage class of a volume that lasts for one run. Empty: the node's disk.
      storageClass: ""
    # -- Resources of the job.
    # @schema resources
    resources:
      requests:
        cpu: 100m
        memory: 256Mi
      limits:
        memory: 512Mi

restore:
  # -- What pod 0 restores if no pod has data: backups (`s3://bucket/prefix/CLUSTER`), or a snapshot of etcd in a bucket or in `/restore`. While it is set, no empty cluster starts. Read docs/operations/restore.md first, and remove it afterwards. (METASTORE_RESTORE_FROM)
  from: ""
  # -- The time (`2026-03-01T12:00:00Z`) or the revision to restore from backups. Empty: the newest. (METASTORE_RESTORE_TO)
  # @schema revision-or-time
  to: ""
  # -- A name for this restore that no earlier one had, such as the date. It works once, and is no secret. (METASTORE_RESTORE_TOKEN)
  # @schema {"type": ["string", "integer"], "pattern": "^([A-Za-z0-9][A-Za-z0-9._-]{0,63})?$", "title": "up to 64 letters, digits, dots, dashes and underscores"}
  token: ""
  # -- What is added to the revision, so that clients list again; the default is a minimum, and any other value is exact; 0 keeps revision and history, for a move. (METASTORE_RESTORE_BUMP_REVISION; `1000000000`)
  # @schema count 0..1152921504606846976
  bumpRevision: ""
  # -- The name of a claim that core mounts at `/restore` while `from` is set. Pods on several nodes need ReadWriteMany.
  existingClaim: ""

follow:
  # -- The client URLs of the etcd or metastore that this release follows as a standby, such as `[https://old.example.org:2379]`. List every voter of etcd, or one Service of metastore. If no pod has data, pod 0 copies the source. A primary ignores the URLs until it hands over. Read docs/deploy/sites.md. (METASTORE_FOLLOW)
  # @schema {"type": "array", "items": {"type": "string"}, "title": "a list of URLs, such as [https://old.example.org:2379], or --set 'follow.urls={URL}'", "writeOnly": true}
  urls: []
  # -- Whether a standby forwards writes to its source, and serves linearizable reads. (METASTORE_FOLLOW_FORWARD; `false`)
  # @schema switch
  forward: ""
  # -- How often a standby compares its hash with the source's, which reads all data on both sides; 0: never. (METASTORE_FOLLOW_CHECK_INTERVAL; `10m`)
  # @schema duration
  checkInterval: ""
  # -- After the source is lost for good: the standby's own cluster id, in quotes. Pod 0 then restores its data as a new, writable cluster, so each id works once. While it is set, no empty cluster starts. Follow the steps in docs/deploy/sites.md#promote-after-a-lost-site. (METASTORE_FOLLOW_PROMOTE)
  # @schema {"type": "string", "pattern": "^[0-9a-fA-F]{0,16}$", "title": "the hexadecimal cluster id that `metastore-sidecar status` prints, in quotes or with --set-string"}
  promote: ""
  # -- A user of the source with the role root. This and the following values have no effect without `urls`.
  user: ""
  # -- The name of a Secret with that user's password. Core reads a changed Secret without a restart.
  existingSecret: ""
  # -- The password's key in `existingSecret`.
  # @schema key
  existingSecretPasswordKey: etcd-root-password
  tls:
    # -- The name of a Secret with the source's CAs, a client certificate, or both. Core mounts only the keys that are named below, and reads a changed Secret without a restart.
    existingSecret: ""
    # -- The key in `existingSecret` with the CAs that verify the source. The empty text selects the public CAs.
    # @schema key-or-empty
    caFilename: ca.crt
    # -- The client certificate's key in `existingSecret`. Empty: core presents no certificate.
    # @schema key-or-empty
    certFilename: ""
    # -- The private key's key in `existingSecret`.
    # @schema key-or-empty
    certKeyFilename: ""

rbac:
  # -- Whether the sidecar may read its StatefulSet, with a Role for that one object. It then adds and removes members when the StatefulSet is scaled. Otherwise you do, with `etcdctl`, and there is no rollout controller.
  create: true

pdb:
  # -- Whether a PodDisruptionBudget keeps evictions from taking the quorum. There is none with fewer than three members.
  create: true
  # -- How many pods must stay ready, as a number or a percentage; at least a majority. Empty: `maxUnavailable` counts.
  # @schema pods
  minAvailable: ""
  # -- How many pods may be unavailable, as a number or a percentage; less than half. Empty: 1.
  # @schema pods
  maxUnavailable: ""
  # -- Whether a running pod that is not ready may always be evicted (`AlwaysAllow`), or only while the budget is met (`IfHealthyBudget`). Empty: `AlwaysAllow`, unless persistence is disabled or `persistence.sharedFilesystem` is set. Use `IfHealthyBudget` for volumes that are lost with their node.
  # @schema {"enum": ["", "AlwaysAllow", "IfHealthyBudget"]}
  unhealthyPodEvictionPolicy: ""

image:
  # -- The registry of both images.
  registry: ""
  # -- The tag of both images. Empty: the chart's appVersion.
  tag: ""
  # -- When the images are pulled.
  # @schema {"enum": ["Always", "IfNotPresent", "Never"]}
  pullPolicy: IfNotPresent
  # -- Names of secrets to pull images with. Objects with a `name` work, too.
  # @schema secrets
  pullSecrets: []

# -- The least severe messages that both containers log. Takes effect without a restart. (METASTORE_LOG_LEVEL; `info`)
# @schema {"enum": ["", "error", "warn", "info", "debug", "trace", "panic", "fatal"]}
logLevel: ""
# -- How a log line is written. (METASTORE_LOG_FORMAT; `text`)
# @schema {"enum": ["", "text", "json", "console"]}
logFormat: ""
# -- Gives clusters with the same URLs different ids. Set it before the first start. (METASTORE_INITIAL_CLUSTER_TOKEN; `metastore-cluster`)
initialClusterToken: ""
# -- Whether core creates a new cluster if the volume is empty. Set `existing` after the install: core then does not start on a volume that is lost or not mounted. (METASTORE_INITIAL_CLUSTER_STATE; `new`)
# @schema {"enum": ["", "new", "existing"]}
initialClusterState: ""
# -- What `autoCompactionRetention` counts, as in etcd. Takes effect without a restart. (METASTORE_AUTO_COMPACTION_MODE; `periodic`)
# @schema {"enum": ["", "periodic", "revision"]}
autoCompactionMode: ""
# -- History that stays readable after a compaction, written as for etcd: hours, a duration, or a number of revisions. Takes effect without a restart. (METASTORE_AUTO_COMPACTION_RETENTION)
# @schema retention
autoCompactionRetention: ""

# -- Limits of calls, or of bytes, in a second. Each has a `method` (`/etcdserverpb.KV/Put` or `Put`) or a `class` (`read`, `write`, `watch`, `lease`, `auth`, `all`), and `qps` or `bytesPerSecond`. It may have a `burst`, which is twice the rate otherwise, and `perClient: true` if it holds for each client by itself. Takes effect without a restart. (METASTORE_RATE_LIMITS)
# @schema limits
rateLimits: []
# -- Limits that only count what they would delay and refuse, written as `rateLimits`. Takes effect without a restart. (METASTORE_RATE_LIMITS_TRIAL)
# @schema limits
rateLimitsTrial: []
# -- How long a call over its limit may be delayed before it is refused. Takes effect without a restart. (METASTORE_RATE_LIMIT_WAIT; `1s`)
# @schema duration
rateLimitWait: ""
# -- IP addresses, networks, `user:NAME` and `cn:NAME` of clients for which no limit holds. Takes effect without a restart. (METASTORE_RATE_LIMIT_EXEMPT)
# @schema names
rateLimitExempt: []

# -- Quotas for the live data under prefixes. Each has a `prefix`, in which `\xNN` is a byte and `\\` a backslash, and `bytes`, `keys` or both. A prefix may begin with another one, and a write must then fit both quotas. For Kubernetes' events: `[{prefix: /registry/events/, bytes: 512MiB, keys: 200000}]`. Takes effect without a restart. (METASTORE_PREFIX_QUOTAS)
# @schema quotas
prefixQuotas: []
# -- Quotas that only count the writes that they would refuse, written as `prefixQuotas`. Takes effect without a restart. (METASTORE_PREFIX_QUOTAS_TRIAL)
# @schema quotas
prefixQuotasTrial: []

tracing:
  # -- Whether core sends traces to an OpenTelemetry collector. The NetworkPolicy then lets out the port of `endpoint`. Takes effect without a restart. (METASTORE_ENABLE_DISTRIBUTED_TRACING; `false`)
  # @schema switch
  enabled: ""
  # -- The collector's port for OTLP over gRPC: `host:port`, or `https://host:port`. Takes effect without a restart. (METASTORE_DISTRIBUTED_TRACING_ADDRESS; `localhost:4317`)
  endpoint: ""
  # -- How many calls are traced of those whose client does not say whether it traces them: `1%`, a fraction such as `0.01`, or a number in a million. For all calls write `100%`, because YAML reads `1.0` as 1. Takes effect without a restart. (METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE; `0`)
  # @schema rate
  samplingRate: ""
  # -- The name under which traces show this store. Takes effect without a restart. (METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME; `metastore`)
  serviceName: ""

# -- Variables of both containers. They override those of `extraEnvVarsCM` and `extraEnvVarsSecret`. A `METASTORE_` variable for which this chart has a value is refused; an `ETCD_` variable sets that value.
# @schema variables
extraEnvVars: []
# -- The name of a ConfigMap with more variables of both containers. A `METASTORE_` variable in it overrides the value here, also one that takes effect without a restart. A change in it restarts nothing. It cannot override the pod's own variables: `METASTORE_NAME`, `METASTORE_ENV_FILE`, `METASTORE_ADVERTISE_CLIENT_URLS`, `METASTORE_INITIAL_ADVERTISE_PEER_URLS`, `METASTORE_STATEFUL_SET`, `METASTORE_REPLICAS`, `METASTORE_MANAGE_MEMBERS`.
extraEnvVarsCM: ""
# -- The name of a Secret with more variables of both containers. It works as `extraEnvVarsCM`, and overrides it.
extraEnvVarsSecret: ""

containerPorts:
  # -- The port on which core serves clients.
  # @schema port
  client: 2379
  # -- The port on which core serves the other members. It is part of each member's peer URL: set it before the first install.
  # @schema port
  peer: 2380
  # -- The port on which the sidecar serves health checks, metrics and its page.
  # @schema port
  sidecar: 2381

# -- The Unix socket between core and the sidecar, in a volume in memory; at most 107 bytes long.
# @schema path
adminSocket: /run/metastore/admin.sock

core:
  image:
    # -- The registry of core's image. Empty: `image.registry`.
    registry: ""
    # -- The repository of core's image.
    repository: metastore-core
    # -- The tag of core's image. Empty: `image.tag`.
    tag: ""
    # -- The digest of core's image. Overrides the tag.
    # @schema digest
    digest: ""

  # -- The address that core listens on: `0.0.0.0` or `[::]`. Both serve IPv4 and IPv6.
  # @schema {"enum": ["0.0.0.0", "[::]"]}
  listenHost: 0.0.0.0
  # -- The URLs that core tells its clients to use, separated by commas; `https` if a proxy with TLS is in front. Empty: the pod's name in DNS, and the client Service.
  advertiseClientUrls: ""

  # -- The size of the store at which core refuses writes; negative: no limit. Takes effect without a restart. (METASTORE_QUOTA_BACKEND_BYTES; `0`: 80 % of the volume)
  # @schema signed-size
  quotaBackendBytes: ""
  # -- Memory for blocks of the store that were read. Empty: it follows the data, up to a share of the memory limit of core. That limit should be at least 256 MiB more than a value here. (METASTORE_BLOCK_CACHE_BYTES)
  # @schema size
  blockCacheBytes: ""
  # -- Disk space that core reserves and frees when the disk is full, so that deletes still work; 0: none. (METASTORE_BALLAST_BYTES; `128MiB`)
  # @schema size
  ballastBytes: ""
  # -- The size of the largest request that core accepts. (METASTORE_MAX_REQUEST_BYTES; `1572864`)
  # @schema size 1B..
  maxRequestBytes: ""
  # -- The most operations in one transaction. (METASTORE_MAX_TXN_OPS; `128`)
  # @schema count
  maxTxnOps: ""
  # -- The most requests and streams that one connection may have open; 0: no limit. (METASTORE_MAX_CONCURRENT_STREAMS; `4294967295`)
  # @schema count 0..4294967295
  maxConcurrentStreams: ""
  # -- Whether core serves its API as JSON too, below `/v3/`. (METASTORE_ENABLE_GRPC_GATEWAY; `true`)
  # @schema switch
  enableGrpcGateway: ""
  # -- The origins of web pages that may call core, separated by commas. (METASTORE_CORS; `*`)
  cors: ""
  # -- The names and addresses that HTTP requests without TLS may have in `Host`, separated by commas. (METASTORE_HOST_WHITELIST; `*`)
  hostWhitelist: ""
  # -- Threads that serve clients; 0: chosen from the number of processors. (METASTORE_SERVING_THREADS; `0`)
  # @schema count 0..1024
  servingThreads: ""
  # -- How often a leader sends heartbeats to the other members. (METASTORE_HEARTBEAT_INTERVAL; `100ms`)
  # @schema milliseconds 1ms..10s
  heartbeatInterval: ""
  # -- How long members wait for a heartbeat before they elect a leader; at least five heartbeats. (METASTORE_ELECTION_TIMEOUT; `1000ms`)
  # @schema milliseconds 5ms..50s
  electionTimeout: ""
  # -- Raft log entries that are kept after they were applied. (METASTORE_SNAPSHOT_CATCHUP_ENTRIES; `5000`)
  # @schema count
  snapshotCatchupEntries: ""
  # -- Whether large entries are compressed in the raft log. `auto` means `none` in a cluster that was created by 0.1.0 build 3 or earlier, and otherwise `lz4`. Upgrade with `none` before you roll back to such a release. (METASTORE_RAFT_LOG_COMPRESSION; `auto`)
  # @schema {"enum": ["", "auto", "lz4", "none"]}
  raftLogCompression: ""
  # -- How often each member verifies its files, and the leader runs a consistency check of all members. (METASTORE_CORRUPT_CHECK_TIME; `24h`)
  # @schema signed-duration
  corruptCheckTime: ""
  # -- How often core sends the newest revision to a watch without events, if the client asked for that. (METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL; `10m`)
  # @schema signed-duration
  watchProgressNotifyInterval: ""
  # -- Core logs a call that takes longer, with the time that each stage took. Takes effect without a restart. (METASTORE_WARNING_UNARY_REQUEST_DURATION; `300ms`)
  # @schema signed-duration
  warningUnaryRequestDuration: ""
  # -- Core counts and logs a group of writes whose application takes longer. Takes effect without a restart. (METASTORE_WARNING_APPLY_DURATION; `100ms`)
  # @schema signed-duration
  warningApplyDuration: ""
  # -- The time between two scans for the heaviest key prefixes; 0: only on request. Takes effect without a restart. (METASTORE_USAGE_INTERVAL; `1m`)
  # @schema duration
  usageInterval: ""
  # -- How many levels of key prefixes the metrics and the status page name. `auto` means 2, or 0 if users or client certificates are required. (METASTORE_USAGE_PUBLIC_DEPTH; `auto`)
  # @schema {"type": ["string", "integer"], "pattern": "^(auto|[0-6])?$", "minimum": 0, "maximum": 6, "title": "auto, or a number from 0 to 6"}
  usagePublicDepth: ""
  # -- How long requests may take to finish after SIGTERM. (METASTORE_SHUTDOWN_GRACE; `10s`)
  # @schema duration
  shutdownGrace: ""

  # -- What checks core's liveness: a command in core's container (`exec`), the sidecar's `/liveness` (`sidecar`), or nothing (`disabled`).
  # @schema {"enum": ["exec", "sidecar", "disabled"]}
  liveness: exec
  startupProbe:
    # -- Seconds between startup probes of core; the sidecar serves them from memory.
    # @schema positive
    periodSeconds: 1
    # -- Seconds that a startup probe may take.
    # @schema positive
    timeoutSeconds: 3
    # -- Failures until core is restarted while it opens its store. Empty: for ten minutes, or for a minute for each GiB of the volume if that is longer.
    # @schema positive-or-empty
    failureThreshold: ""
  readinessProbe:
    # -- Seconds between readiness probes of core.
    # @schema positive
    periodSeconds: 2
    # -- Seconds that a readiness probe may take.
    # @schema positive
    timeoutSeconds: 2
    # -- Failures until the Service sends no more clients to the pod.
    # @schema positive
    failureThreshold: 3
    # -- Successes until the Service sends clients to the pod again.
    # @schema positive
    successThreshold: 1
  livenessProbe:
    # -- Seconds between liveness probes of core.
    # @schema positive
    periodSeconds: 10
    # -- Seconds that a liveness probe may take.
    # @schema positive
    timeoutSeconds: 5
    # -- Failures until core is restarted.
    # @schema positive
    failureThreshold: 12
    # -- Seconds that core has to stop if the liveness probe restarts it.
    # @schema positive-long
    terminationGracePeriodSeconds: 30
  # -- Seconds between the removal of the pod from its Services and SIGTERM to core, so that no client connects to a closed port; 0: none.
  # @schema {"type": "integer", "minimum": 0, "maximum": 600}
  preStopSeconds: 5
  # -- Resources of core. The memory limit should be at least `core.blockCacheBytes` and 256 MiB. There is no CPU limit, because it would delay probes.
  # @schema resources
  resources:
    requests:
      cpu: 250m
      memory: 512Mi
    limits:
      memory: 512Mi
  # -- Variables of core alone. They override `extraEnvVars`.
  # @schema variables
  extraEnvVars: []
  # -- More mounts of core.
  # @schema objects
  extraVolumeMounts: []

sidecar:
  image:
    # -- The registry of the sidecar's image. Empty: `image.registry`.
    registry: ""
    # -- The repository of the sidecar's image.
    repository: metastore-sidecar
    # -- The tag of the sidecar's image. Empty: `image.tag`.
    tag: ""
    # -- The digest of the sidecar's image. Overrides the tag.
    # @schema digest
    digest: ""

  # -- Whether the sidecar is a native one, which starts before core and stops after it. `auto`: if the cluster supports it (1.29).
  # @schema {"enum": ["auto", "true", "false", true, false]}
  native: auto
  # -- The least severe messages that the sidecar logs. Empty: `logLevel`.
  # @schema {"enum": ["", "error", "warn", "info", "debug", "trace"]}
  logLevel: ""
  # -- How often the sidecar asks core for its state. (METASTORE_OBSERVE_INTERVAL; `1s`)
  # @schema duration 10ms..
  observeInterval: ""
  # -- How old core's last response may be before readiness fails. Takes effect without a restart. (METASTORE_OBSERVATION_MAX_AGE; `2500ms`)
  # @schema duration
  observationMaxAge: ""
  # -- How long core may make no progress, other than waiting for the disk, before liveness fails. Takes effect without a restart. (METASTORE_LIVENESS_WINDOW; `60s`)
  # @schema duration 1s..
  livenessWindow: ""
  # -- Whether a member without a leader is ready: `quorum` says no, `local` says yes. Takes effect without a restart. (METASTORE_READINESS_MODE; `quorum`)
  # @schema {"enum": ["", "quorum", "local"]}
  readinessMode: ""
  # -- How many consecutive responses of core must report no leader, or a failed read, before a probe fails. Takes effect without a restart. (METASTORE_PROBE_FAILURES; `3`)
  # @schema count 1..1000
  probeFailures: ""
  # -- How many consecutive responses of core must be good again before the probe succeeds. Takes effect without a restart. (METASTORE_PROBE_SUCCESSES; `2`)
  # @schema count 1..1000
  probeSuccesses: ""
  # -- How long the sidecar keeps serving after SIGTERM while core runs; less than `terminationGracePeriodSeconds`. While `rollout.waitSeconds` is in effect, it serves until core has stopped. (METASTORE_SIDECAR_SHUTDOWN_GRACE; `25s`)
  # @schema duration
  shutdownGrace: ""

  disk:
    # -- The sidecar warns when less than this part of the volume is free. Takes effect without a restart. (METASTORE_DISK_WARN_FREE; `20%`)
    # @schema share
    warnFree: ""

  compaction:
    # -- Whether the sidecar compacts history. Takes effect without a restart. (METASTORE_AUTO_COMPACT; `true`)
    # @schema switch
    enabled: ""
    # -- How many of the newest revisions stay readable after a compaction. Takes effect without a restart. (METASTORE_KEEP_REVISIONS; `100000`)
    # @schema count 1..9223372036854775807
    keepRevisions: ""
    # -- How much of the newest history stays readable after a compaction, even if it has more revisions than that; 0: no time. Takes effect without a restart. (METASTORE_KEEP_DURATION; `10m`)
    # @schema duration
    keepDuration: ""
    # -- How often the sidecar checks whether to compact. Takes effect without a restart. (METASTORE_CHECK_INTERVAL; `1h`)
    # @schema duration 1s..
    checkInterval: ""

  startupProbe:
    # -- Seconds between startup probes of the sidecar. Core starts after the first success.
    # @schema positive
    periodSeconds: 1
    # -- Failures until the sidecar is restarted while it starts.
    # @schema positive
    failureThreshold: 30
  livenessProbe:
    # -- Seconds between liveness probes of the sidecar. They do not depend on core.
    # @schema positive
    periodSeconds: 10
    # -- Seconds that a liveness probe of the sidecar may take.
    # @schema positive
    timeoutSeconds: 3
    # -- Failures until the sidecar is restarted.
    # @schema positive
    failureThreshold: 6
  # -- Resources of the sidecar. There is no CPU limit, because it would delay probes.
  # @schema resources
  resources:
    requests:
      cpu: 25m
      memory: 64Mi
    limits:
      memory: 128Mi
  # -- Variables of the sidecar alone. They override `extraEnvVars`.
  # @schema variables
  extraEnvVars: []

persistence:
  # -- Whether the pod has a volume for its data. Without one, the data is lost with the pod.
  enabled: true
  # -- The size of the volume, as a quantity of Kubernetes (`8Gi`, `500G`, `1e12`). To change it later, see `claimTemplateSize`.
  # @schema quantity
  size: 8Gi
  # -- The size in the claim template of the StatefulSet, which cannot change. Set it to the size at the install if the volume was expanded since. A new claim has this size.
  # @schema installed-quantity
  claimTemplateSize: ""
  # -- The storage class. `-`: a volume without one. Empty: the cluster's default.
  storageClass: ""
  # -- The access modes of the volume.
  # @schema names
  accessModes: [ReadWriteOnce]
  # -- Annotations of the claim.
  # @schema labels
  annotations: {}
  # -- Labels of the claim.
  # @schema labels
  labels: {}
  # -- Selects the volume by its labels.
  # @schema object
  selector: {}
  # -- The name of an existing claim to use instead of a new one. Set `size` to its size.
  existingClaim: ""
  # -- Where the volume is mounted, not below /run. The data is in its directory `data`.
  # @schema path
  mountPath: /var/lib/metastore
  # -- Whether other programs use the file system of the volume, too (hostPath, local-path, NFS). Then `size` is the part that this member may use. (METASTORE_DISK_CAPACITY_BYTES; `0`: all of it)
  sharedFilesystem: false

volumePermissions:
  # -- Whether an init container gives the volume to core's user. Use it for volumes to which kubelet does not apply `fsGroup`, such as hostPath and NFS. It runs as root, so the pod then meets the baseline Pod Security Standard, but not the restricted one.
  enabled: false
  image:
    # -- The registry of that container's image.
    registry: docker.io
    # -- The repository of that image. It must contain `/bin/sh` and `chown`.
    repository: library/busybox
    # -- The tag of that image. Empty: `1.37.0` for busybox, and no tag for another image.
    tag: ""
    # -- The digest of that image. Overrides the tag.
    # @schema digest
    digest: ""
  # -- Resources of that container.
  # @schema resources
  resources:
    requests:
      cpu: 10m
      memory: 16Mi
    limits:
      memory: 64Mi

persistentVolumeClaimRetentionPolicy:
  # -- Whether the claim is kept or deleted with the StatefulSet.
  # @schema {"enum": ["Retain", "Delete"]}
  whenDeleted: Retain
  # -- Whether claims are kept when there are fewer members. `Delete` is refused: scaling to 0 would delete all data.
  # @schema {"enum": ["Retain", "Delete"]}
  whenScaled: Retain

service:
  # -- The type of the client Service. Clients outside the cluster must also be in `networkPolicy.clients`, as an `ipBlock`.
  # @schema {"enum": ["ClusterIP", "NodePort", "LoadBalancer"]}
  type: ClusterIP
  ports:
    # -- The client Service's port.
    # @schema port
    client: 2379
  nodePorts:
    # -- The port on nodes, of a Service of type NodePort or LoadBalancer. Empty: the cluster chooses.
    # @schema port-or-empty
    client: ""
  # -- The name of the client port in both Services. Empty: `client`.
  # @schema {"type": "string", "pattern": "^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)?$", "title": "up to 63 lowercase letters, digits and dashes"}
  clientPortNameOverride: ""
  # -- The `appProtocol` of the client port in both Services. The port serves gRPC, HTTP/1.1 and possibly TLS, so `tcp` tells a service mesh to forward connections unchanged. The empty text omits the field.
  appProtocol: tcp
  # -- Whether both Services have addresses of one IP family or of both. Empty: one family.
  # @schema {"enum": ["", "PreferDualStack", "RequireDualStack", "SingleStack"]}
  ipFamilyPolicy: ""
  # -- The IP families of both Services, such as `[IPv6, IPv4]`. The first cannot change later. Empty: the cluster's.
  # @schema {"type": "array", "items": {"enum": ["IPv4", "IPv6"]}}
  ipFamilies: []
  # -- The cluster's address for the client Service. Empty: the cluster chooses.
  clusterIP: ""
  # -- The addresses that may use a load balancer, as CIDRs.
  # @schema names
  loadBalancerSourceRanges: []
  # -- Whether traffic from outside the cluster may be forwarded to another node (`Cluster`) or not (`Local`).
  # @schema {"enum": ["Cluster", "Local"]}
  externalTrafficPolicy: Cluster
  # -- Annotations of the client Service.
  # @schema labels
  annotations: {}
  headless:
    # -- Annotations of the headless Service.
    # @schema labels
    annotations: {}

networkPolicy:
  # -- Whether a NetworkPolicy lets in only the release's pods and the clients and monitors below, and lets the pods reach only each other, DNS, the API server, the object store, the source of a standby and a collector of traces.
  enabled: true
  # -- The pods and addresses that may use the client port, as peers of a NetworkPolicy. By default every pod of the namespace, including that of `helm test`. A standby that follows this release is a client, too.
  # @schema objects
  clients:
    - podSelector: {}
  # -- The pods and addresses that may use the sidecar's port, in addition to the node's kubelet. By default every pod of this namespace, and of a namespace called `monitoring`.
  # @schema objects
  monitors:
    - podSelector: {}
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
  apiServer:
    # -- The ports on which the sidecar and the rollout controller may reach the Kubernetes API server. `kubectl get endpointslices --namespace default` shows yours.
    # @schema ports
    ports: [443, 6443, 8443]
    # -- The addresses of the API server, as peers of a NetworkPolicy. Empty: any address.
    # @schema objects
    to: []
  objectStore:
    # -- The ports on which the pods may reach the object store of `backup.url` or `restore.from`. Empty: that of `backup.s3.endpoint`, or 443. Behind a Service, name the port of its pods.
    # @schema ports
    ports: []
    # -- The addresses of the object store, as peers of a NetworkPolicy. Empty: any address.
    # @schema objects
    to: []
  source:
    # -- The ports on which the pods may reach the source of `follow.urls`. Empty: those of the URLs. Behind a Service, name the port of its pods.
    # @schema ports
    ports: []
    # -- The pods or addresses of the source, as peers of a NetworkPolicy. Empty: any address. The tunnel of a service mesh is allowed only to peers that are listed here.
    # @schema objects
    to: []
  serviceMesh:
    # -- The service mesh that the pods belong to. The policies then allow its control plane and its tunnel. With `istio-ambient` and `linkerd`, every peer in `clients` can reach all ports through the tunnel: read docs/deploy/kubernetes.md#service-meshes.
    # @schema {"enum": ["", "istio", "istio-ambient", "linkerd"]}
    type: ""
    # -- The namespace of the mesh's control plane. Empty: `istio-system` or `linkerd`.
    namespace: ""
  # -- More rules for traffic to the pod.
  # @schema objects
  extraIngress: []
  # -- More rules for traffic from the members, the rollout controller and the job of `backup.verify`.
  # @schema objects
  extraEgress: []

metrics:
  # -- How much core measures: `extensive` adds latency histograms of requests. (METASTORE_METRICS; `basic`)
  # @schema {"enum": ["", "basic", "extensive"]}
  detail: ""
  podMonitor:
    # -- Whether a PodMonitor of the Prometheus operator scrapes the pod.
    enabled: false
    # -- How often Prometheus scrapes the pod. Empty: its default.
    # @schema scrape-time
    interval: 30s
    # -- How long a scrape may take, not longer than `interval`. Empty: the default of Prometheus.
    # @schema scrape-time
    scrapeTimeout: ""
    # -- Labels by which Prometheus finds the PodMonitor.
    # @schema labels
    additionalLabels: {}
    # -- Changes to series before Prometheus stores them.
    # @schema objects
    metricRelabelings: []
  serviceMonitor:
    # -- Whether a ServiceMonitor of the Prometheus operator scrapes the pod, instead of the PodMonitor.
    enabled: false
    # -- How often Prometheus scrapes the pod. Empty: its default.
    # @schema scrape-time
    interval: 30s
    # -- How long a scrape may take, not longer than `interval`. Empty: the default of Prometheus.
    # @schema scrape-time
    scrapeTimeout: ""
    # -- Labels by which Prometheus finds the ServiceMonitor.
    # @schema labels
    additionalLabels: {}
    # -- Changes to series before Prometheus stores them.
    # @schema objects
    metricRelabelings: []
  prometheusRule:
    # -- Whether the alerts of docs/operations/alerts.md are installed for the Prometheus operator.
    enabled: false
    # -- Labels by which Prometheus finds the rules.
    # @schema labels
    additionalLabels: {}
    # -- Labels of every alert.
    # @schema labels
    alertLabels: {}
    # -- The URL of docs/operations/alerts.md. Each alert's `runbook_url` is this URL with the alert's name as its anchor. Empty: no links.
    runbookUrl: ""
    # -- Names of alerts to leave out.
    # @schema names
    disabled: []
    # -- More rules, in the format of the Prometheus operator.
    # @schema objects
    extraRules: []
  dashboard:
    # -- Whether the Grafana dashboard is installed as a ConfigMap, for Grafana's sidecar to find.
    enabled: false
    # -- Labels by which Grafana's sidecar finds the ConfigMap.
    # @schema labels
    labels:
      grafana_dashboard: "1"
    # -- Annotations of the ConfigMap, for example the folder in Grafana.
    # @schema labels
    annotations: {}

serviceAccount:
  # -- Whether the chart creates a ServiceAccount for the pod.
  create: true
  # -- The name of the ServiceAccount. Empty: the name of the other objects, or `default` if none is created.
  name: ""
  # -- Annotations of the ServiceAccount.
  # @schema labels
  annotations: {}

podSecurityContext:
  # -- Whether the pod has a security context. A field that is set to null is removed. For OpenShift, see `global.compatibility.openshift.adaptSecurityContext`.
  enabled: true
  # -- Fields of Kubernetes' security context: the user, and the group that owns the volume.
  # @schema rest
  fsGroup: 65532
  # @schema rest
  fsGroupChangePolicy: OnRootMismatch
  # @schema rest
  runAsNonRoot: true
  # @schema rest
  runAsUser: 65532
  # @schema rest
  runAsGroup: 65532
  # @schema rest
  seccompProfile:
    type: RuntimeDefault

containerSecurityContext:
  # -- Whether the containers have a security context. Without it they fail the restricted pod security standard.
  enabled: true
  # -- Fields of Kubernetes' security context.
  # @schema rest
  allowPrivilegeEscalation: false
  # @schema rest
  readOnlyRootFilesystem: true
  # @schema rest
  runAsNonRoot: true
  # @schema rest
  capabilities:
    drop: [ALL]

# -- Seconds that the pod has to stop. It needs `core.preStopSeconds`, `core.shutdownGrace` and 5 s for the last sync. A pod that is scaled away has the rest, up to 300 s, to leave the cluster. The pod's grace period is this value plus `rollout.waitSeconds`.
# @schema positive-long
terminationGracePeriodSeconds: 60
# -- Seconds that a new pod must be ready before a rollout replaces the next one.
# @schema not-negative
minReadySeconds: 10
updateStrategy:
  # -- Whether outdated pods are replaced automatically (`RollingUpdate`), or only when you delete them (`OnDelete`). See also `rollout.order`.
  # @schema {"enum": ["RollingUpdate", "OnDelete"]}
  type: RollingUpdate

rollout:
  # -- Whether a controller in a Deployment replaces outdated pods that are broken, so that a corrected template reaches them. It requires `rbac.create`, more than one member, and `updateStrategy.type: RollingUpdate`.
  enabled: true
  # -- What replaces ready pods: the StatefulSet controller, from the highest ordinal (`kubernetes`), or the rollout controller, with the leader last (`strict`). `strict` sets the strategy `OnDelete`, with which `kubectl rollout status statefulset` fails. `auto` is `kubernetes`, except without persistence, with `rollout.waitSeconds: 0`, and in an upgrade of pods that cannot wait yet while one of them is down.
  # @schema {"enum": ["auto", "kubernetes", "strict"]}
  order: auto
  # -- Seconds for which a deleted, outdated pod may keep voting until the quorum can spare it; 0: it does not wait. They are added to the pod's grace period. It requires `rbac.create`.
  # @schema {"type": "integer", "minimum": 0, "maximum": 86400}
  waitSeconds: 540
  # -- Resources of the rollout controller. Empty: those of the sidecar. Otherwise, the defaults for omitted fields are requests of 10m CPU and 32Mi memory, and a limit of 64Mi.
  # @schema resources
  resources: {}
  # -- Labels of the rollout controller's pod. It does not get the members' `podLabels`.
  # @schema labels
  podLabels: {}
  # -- Annotations of the rollout controller's pod. It does not get the members' `podAnnotations`.
  # @schema labels
  podAnnotations: {}

# -- Labels of the pod. Here and in other labels, annotations and lists for the pod, a text that refers to `.Release`, `.Values` or `.Chart` is a template.
# @schema labels
podLabels: {}
# -- Annotations of the pod.
# @schema labels
podAnnotations: {}
# -- Whether pods of this release avoid each other's nodes: where possible (`soft`), always (`hard`), or not (empty).
# @schema {"enum": ["", "soft", "hard"]}
podAntiAffinityPreset: soft
# -- Whether pods of this release share a node: where possible (`soft`), always (`hard`), or by chance (empty).
# @schema {"enum": ["", "soft", "hard"]}
podAffinityPreset: ""
nodeAffinityPreset:
  # -- Whether pods prefer (`soft`) or need (`hard`) a node whose label `key` has one of `values`.
  # @schema {"enum": ["", "soft", "hard"]}
  type: ""
  # -- The node's label.
  key: ""
  # -- The values of that label.
  # @schema names
  values: []
# -- Where the pods may run. Replaces the three presets.
# @schema object
affinity: {}
# -- Labels that the node must have.
# @schema labels
nodeSelector: {}
# -- Taints of nodes that the pod tolerates.
# @schema objects
tolerations: []
# -- How pods spread over nodes and zones. A constraint without a `labelSelector` selects this release's pods. Empty: over zones, where possible.
# @schema objects
topologySpreadConstraints: []
# -- The pod's priority class.
priorityClassName: ""
# -- The pod's scheduler. Empty: the cluster's.
schedulerName: ""
# -- The pod's runtime class. Empty: the node's default.
runtimeClassName: ""
# -- The DNS policy of the members, the job of `backup.verify` and the pod of `helm test`. They must be able to resolve the cluster's names. Empty: `ClusterFirst`.
# @schema {"enum": ["", "ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"]}
dnsPolicy: ""
# -- DNS settings of the same pods: `nameservers`, `searches` and `options`.
# @schema object
dnsConfig: {}
# -- More init containers; they run before core.
# @schema objects
initContainers: []
# -- More containers beside core.
# @schema objects
sidecars: []
# -- More volumes of the pod.
# @schema objects
extraVolumes: []

test:
  image:
    # -- The registry of the image of `helm test`.
    registry: registry.k8s.io
    # -- The repository of that image. It must have etcdctl and a shell.
    repository: etcd
    # -- The tag of that image.
    tag: 3.6.4-0
    # -- The digest of that image. Overrides the tag.
    # @schema digest
    digest: ""
  # -- The name of a Secret with `tls.crt` and `tls.key` for `helm test`, if clients need a certificate. Empty: root's certificate, or the pair in `auth.client.existingSecret`.
  existingSecret: ""
  # -- Resources of the pod of `helm test`.
  # @schema resources
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 128Mi
