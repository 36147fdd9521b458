# Every value with its description. helm/tools/documents generates files/schema.json, files/defaults.yaml and the table
# in README.md from this file. `@schema` gives the type of a value if its default does not show it, and its range.
#
# A key that is left empty (null) has the default of this file. A setting with the default "" has the default of the
# program, which its description gives after the name of the variable.

global:
  # -- The registry of all images. Overrides `image.registry`.
  imageRegistry: ""
  # -- Names of image pull Secrets, in addition to `image.pullSecrets`. An entry may also be an object with a `name`.
  # @schema secrets
  imagePullSecrets: []
  # -- The storage class if `persistence.storageClass` is empty.
  storageClass: ""
  # -- The storage class if both `persistence.storageClass` and `global.storageClass` are empty.
  defaultStorageClass: ""
  compatibility:
    openshift:
      # -- When to omit `runAsUser`, `runAsGroup` and `fsGroup` from the security contexts, so that OpenShift can assign them: if the cluster is OpenShift (`auto`), always (`force`), or never (`disabled`).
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
# -- Labels for every object. They are not added to selectors or claim templates, so you can change them later. A change restarts the pods, because they have these labels too.
# @schema labels
commonLabels: {}
# -- Annotations for every object. A change restarts the pods, because they have these annotations too.
# @schema labels
commonAnnotations: {}
# -- Additional objects to install. Each entry is an object, or a string that is rendered as a template.
# @schema anything-list
extraDeploy: []
# -- Keys that a parent chart adds to these values for its own use, such as `service.host`. The chart refuses any unknown key that is not listed here.
# @schema names
parentChartKeys: []

# -- The number of members: 1, 3, 5 or 7. With 0, all pods stop and keep their data. Changing the number does not restart the other members.
# @schema not-negative
replicaCount: 1
# -- Whether `replicaCount` may be 2, 4 or 6. An even number tolerates no more failures than the odd number below it.
allowEvenReplicaCount: false
# -- Whether a member with damaged data moves that data to a subdirectory and joins the cluster again, provided that the other members have a healthy quorum. (METASTORE_AUTO_REJOIN; `true`)
# @schema switch
autoRejoin: ""
# -- The name of the surviving pod from which to recover after a majority is permanently lost. That pod becomes the only member, and the other pods join it. Each value works once; a second recovery from the same pod requires `POD:2`. Read docs/operations/recovery.md#when-most-volumes-are-lost first. Takes effect without a restart. (METASTORE_RECOVER_FROM)
recoverFrom: ""
# -- Lets pods that have lost all volumes begin with an empty store. Set it to the id of the lost cluster, which the waiting pods log, in quotes. The new store has another id, so the value works only once. Takes effect without a restart. (METASTORE_FRESH_START)
# @schema {"type": "string", "pattern": "^[0-9a-fA-F]{0,16}$", "title": "the hexadecimal cluster id that the waiting pods log, in quotes or with --set-string"}
freshStart: ""

auth:
  # -- Empty: clients need root's generated password, and members use mutual TLS. If true, clients use TLS too. If false, all three are off. The other values under `auth` override this one. The chart refuses a default that would lock out the clients or members of an existing release; see docs/operations/chart-security.md.
  # @schema switch
  enabled: ""
  # -- Whether the chart generates keys and passwords even if Helm cannot read the cluster, as in `helm template`. Each render then generates new ones, so never set this for Argo CD.
  generateWithoutCluster: false
  rbac:
    # -- Whether core creates the user root, if it does not exist, and then requires every client to authenticate. Setting this to false later does not turn authentication off; run `etcdctl auth disable` for that. Empty: true, unless `auth.enabled` is false and neither `rootPassword` nor `existingSecret` is set.
    # @schema switch
    create: ""
    # -- Whether the release may run without authentication. If false, the chart refuses values that turn authentication off. If true, it does not turn authentication off by itself.
    allowNoneAuthentication: true
    # -- The initial password of the user root, at most 72 bytes. Changing it later updates the Secret, but not the user's password. Empty: the chart generates one at the first install.
    # @schema password
    rootPassword: ""
    # -- The name of a Secret that contains the initial password of the user root. Overrides `rootPassword`.
    existingSecret: ""
    # -- The password's key in `existingSecret`. Empty: `etcd-root-password`.
    # @schema key-or-empty
    existingSecretPasswordKey: ""
    # -- The cost of bcrypt for new passwords. (METASTORE_BCRYPT_COST; `10`)
    # @schema count 0,4..31
    bcryptCost: ""
  token:
    # -- Whether `type` has an effect. If false, core issues simple tokens.
    enabled: true
    # -- The type of token that a login returns: `simple` or `jwt`. A simple token is valid at every member, survives restarts, and requires no signing key.
    # @schema {"enum": ["simple", "jwt"]}
    type: simple
    # -- How long a simple token remains valid after its last use. (METASTORE_AUTH_TOKEN_TTL; `300`)
    # @schema seconds 0,1s..
    idleTimeout: ""
    privateKey:
      # -- The key in `existingSecret` that contains the private key for signing JWTs.
      # @schema key
      filename: jwt-token.pem
      # -- The name of a Secret that contains the private key for signing JWTs. Empty: the chart generates a key once.
      existingSecret: ""
    # -- The algorithm with which JWTs are signed.
    # @schema {"enum": ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS256", "HS384", "HS512"]}
    signMethod: RS256
    # -- How long a JWT is valid.
    # @schema go-duration
    ttl: 10m
  client:
    # -- Whether the client port uses TLS. The first of these values that is set selects the certificate: `useAutoTLS`, `existingSecret`, `auth.certManager.enabled`. If none is set, the chart generates a certificate. Empty: true only if `auth.enabled` is true.
    # @schema switch
    secureTransport: ""
    # -- Whether the client port also accepts connections without TLS. Use it while you move clients to TLS.
    allowPlainText: false
    # -- Whether each member generates a self-signed certificate. Traffic is then encrypted, but clients cannot verify the certificate.
    useAutoTLS: false
    # -- The name of a Secret with the certificate and its key. Core reads a changed Secret without a restart.
    existingSecret: ""
    # -- The key in `existingSecret` that contains the certificate.
    # @schema key
    certFilename: cert.pem
    # -- The key in `existingSecret` that contains the private key.
    # @schema key
    certKeyFilename: key.pem
    # -- The key in `existingSecret` that contains the CAs of client certificates. If it is set, every client must present a certificate. Empty: `ca.crt` if `enableAuthentication` is true, and otherwise none.
    # @schema key-or-empty
    caFilename: ""
    # -- The key in the certificate's Secret that contains a certificate revocation list.
    # @schema key-or-empty
    crlFilename: ""
    # -- Whether clients must present a certificate. The certificate's CommonName is then the client's user name. `auth.enabled` does not turn this on.
    enableAuthentication: false
    # -- A client's certificate must be valid for one of these host names. Empty: no restriction.
    # @schema names
    allowedHostnames: []
    # -- Additional host names and IP addresses for the certificate that the chart or cert-manager issues. That certificate always includes the Services, every pod and localhost.
    # @schema names
    extraNames: []
    # -- The cert-manager issuer for this port: `name`, `kind` and `group`. Empty: the chart has cert-manager create a CA that is used only for this port.
    # @schema object
    issuerRef: {}
  peer:
    # -- Whether the peer port uses TLS. The first of these values that is set selects the certificate: `useAutoTLS`, `existingSecret`, `auth.certManager.enabled`. If none is set, the chart generates a certificate. Empty: true, unless `auth.enabled` is false, or an existing release has neither TLS between members nor a credential for clients.
    # @schema switch
    secureTransport: ""
    # -- Moves running members to TLS without an outage. Upgrade with `listen`, then with `advertise`, then with an empty value, and wait for each rollout. Until the last step, the peer port also accepts connections without TLS.
    # @schema {"enum": ["", "listen", "advertise"]}
    migration: ""
    # -- Whether each member generates a self-signed certificate. Traffic is then encrypted, but members cannot verify each other's certificates.
    useAutoTLS: false
    # -- The name of a Secret with the certificate and its key. Core reads a changed Secret without a restart.
    existingSecret: ""
    # -- The key in `existingSecret` that contains the certificate.
    # @schema key
    certFilename: cert.pem
    # -- The key in `existingSecret` that contains the private key.
    # @schema key
    certKeyFilename: key.pem
    # -- The key in `existingSecret` that contains the CAs of member certificates. If it is set, every member must present a certificate. Empty: `ca.crt` if `enableAuthentication` is true, and otherwise none.
    # @schema key-or-empty
    caFilename: ""
    # -- The key in the certificate's Secret that contains a certificate revocation list.
    # @schema key-or-empty
    crlFilename: ""
    # -- Whether members must present a certificate to each other. If the chart or cert-manager issues the certificates, they always must. Empty: true, unless `auth.enabled` is false.
    # @schema switch
    enableAuthentication: ""
    # -- A member's certificate must have one of these CommonNames. Set this if the CA in `existingSecret` also signs certificates for anything other than members. If the chart or cert-manager issues the certificate, the chart adds its CommonName to the list.
    # @schema names
    allowedCommonNames: []
    # -- A member's certificate must be valid for one of these host names. Use this instead of `allowedCommonNames`.
    # @schema names
    allowedHostnames: []
    # -- Whether core accepts a member that connects from an address that its certificate does not name. This is the default because a pod's IP address is not known when the certificate is issued, and the DNS record of a new pod appears only after a delay.
    skipClientSANVerification: true
    # -- The cert-manager issuer for this port: `name`, `kind` and `group`. It must put `ca.crt` into the Secret. Empty: the chart has cert-manager create a CA that is used only for this port.
    # @schema object
    issuerRef: {}
  certificates:
    # -- Days for which the chart's certificates are valid. Its CAs are valid for ten years. Empty: 730, but 3650 for the members' certificate if their TLS is on only by default.
    # @schema count 1..3650
    days: ""
    # -- Any text, such as a date. When it changes, the chart renews its certificates with the same CAs. No pod restarts.
    # @schema {"type": ["string", "number"]}
    renewal: ""
    # -- Years for which a certificate of `useAutoTLS` is valid. (METASTORE_SELF_SIGNED_CERT_VALIDITY; `1`)
    # @schema count 1..1000
    autoTLSYears: ""
  certManager:
    # -- Whether cert-manager issues and renews the certificates, instead of the chart.
    enabled: false
    # -- How long cert-manager's certificates are valid. It renews them after two thirds of that time.
    # @schema go-duration
    duration: 2160h
    # -- The options for the private keys, as in the field `privateKey` of a cert-manager Certificate.
    # @schema object
    privateKey:
      algorithm: ECDSA
      size: 256
      rotationPolicy: Always
  tls:
    # -- The minimum TLS version of both ports. (METASTORE_TLS_MIN_VERSION; `TLS1.2`)
    # @schema {"enum": ["", "TLS1.2", "TLS1.3"]}
    minVersion: ""
    # -- The maximum TLS version of both ports. Empty: the newest that core supports. (METASTORE_TLS_MAX_VERSION)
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
  # -- How often new entries of the Raft log are uploaded. This bounds the writes that are lost if you must restore. With 0, only backups are stored. (METASTORE_BACKUP_LOG_INTERVAL; `10s`)
  # @schema duration 0,100ms..
  logInterval: ""
  keep:
    # -- The number of hours for which the last backup of each hour is kept. (METASTORE_BACKUP_KEEP_HOURLY; `24`)
    # @schema count 0..10000
    hourly: ""
    # -- The number of days for which the last backup of each day is kept. (METASTORE_BACKUP_KEEP_DAILY; `7`)
    # @schema count 0..10000
    daily: ""
    # -- The number of weeks for which the last backup of each week is kept. (METASTORE_BACKUP_KEEP_WEEKLY; `4`)
    # @schema count 0..10000
    weekly: ""
    # -- How long the uploaded log is kept. You can restore to any second within this period. More than a year at the default log interval requires more memory in the sidecar. (METASTORE_BACKUP_KEEP_LOG; `168h`)
    # @schema duration
    log: ""
  # -- The `age` public keys (`age1…`) to which backups are encrypted. Empty: backups are not encrypted; but if the previous backup was encrypted, the sidecar stops storing backups instead. To turn encryption off, set `[none]`. (METASTORE_BACKUP_RECIPIENTS)
  # @schema names
  recipients: []
  decryption:
    # -- The name of a Secret that contains the private key of one of the `recipients`. The `verify` job mounts it. Core mounts it only while `restore.from` or `allowUndo` is set.
    existingSecret: ""
    # -- The key in that Secret that contains the private key.
    # @schema key
    filename: identity.txt
  # -- The name of a Secret with the object store's credentials. Its keys become environment variables, such as `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. This value, and the following ones that configure access to the object store, also apply to `restore.from`.
  existingSecret: ""
  workloadIdentity:
    # -- The cloud provider whose workload identity supplies the credentials, instead of `existingSecret`: `aws`, `google` or `azure`. Name the identity in `serviceAccount.annotations`. The chart adds the pod label and the egress rules that the provider requires.
    # @schema {"enum": ["", "aws", "azure", "google"]}
    provider: ""
    # -- The audience of a service account token that the chart mounts, such as `sts.amazonaws.com`. Set it for `aws` or `azure` if the cluster does not run the provider's identity webhook. Then name the identity in `backup.extraEnvVars`.
    audience: ""
  s3:
    # -- The URL of an S3-compatible object store, such as `https://s3.example.org:9000`. Empty: Amazon S3.
    # @schema {"type": "string", "pattern": "^(https?://[^/ ]+(/[^ ]*)?)?$", "title": "a URL that begins with http:// or https://", "writeOnly": true}
    endpoint: ""
    # -- The bucket's region. Empty: `us-east-1`.
    region: ""
  azure:
    # -- The storage account of an `az://` URL.
    account: ""
  ca:
    # -- The name of a Secret that contains the object store's CAs. They are trusted in addition to the public CAs.
    existingSecret: ""
    # -- The name of a ConfigMap that contains those CAs, as an alternative to the Secret.
    existingConfigMap: ""
    # -- The key in that Secret or ConfigMap that contains the CAs.
    # @schema key
    filename: ca.crt
  # -- The name of a claim that is mounted at `/backup`, for a `file://` URL. Pods on several nodes need ReadWriteMany.
  existingClaim: ""
  # -- Additional environment variables for the containers that use the object store, such as `AWS_ROLE_ARN` or `HTTPS_PROXY`.
  # @schema variables
  extraEnvVars: []
  # -- Whether `metastore-core undo --scratch /scratch` can read the backups in a member's pod. Core then gets the credentials, the private key, and scratch space as in `verify.scratch`. The command counts toward the memory limit of core. A change restarts the pods.
  allowUndo: false
  verify:
    # -- Whether a CronJob restores the newest backup and log into scratch space, and compares the hash.
    enabled: true
    # -- When the job runs, in cron format and in the cluster's time zone.
    schedule: "17 3 * * *"
    # -- The alert MetastoreBackupNotVerified fires if the last successful verification is older than this. Choose a time that covers two runs of `schedule`.
    # @schema go-duration
    maxAge: 50h
    # -- Seconds after which a run is ended as failed.
    # @schema positive-long
    activeDeadlineSeconds: 14400
    scratch:
      # -- The size of the scratch space. Empty: `persistence.size`.
      # @schema quantity-or-empty
      size: ""
      # -- The storage class of a temporary volume that is created for each run. Empty: the job uses the node's disk.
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
  # -- A name for this restore that no earlier restore has used, such as the date. Each name works only once. It is not a secret. (METASTORE_RESTORE_TOKEN)
  # @schema {"type": ["string", "integer"], "pattern": "^([A-Za-z0-9][A-Za-z0-9._-]{0,63})?$", "title": "up to 64 letters, digits, dots, dashes and underscores"}
  token: ""
  # -- The amount that the restore adds to the revision, so that clients list their keys again. With the default, the restore adds at least this amount; any other value is added exactly. 0 keeps the revision and the history, for a migration. (METASTORE_RESTORE_BUMP_REVISION; `1000000000`)
  # @schema count 0..1152921504606846976
  bumpRevision: ""
  # -- The name of a claim that core mounts at `/restore` while `from` is set. Pods on several nodes need ReadWriteMany.
  existingClaim: ""

follow:
  # -- The client URLs of the etcd or metastore that this release follows as a standby, such as `[https://old.example.org:2379]`. List every voter of etcd, or one Service of metastore. If no pod has data, pod 0 copies the source. A release that is not a standby does not follow these URLs until it hands over to its own standby in a take-over. Read docs/deploy/sites.md. (METASTORE_FOLLOW)
  # @schema {"type": "array", "items": {"type": "string"}, "title": "a list of URLs, such as [https://old.example.org:2379], or --set 'follow.urls={URL}'", "writeOnly": true}
  urls: []
  # -- Whether a standby forwards writes to its source, and serves linearizable reads. (METASTORE_FOLLOW_FORWARD; `false`)
  # @schema switch
  forward: ""
  # -- Whether a standby that presents a certificate to a source without users serves clients that have no credential. (METASTORE_ALLOW_UNAUTHENTICATED; `false`)
  # @schema switch
  allowUnauthenticated: ""
  # -- How often a standby compares its hash with the source's, which reads all data on both sides; 0: never. (METASTORE_FOLLOW_CHECK_INTERVAL; `10m`)
  # @schema duration
  checkInterval: ""
  # -- Promotes a standby whose source is permanently lost. Set it to the standby's own cluster id, in quotes. Pod 0 then restores its data as a new, writable cluster. That cluster has a new id, so the value works only once. While it is set, no empty cluster starts. Follow the steps in docs/deploy/sites.md#promote-after-a-lost-site. (METASTORE_FOLLOW_PROMOTE)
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
    # -- The key in `existingSecret` with the CAs that verify the source. An empty string selects the public CAs.
    # @schema key-or-empty
    caFilename: ca.crt
    # -- The key in `existingSecret` that contains the client certificate. Empty: core presents no certificate.
    # @schema key-or-empty
    certFilename: ""
    # -- The key in `existingSecret` that contains the private key.
    # @schema key-or-empty
    certKeyFilename: ""

rbac:
  # -- Whether the chart creates a Role that lets the sidecar read its own StatefulSet, and record the cluster id in one ConfigMap. The sidecar then adds and removes members when the StatefulSet is scaled. If false, you must add and remove members with `etcdctl`, and there is neither a rollout controller nor a record.
  create: true

pdb:
  # -- Whether the chart creates a PodDisruptionBudget, so that evictions cannot break the quorum. It creates none for fewer than three members.
  create: true
  # -- How many pods must stay ready, as a number or a percentage; at least a majority. Empty: `maxUnavailable` applies.
  # @schema pods
  minAvailable: ""
  # -- How many pods may be unavailable, as a number or a percentage; less than half. Empty: 1.
  # @schema pods
  maxUnavailable: ""
  # -- Whether a running pod that is not ready may always be evicted (`AlwaysAllow`), or only while the budget is met (`IfHealthyBudget`). Set `AlwaysAllow` only if the volumes outlive their nodes. Empty: `IfHealthyBudget`.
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
  # -- Names of image pull Secrets. An entry may also be an object with a `name`.
  # @schema secrets
  pullSecrets: []

# -- The minimum severity of the messages that both containers log. Takes effect without a restart. (METASTORE_LOG_LEVEL; `info`)
# @schema {"enum": ["", "error", "warn", "info", "debug", "trace", "panic", "fatal"]}
logLevel: ""
# -- The format of log lines: `text` or `json`. (METASTORE_LOG_FORMAT; `text`)
# @schema {"enum": ["", "text", "json", "console"]}
logFormat: ""
# -- Gives clusters with the same URLs different ids. Set it before the first start. (METASTORE_INITIAL_CLUSTER_TOKEN; `metastore-cluster`)
initialClusterToken: ""
# -- Whether core may create a new cluster if its volume is empty (`new`) or not (`existing`). With `new`, the record of the cluster id and the backups still prevent an empty store in place of a lost one. (METASTORE_INITIAL_CLUSTER_STATE; `new`)
# @schema {"enum": ["", "new", "existing"]}
initialClusterState: ""
# -- The unit of `autoCompactionRetention`, as in etcd: time (`periodic`) or revisions (`revision`). Takes effect without a restart. (METASTORE_AUTO_COMPACTION_MODE; `periodic`)
# @schema {"enum": ["", "periodic", "revision"]}
autoCompactionMode: ""
# -- History that stays readable after a compaction, written as for etcd: hours, a duration, or a number of revisions. 0 keeps all history, unless `sidecar.compaction.enabled` is true. Takes effect without a restart. (METASTORE_AUTO_COMPACTION_RETENTION)
# @schema retention
autoCompactionRetention: ""

# -- Limits on the calls or bytes per second. Each entry selects calls by `method` (`/etcdserverpb.KV/Put` or `Put`) or by `class` (`read`, `write`, `watch`, `lease`, `auth`, `all`), and sets `qps` or `bytesPerSecond`. The optional `burst` defaults to twice the rate. With `perClient: true`, the limit applies to each client separately. Takes effect without a restart. (METASTORE_RATE_LIMITS)
# @schema limits
rateLimits: []
# -- Limits that are not enforced, in the format of `rateLimits`. Core only counts the calls that they would delay or refuse. Takes effect without a restart. (METASTORE_RATE_LIMITS_TRIAL)
# @schema limits
rateLimitsTrial: []
# -- How long a call over its limit may be delayed before it is refused. Takes effect without a restart. (METASTORE_RATE_LIMIT_WAIT; `1s`)
# @schema duration
rateLimitWait: ""
# -- Clients that are exempt from all rate limits: IP addresses, networks, `user:NAME` or `cn:NAME`. Takes effect without a restart. (METASTORE_RATE_LIMIT_EXEMPT)
# @schema names
rateLimitExempt: []

# -- Quotas for the live data under prefixes. Each entry has a `prefix`, and a limit in `bytes`, `keys` or both. In a prefix, `\xNN` is a byte and `\\` is a backslash. Prefixes may be nested; a write must then fit both quotas. For Kubernetes' events: `[{prefix: /registry/events/, bytes: 512MiB, keys: 200000}]`. Takes effect without a restart. (METASTORE_PREFIX_QUOTAS)
# @schema quotas
prefixQuotas: []
# -- Quotas that are not enforced, in the format of `prefixQuotas`. Core only counts the writes that they would refuse. Takes effect without a restart. (METASTORE_PREFIX_QUOTAS_TRIAL)
# @schema quotas
prefixQuotasTrial: []

tracing:
  # -- Whether core sends traces to an OpenTelemetry collector. The NetworkPolicy then allows outgoing traffic to the port of `endpoint`. Takes effect without a restart. (METASTORE_ENABLE_DISTRIBUTED_TRACING; `false`)
  # @schema switch
  enabled: ""
  # -- The collector's endpoint for OTLP over gRPC: `host:port`, or `https://host:port`. Takes effect without a restart. (METASTORE_DISTRIBUTED_TRACING_ADDRESS; `localhost:4317`)
  endpoint: ""
  # -- The share of calls that are traced if the client has made no sampling decision: a percentage such as `1%`, a fraction such as `0.01`, or a whole number per million. To trace all calls, write `100%`: YAML turns `1.0` into 1, which means one call in a million. Takes effect without a restart. (METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE; `0`)
  # @schema rate
  samplingRate: ""
  # -- The name under which traces show this store. Takes effect without a restart. (METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME; `metastore`)
  serviceName: ""

# -- Environment variables for both containers. They override those in `extraEnvVarsCM` and `extraEnvVarsSecret`. If the chart has a value for a setting, it refuses that setting's `METASTORE_` variable here. It translates the setting's `ETCD_` variable into that value, unless the value is already set.
# @schema variables
extraEnvVars: []
# -- The name of a ConfigMap with more variables of both containers. A `METASTORE_` variable in it overrides the chart's value for that setting, even if that value is one that can change without a restart. Changing the ConfigMap does not restart the pods. It cannot override the pod's own variables: `METASTORE_NAME`, `METASTORE_ENV_FILE`, `METASTORE_ADVERTISE_CLIENT_URLS`, `METASTORE_INITIAL_ADVERTISE_PEER_URLS`, `METASTORE_STATEFUL_SET`, `METASTORE_REPLICAS`, `METASTORE_MANAGE_MEMBERS`, `METASTORE_CLUSTER_CONFIG_MAP`.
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

# -- The path of the Unix socket between core and the sidecar, at most 107 bytes long. The socket is in an in-memory volume.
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
  # -- The comma-separated URLs that core advertises to clients. Use `https` if a proxy that terminates TLS is in front of core. Empty: the pod's DNS name and the client Service.
  advertiseClientUrls: ""

  # -- The size of the store at which core refuses writes; negative: no limit. Takes effect without a restart. (METASTORE_QUOTA_BACKEND_BYTES; `0`: 80 % of the volume)
  # @schema signed-size
  quotaBackendBytes: ""
  # -- The size of RocksDB's block cache. If you set it, core's memory limit should be at least 256 MiB larger. Empty: the cache grows with the data, up to a share of core's memory limit. (METASTORE_BLOCK_CACHE_BYTES)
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
  # -- The length of the longest key that a client may put. (METASTORE_MAX_KEY_BYTES; `16KiB`)
  # @schema size 1B..
  maxKeyBytes: ""
  # -- The number of leases at which core refuses to grant another. Each lease takes up to 100 bytes of core's memory. (METASTORE_MAX_LEASES; `2000000`)
  # @schema count 1..
  maxLeases: ""
  # -- The maximum size of all users, roles and permissions, and separately of all simple tokens. (METASTORE_MAX_AUTH_BYTES; `32MiB`)
  # @schema size 1B..
  maxAuthBytes: ""
  # -- The most requests and streams that one connection may have open; 0: no limit. (METASTORE_MAX_CONCURRENT_STREAMS; `4294967295`)
  # @schema count 0..4294967295
  maxConcurrentStreams: ""
  # -- Whether core serves its API as JSON too, below `/v3/`. (METASTORE_ENABLE_GRPC_GATEWAY; `true`)
  # @schema switch
  enableGrpcGateway: ""
  # -- The origins of web pages that may call core, separated by commas. `*` allows all, and an empty value none. (METASTORE_CORS)
  cors: ""
  # -- The comma-separated names and addresses that are allowed in the `Host` header of HTTP requests without TLS. (METASTORE_HOST_WHITELIST; `*`)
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
  # -- Which pods are preferred as the leader, as `POD=NUMBER` pairs separated by commas, such as `metastore-0=10,metastore-1=10`. A higher number is preferred, and other pods have 0. Takes effect without a restart. (METASTORE_LEADER_PRIORITY; `0`)
  # @schema priorities
  leaderPriority: ""
  # -- Whether a leader transfers the leadership to a pod with a higher priority, or to a far faster one. Takes effect without a restart. (METASTORE_AUTO_MOVE_LEADER; `true`)
  # @schema switch
  autoMoveLeader: ""
  # -- Raft log entries that are kept after they were applied. (METASTORE_SNAPSHOT_CATCHUP_ENTRIES; `5000`)
  # @schema count
  snapshotCatchupEntries: ""
  # -- Whether large entries are compressed in the raft log. `auto` means `lz4`, unless the cluster was created with storage format 2 or earlier. (METASTORE_RAFT_LOG_COMPRESSION; `auto`)
  # @schema {"enum": ["", "auto", "lz4", "none"]}
  raftLogCompression: ""
  # -- How often each member verifies its files, and the leader runs a consistency check of all members. (METASTORE_CORRUPT_CHECK_TIME; `24h`)
  # @schema signed-duration
  corruptCheckTime: ""
  # -- How often core sends the newest revision to a watch without events, if the client asked for that. (METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL; `10m`)
  # @schema signed-duration
  watchProgressNotifyInterval: ""
  # -- Core logs calls that take longer than this, with the duration of each stage. Takes effect without a restart. (METASTORE_WARNING_UNARY_REQUEST_DURATION; `300ms`)
  # @schema signed-duration
  warningUnaryRequestDuration: ""
  # -- Core counts and logs groups of writes that take longer than this to apply. Takes effect without a restart. (METASTORE_WARNING_APPLY_DURATION; `100ms`)
  # @schema signed-duration
  warningApplyDuration: ""
  # -- The time between two scans for the heaviest key prefixes; 0: only on request. Takes effect without a restart. (METASTORE_USAGE_INTERVAL; `1m`)
  # @schema duration
  usageInterval: ""
  # -- How many levels of key prefixes the metrics and the status page name. Whoever may reach the sidecar's port can read them. `auto` means 2, or 0 if users or client certificates are required. (METASTORE_USAGE_PUBLIC_DEPTH; `0`)
  # @schema {"type": ["string", "integer"], "pattern": "^(auto|[0-6])?$", "minimum": 0, "maximum": 6, "title": "auto, or a number from 0 to 6"}
  usagePublicDepth: ""
  # -- How long requests may take to finish after SIGTERM. (METASTORE_SHUTDOWN_GRACE; `10s`)
  # @schema duration
  shutdownGrace: ""

  # -- What checks core's liveness: a command in core's container (`exec`), the sidecar's `/liveness` (`sidecar`), or nothing (`disabled`).
  # @schema {"enum": ["exec", "sidecar", "disabled"]}
  liveness: exec
  startupProbe:
    # -- Seconds between startup probes of core. The sidecar answers them from memory.
    # @schema positive
    periodSeconds: 1
    # -- Seconds that a startup probe may take.
    # @schema positive
    timeoutSeconds: 3
    # -- The number of failed startup probes after which core is restarted. Empty: enough to give core ten minutes to open its store, or one minute for each GiB of the volume if that is longer.
    # @schema positive-or-empty
    failureThreshold: ""
  readinessProbe:
    # -- Seconds between readiness probes of core.
    # @schema positive
    periodSeconds: 2
    # -- Seconds that a readiness probe may take.
    # @schema positive
    timeoutSeconds: 2
    # -- The number of failed probes after which the Service stops sending clients to the pod.
    # @schema positive
    failureThreshold: 3
    # -- The number of successful probes after which the Service sends clients to the pod again.
    # @schema positive
    successThreshold: 1
  livenessProbe:
    # -- Seconds between liveness probes of core.
    # @schema positive
    periodSeconds: 10
    # -- Seconds that a liveness probe may take.
    # @schema positive
    timeoutSeconds: 5
    # -- The number of failed probes after which core is restarted.
    # @schema positive
    failureThreshold: 12
    # -- Seconds that core has to stop if the liveness probe restarts it.
    # @schema positive-long
    terminationGracePeriodSeconds: 30
  # -- Seconds between the removal of the pod from its Services and SIGTERM to core, so that no client connects to a closed port; 0: none.
  # @schema {"type": "integer", "minimum": 0, "maximum": 600}
  preStopSeconds: 5
  # -- Resources of core. The memory limit should be at least `core.blockCacheBytes` plus 256 MiB. There is no CPU limit, because it would delay probes.
  # @schema resources
  resources:
    requests:
      cpu: 250m
      memory: 512Mi
    limits:
      memory: 512Mi
  # -- Environment variables for core only. They override `extraEnvVars`.
  # @schema variables
  extraEnvVars: []
  # -- Additional volume mounts for core.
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

  # -- Whether the sidecar runs as a native sidecar container, which starts before core and stops after it. With `auto`, it does on Kubernetes 1.29 or later.
  # @schema {"enum": ["auto", "true", "false", true, false]}
  native: auto
  # -- The minimum severity of the messages that the sidecar logs. Empty: `logLevel`.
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
  # -- Whether readiness requires a leader (`quorum`) or not (`local`). Takes effect without a restart. (METASTORE_READINESS_MODE; `quorum`)
  # @schema {"enum": ["", "quorum", "local"]}
  readinessMode: ""
  # -- How many consecutive responses of core must report no leader, or a failed read, before a probe fails. Takes effect without a restart. (METASTORE_PROBE_FAILURES; `3`)
  # @schema count 1..1000
  probeFailures: ""
  # -- The number of consecutive healthy responses from core after which a failed probe succeeds again. Takes effect without a restart. (METASTORE_PROBE_SUCCESSES; `2`)
  # @schema count 1..1000
  probeSuccesses: ""
  # -- How long the sidecar keeps serving after SIGTERM while core is running. It must be less than `terminationGracePeriodSeconds`. While `rollout.waitSeconds` is in effect, it serves until core has stopped. (METASTORE_SIDECAR_SHUTDOWN_GRACE; `25s`)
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
    # -- The period of recent history that stays readable after a compaction, even if it contains more revisions than `keepRevisions`. 0 disables this rule. Takes effect without a restart. (METASTORE_KEEP_DURATION; `10m`)
    # @schema duration
    keepDuration: ""
    # -- How often the sidecar checks whether to compact. Takes effect without a restart. (METASTORE_CHECK_INTERVAL; `1h`)
    # @schema duration 1s..
    checkInterval: ""

  startupProbe:
    # -- Seconds between startup probes of the sidecar. Core starts after the first success.
    # @schema positive
    periodSeconds: 1
    # -- The number of failed startup probes after which the sidecar is restarted.
    # @schema positive
    failureThreshold: 30
  livenessProbe:
    # -- Seconds between liveness probes of the sidecar. They do not depend on core.
    # @schema positive
    periodSeconds: 10
    # -- Seconds that a liveness probe of the sidecar may take.
    # @schema positive
    timeoutSeconds: 3
    # -- The number of failed probes after which the sidecar is restarted.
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
  # -- Environment variables for the sidecar only. They override `extraEnvVars`.
  # @schema variables
  extraEnvVars: []

persistence:
  # -- Whether the pod has a volume for its data. Without one, the data is lost with the pod.
  enabled: true
  # -- The size of the volume, as a quantity of Kubernetes (`8Gi`, `500G`, `1e12`). To change it later, see `claimTemplateSize`.
  # @schema quantity
  size: 8Gi
  # -- The size in the StatefulSet's claim template, which Kubernetes does not allow to change. After you expand the volumes, set this to the size at the time of the install, and `size` to the new size. New claims are created with this size.
  # @schema installed-quantity
  claimTemplateSize: ""
  # -- The storage class. `-` selects a volume without a storage class. Empty: the cluster's default.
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
  # -- Where the volume is mounted. The path must not be below /run. The data is in the subdirectory `data`.
  # @schema path
  mountPath: /var/lib/metastore
  # -- Whether other programs use the file system of the volume, too (hostPath, local-path, NFS). Then `size` is the part that this member may use. (METASTORE_DISK_CAPACITY_BYTES; `0`: all of it)
  sharedFilesystem: false

volumePermissions:
  # -- Whether an init container makes core's user the owner of the volume. Use it for volumes to which kubelet does not apply `fsGroup`, such as hostPath and NFS. It runs as root, so the pod then meets the baseline Pod Security Standard, but not the restricted one.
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
  # -- Whether claims are kept when the StatefulSet is scaled down. `Delete` is refused: scaling to 0 would delete all data.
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
    # -- The node port of the client Service, if its type is NodePort or LoadBalancer. Empty: Kubernetes chooses one.
    # @schema port-or-empty
    client: ""
  # -- The name of the client port in both Services. Empty: `client`.
  # @schema {"type": "string", "pattern": "^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)?$", "title": "up to 63 lowercase letters, digits and dashes"}
  clientPortNameOverride: ""
  # -- The `appProtocol` of the client port in both Services. The port serves gRPC, HTTP/1.1 and possibly TLS, so `tcp` tells a service mesh to forward connections unchanged. An empty string omits the field.
  appProtocol: tcp
  # -- Whether both Services have addresses of one IP family or of both. Empty: one family.
  # @schema {"enum": ["", "PreferDualStack", "RequireDualStack", "SingleStack"]}
  ipFamilyPolicy: ""
  # -- The IP families of both Services, such as `[IPv6, IPv4]`. The first cannot change later. Empty: the cluster's.
  # @schema {"type": "array", "items": {"enum": ["IPv4", "IPv6"]}}
  ipFamilies: []
  # -- The cluster IP address of the client Service. Empty: Kubernetes chooses one.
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
  # -- Whether the chart creates a NetworkPolicy. It allows incoming traffic only from the release's pods, `clients` and `monitors`. It allows outgoing traffic only to the release's pods, DNS, the API server, the object store, a standby's source and the trace collector.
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
    # -- The ports on which the pods may reach the object store of `backup.url` or `restore.from`. Empty: that of `backup.s3.endpoint`, or 443. If the destination is behind a Service, give the port of its pods, not that of the Service.
    # @schema ports
    ports: []
    # -- The addresses of the object store, as peers of a NetworkPolicy. Empty: any address.
    # @schema objects
    to: []
  source:
    # -- The ports on which the pods may reach the source of `follow.urls`. Empty: those of the URLs. If the destination is behind a Service, give the port of its pods, not that of the Service.
    # @schema ports
    ports: []
    # -- The pods or addresses of the source, as peers of a NetworkPolicy. Empty: any address. With a service mesh, the policy allows the mesh's tunnel to the source only if the source is listed here.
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
    # -- Relabeling rules that Prometheus applies to the series before it stores them.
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
    # -- Relabeling rules that Prometheus applies to the series before it stores them.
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

# -- Seconds that the pod has to stop. The value must cover `core.preStopSeconds`, `core.shutdownGrace`, and 5 s for the last sync. A pod that is removed by a scale-down may use the remaining time, up to 300 s, to leave the cluster. The pod's actual grace period is this value plus `rollout.waitSeconds`.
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
  # -- Which controller replaces outdated pods that are ready. With `kubernetes`, the StatefulSet controller does, starting from the highest ordinal. With `strict`, the rollout controller does, and replaces the leader last. `strict` sets the update strategy `OnDelete`, with which `kubectl rollout status statefulset` fails. `auto` means `kubernetes`, but `strict` in three cases: persistence is disabled; `rollout.waitSeconds` is 0; or a member is down during an upgrade, and the running pods do not wait for the quorum.
  # @schema {"enum": ["auto", "kubernetes", "strict"]}
  order: auto
  # -- When a rollout deletes an outdated pod, the pod keeps voting until the other members form a quorum without it, for at most this many seconds. With 0, it does not wait. The time is added to the pod's grace period. The wait requires `rbac.create`.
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

# -- Labels for the members' pods. In this value, and in the other labels, annotations and lists for the pod, a string that refers to `.Release`, `.Values` or `.Chart` is rendered as a template.
# @schema labels
podLabels: {}
# -- Annotations of the pod.
# @schema labels
podAnnotations: {}
# -- Whether pods of this release avoid each other's nodes: where possible (`soft`), always (`hard`), or not (empty).
# @schema {"enum": ["", "soft", "hard"]}
podAntiAffinityPreset: soft
# -- Whether pods of this release share a node: where possible (`soft`), always (`hard`), or with no preference (empty).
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
  # -- The name of a Secret with `tls.crt` and `tls.key` for `helm test`, if clients must present a certificate. Empty: the certificate and key in `auth.client.existingSecret` if the client port uses that Secret, and otherwise the certificate of the user root.
  existingSecret: ""
  # -- Resources of the pod of `helm test`.
  # @schema resources
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 128Mi
