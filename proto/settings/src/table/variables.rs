//! The table of all `METASTORE_` variables. `--help`, the configuration reference and the parser
//! are all generated from it.
//!
//! Each row contains the field name, the variable name, the process that uses the variable, the
//! kind of value, the default and the description. If etcd has the same setting, the name after the
//! prefix is the name of etcd's flag.

use serde::Deserialize;

use super::field::{Field, variables};
use crate::value::{
    ClusterState, CompactionMode, LogFormat, LogLevel, MetricsDetail, RaftLogCompression,
    ReadinessMode,
};
use crate::variable::{Kind, Process, Variable};

/// The beginning of all our variables.
pub(crate) const PREFIX: &str = "METASTORE_";
pub(crate) const DATA_DIR: &str = "METASTORE_DATA_DIR";
pub(crate) const DEFAULT_DATA_DIR: &str = "METASTORE_DEFAULT_DATA_DIR";
pub(crate) const CONFIG_FILE: &str = "METASTORE_CONFIG_FILE";
pub(crate) const ENV_FILE: &str = "METASTORE_ENV_FILE";

/// The variables that a process reloads: when METASTORE_ENV_FILE has changed, or on SIGHUP.
pub(super) const RELOADABLE: &[&str] = &[
    "METASTORE_LOG_LEVEL",
    "METASTORE_DISK_CAPACITY_BYTES",
    "METASTORE_RECOVER_FROM",
    "METASTORE_FRESH_START",
    "METASTORE_LEADER_PRIORITY",
    "METASTORE_AUTO_MOVE_LEADER",
    "METASTORE_QUOTA_BACKEND_BYTES",
    "METASTORE_MAX_REQUEST_BYTES",
    "METASTORE_MAX_TXN_OPS",
    "METASTORE_MAX_KEY_BYTES",
    "METASTORE_MAX_LEASES",
    "METASTORE_MAX_AUTH_BYTES",
    "METASTORE_PREFIX_QUOTAS",
    "METASTORE_PREFIX_QUOTAS_TRIAL",
    "METASTORE_RATE_LIMITS",
    "METASTORE_RATE_LIMITS_TRIAL",
    "METASTORE_RATE_LIMIT_WAIT",
    "METASTORE_RATE_LIMIT_EXEMPT",
    "METASTORE_WARNING_UNARY_REQUEST_DURATION",
    "METASTORE_WARNING_APPLY_DURATION",
    "METASTORE_USAGE_INTERVAL",
    "METASTORE_ENABLE_DISTRIBUTED_TRACING",
    "METASTORE_DISTRIBUTED_TRACING_ADDRESS",
    "METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME",
    "METASTORE_DISTRIBUTED_TRACING_INSTANCE_ID",
    "METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE",
    "METASTORE_AUTO_COMPACT",
    "METASTORE_KEEP_REVISIONS",
    "METASTORE_KEEP_DURATION",
    "METASTORE_AUTO_COMPACTION_MODE",
    "METASTORE_AUTO_COMPACTION_RETENTION",
    "METASTORE_CHECK_INTERVAL",
    "METASTORE_OBSERVATION_MAX_AGE",
    "METASTORE_LIVENESS_WINDOW",
    "METASTORE_READINESS_MODE",
    "METASTORE_PROBE_FAILURES",
    "METASTORE_PROBE_SUCCESSES",
    "METASTORE_DISK_WARN_FREE",
];

impl Variable {
    /// Whether a new value applies without a restart.
    pub fn is_reloadable(&self) -> bool {
        RELOADABLE.contains(&self.name)
    }

    /// The variable of this name, in upper case and with the prefix.
    pub fn find(name: &str) -> Option<&'static Self> {
        TABLE.iter().find(|variable| variable.name == name)
    }
}

variables! {
    // The member, its files and its log.
    name "METASTORE_NAME" Both Text = "default"
    "The member's name, as shown in the member list. It must not contain a comma, an equals sign or a control \
    character."

    data_dir "METASTORE_DATA_DIR" Both Path = "./data"
    "The data directory. Core writes to it; the sidecar only reads it."

    env_file "METASTORE_ENV_FILE" Both Path = ""
    "A file of `NAME=VALUE` lines that sets more variables, at most 1MiB in size. The process environment overrides \
    it."

    config_file "METASTORE_CONFIG_FILE" Both Path = ""
    "A YAML configuration file in etcd's format, at most 1MiB in size. If it is set, other flags and `ETCD_` \
    variables have no effect."

    default_data_dir "METASTORE_DEFAULT_DATA_DIR" Both Path = ""
    "For images and systemd units: the data directory to use if no flag, variable or file sets one."

    default_listen_client_urls "METASTORE_DEFAULT_LISTEN_CLIENT_URLS" Core Urls = ""
    "For images: the client listen URLs to use if no variable sets them. It has no effect if flags or a YAML file are \
    used."

    admin_socket "METASTORE_ADMIN_SOCKET" Both Path = ""
    "The Unix socket between core and the sidecar. A path that you set is limited to 107 bytes. Default: `admin.sock` \
    in the data directory. The default path may be longer."

    disk_capacity_bytes "METASTORE_DISK_CAPACITY_BYTES" Both Bytes = "0"
    "How much of the file system this member may use for its data. Set it if other programs share the file system, as \
    with a host directory or a network share. 0 means the whole file system."

    log_level "METASTORE_LOG_LEVEL" Both Choice(LogLevel::NAMES) = "info"
    "The minimum severity of logged messages. etcd's `panic` and `fatal` mean `error`."

    log_format "METASTORE_LOG_FORMAT" Both Choice(LogFormat::NAMES) = "text"
    "The format of log lines. etcd's `console` means `text`."

    log_outputs "METASTORE_LOG_OUTPUTS" Core Text = "default"
    "Where core writes its log, as a comma-separated list of `stderr` (or `default`), `stdout`, `systemd/journal` and \
    file paths. Core appends to files."

    enable_log_rotation "METASTORE_ENABLE_LOG_ROTATION" Core Bool = "false"
    "Whether core rotates its log file. METASTORE_LOG_OUTPUTS must contain exactly one file."

    log_rotation_config_json "METASTORE_LOG_ROTATION_CONFIG_JSON" Core Text = ""
    "The rotation policy, as a JSON object: `maxsize` in MiB (default 100), `maxage` in days and `maxbackups` in \
    files (0 means no limit), and `compress` (default false)."

    // URLs, and the first start of a cluster.
    listen_client_urls "METASTORE_LISTEN_CLIENT_URLS" Core Urls = "http://localhost:2379"
    "The URLs on which core serves gRPC and HTTP to clients. The host is an IP address or `localhost`. `localhost` \
    means both 127.0.0.1 and ::1. `0.0.0.0` and `[::]` both serve IPv4 and IPv6. An `https://` URL serves TLS, and \
    may use the same host and port as an `http://` URL. `unix://PATH` or `unix:PATH` is a Unix socket; `unixs` adds \
    TLS."

    listen_client_http_urls "METASTORE_LISTEN_CLIENT_HTTP_URLS" Core Urls = ""
    "The URLs on which core serves only HTTP: the JSON gateway, metrics and health checks. If it is set, \
    METASTORE_LISTEN_CLIENT_URLS serves only gRPC."

    listen_metrics_urls "METASTORE_LISTEN_METRICS_URLS" Core Urls = ""
    "Additional URLs that serve only `/metrics`, `/health`, `/livez` and `/readyz`. `https://` uses the client TLS \
    settings."

    advertise_client_urls "METASTORE_ADVERTISE_CLIENT_URLS" Core Urls = ""
    "The URLs that core advertises to clients. Default: the listen URLs. If a URL has a wildcard address, core \
    advertises to each client the address that the client connected to."

    listen_peer_urls "METASTORE_LISTEN_PEER_URLS" Core Urls = ""
    "The URLs on which core serves other members. The host is an IP address or `localhost`. Default: this member's \
    peer URLs; if such a URL contains a host name, core listens on all addresses at that port. Core listens only if \
    there are other members, or may have been: before it creates a store, and for a day if its peer URLs are set."

    initial_advertise_peer_urls "METASTORE_INITIAL_ADVERTISE_PEER_URLS" Core Urls = ""
    "The URLs at which other members reach this one. Default: this member's entry in METASTORE_INITIAL_CLUSTER, or \
    `http://localhost:2380`. Required if the member is listed with several URLs."

    initial_cluster "METASTORE_INITIAL_CLUSTER" Core Members = ""
    "All members and their peer URLs: `a=http://host-a:2380,b=http://host-b:2380,…`. Use the same list on every \
    member. Core requires it only while its data directory is empty. Default: this member alone."

    initial_cluster_token "METASTORE_INITIAL_CLUSTER_TOKEN" Core Text = "metastore-cluster"
    "A string that gives different ids to clusters with the same URLs. Members that bootstrap together must use the \
    same token."

    initial_cluster_state "METASTORE_INITIAL_CLUSTER_STATE" Core Choice(ClusterState::NAMES) = "new"
    "What core does if the data directory is empty. With `new`, core joins the cluster of the listed members if that \
    cluster already exists, and otherwise bootstraps it with them. With `existing`, it never bootstraps a cluster."

    fresh_start "METASTORE_FRESH_START" Both Text = ""
    "Allows members without data to create an empty store, although backups or the chart's record show an earlier \
    cluster. The value is the id of that cluster, which the waiting members log, so it works only once. `always` is \
    for a store whose data need not survive a restart."

    discovery_srv "METASTORE_DISCOVERY_SRV" Core Text = ""
    "A DNS domain whose SRV records `_etcd-server-ssl._tcp` and `_etcd-server._tcp` list the members, instead of \
    METASTORE_INITIAL_CLUSTER. Core looks them up only while it has no data."

    discovery_srv_name "METASTORE_DISCOVERY_SRV_NAME" Core Text = ""
    "A suffix for the SRV records, which allows several clusters in one domain: `a` means `_etcd-server-a._tcp`."

    force_new_cluster "METASTORE_FORCE_NEW_CLUSTER" Core BoolOrCount = "false"
    "Makes this member the only member of its cluster, keeping its data, after a majority is permanently lost. Read \
    docs/operations/recovery.md#when-a-majority-is-lost first. Core records the value in the data directory and acts \
    on it only once, so that a forgotten setting cannot remove members later. `true` counts as 1. To recover the same \
    directory again, set the variable to 2, then 3, and so on; the log shows the next number. The setting also allows \
    a member that was restored from the data directory of an etcd member to start without the rest of that cluster."

    // TLS.
    cert_file "METASTORE_CERT_FILE" Core Path = ""
    "The PEM certificate for `https://` client URLs, followed by its intermediate CAs. Core reloads all TLS files \
    when they change."

    key_file "METASTORE_KEY_FILE" Core Path = ""
    "The unencrypted private key of METASTORE_CERT_FILE, in PEM (PKCS#1, SEC1 or PKCS#8)."

    client_cert_file "METASTORE_CLIENT_CERT_FILE" Core Path = ""
    "Has no effect. etcd uses this certificate to call its own client port; core makes no such calls."

    client_key_file "METASTORE_CLIENT_KEY_FILE" Core Path = ""
    "Has no effect, like METASTORE_CLIENT_CERT_FILE."

    trusted_ca_file "METASTORE_TRUSTED_CA_FILE" Core Path = ""
    "The PEM file of the CAs that sign client certificates. If it is set, every client of an `https://` URL must \
    present a certificate."

    client_cert_auth "METASTORE_CLIENT_CERT_AUTH" Core Bool = "false"
    "Whether clients must present a certificate, whose CommonName is their user name. Without \
    METASTORE_TRUSTED_CA_FILE, core verifies the certificate against the system's CAs. The setting has no effect if \
    METASTORE_AUTO_TLS is set and METASTORE_TRUSTED_CA_FILE is not."

    client_crl_file "METASTORE_CLIENT_CRL_FILE" Core Path = ""
    "Revoked client certificates: one revocation list in DER, or several in PEM. Core also closes open connections \
    that use a revoked certificate."

    client_cert_allowed_hostname "METASTORE_CLIENT_CERT_ALLOWED_HOSTNAME" Core Text = ""
    "Comma-separated host names or IP addresses. A client certificate must be valid for one of them. Default: no \
    restriction."

    auto_tls "METASTORE_AUTO_TLS" Core Bool = "false"
    "Whether core generates a self-signed certificate for client URLs, in the data directory. Clients cannot verify \
    it."

    peer_cert_file "METASTORE_PEER_CERT_FILE" Core Path = ""
    "The PEM certificate for `https://` peer URLs, followed by its intermediate CAs. Core also presents it when it \
    connects to other members."

    peer_key_file "METASTORE_PEER_KEY_FILE" Core Path = ""
    "The private key of METASTORE_PEER_CERT_FILE."

    peer_client_cert_file "METASTORE_PEER_CLIENT_CERT_FILE" Core Path = ""
    "The certificate that core presents when it connects to other members. Default: METASTORE_PEER_CERT_FILE."

    peer_client_key_file "METASTORE_PEER_CLIENT_KEY_FILE" Core Path = ""
    "The private key of METASTORE_PEER_CLIENT_CERT_FILE."

    peer_trusted_ca_file "METASTORE_PEER_TRUSTED_CA_FILE" Core Path = ""
    "The PEM file of the CAs that sign member certificates. If it is set, every caller of an `https://` peer URL must \
    present a certificate. Otherwise the system's CAs verify the members that core connects to, and any caller is \
    accepted unless METASTORE_PEER_CLIENT_CERT_AUTH is set."

    peer_client_cert_auth "METASTORE_PEER_CLIENT_CERT_AUTH" Core Bool = "false"
    "Whether callers of an `https://` peer URL must present a certificate even without METASTORE_PEER_TRUSTED_CA_FILE. \
    Core then verifies the certificate against the system's CAs. The setting has no effect with \
    METASTORE_PEER_AUTO_TLS."

    peer_crl_file "METASTORE_PEER_CRL_FILE" Core Path = ""
    "Revoked member certificates: one revocation list in DER, or several in PEM. Core also closes open connections \
    that use a revoked certificate."

    peer_cert_allowed_cn "METASTORE_PEER_CERT_ALLOWED_CN" Core Text = ""
    "Comma-separated CommonNames. A member certificate must have one of them. Default: no restriction."

    peer_cert_allowed_hostname "METASTORE_PEER_CERT_ALLOWED_HOSTNAME" Core Text = ""
    "Comma-separated host names or IP addresses. A member certificate must be valid for one of them. Default: no \
    restriction."

    peer_skip_client_san_verification "METASTORE_PEER_SKIP_CLIENT_SAN_VERIFICATION" Core Bool = "false"
    "Whether a member may connect from an address that is not in its certificate, for example through NAT or a proxy."

    peer_auto_tls "METASTORE_PEER_AUTO_TLS" Core Bool = "false"
    "Whether core generates a self-signed certificate for peer URLs, and does not verify those of other members. This \
    encrypts the traffic but does not authenticate callers."

    self_signed_cert_validity "METASTORE_SELF_SIGNED_CERT_VALIDITY" Core Count("years") = "1"
    "How long a generated certificate is valid. Core renews it 14 days before it expires."

    cipher_suites "METASTORE_CIPHER_SUITES" Core Text = ""
    "The TLS 1.2 cipher suites of the client and peer ports, as a comma-separated list of the names that Go uses. \
    Default: all supported suites, which are ECDHE with AES-GCM or ChaCha20."

    tls_min_version "METASTORE_TLS_MIN_VERSION" Core Text = "TLS1.2"
    "The minimum TLS version of the client and peer ports: `TLS1.2` or `TLS1.3`."

    tls_max_version "METASTORE_TLS_MAX_VERSION" Core Text = ""
    "The maximum TLS version of the client and peer ports: `TLS1.2` or `TLS1.3`. Default: the newest supported \
    version."

    // Kubernetes.
    stateful_set "METASTORE_STATEFUL_SET" Both Text = ""
    "The Kubernetes StatefulSet that this pod belongs to. The pods of the StatefulSet are the members of the cluster, \
    so this setting replaces METASTORE_INITIAL_CLUSTER. METASTORE_NAME must be the pod's name, and the host of the \
    peer URL must begin with that name. Leave the setting empty outside a StatefulSet."

    replicas "METASTORE_REPLICAS" Both Count("pods") = "1"
    "The number of pods that bootstrap the cluster, if the sidecar does not read the StatefulSet."

    manage_members "METASTORE_MANAGE_MEMBERS" Both Bool = "false"
    "Whether the sidecar watches the StatefulSet, so that pods join and leave the cluster when it is scaled."

    cluster_config_map "METASTORE_CLUSTER_CONFIG_MAP" Sidecar Text = ""
    "The name of a ConfigMap in which the sidecar records the cluster id. Pods without data then create no empty \
    store while it contains an id. This requires METASTORE_MANAGE_MEMBERS, and the rights to get and patch that \
    ConfigMap. Default: no record."

    kubernetes_url "METASTORE_KUBERNETES_URL" Sidecar Urls = ""
    "The URL of the Kubernetes API server. Default: from KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT."

    service_account_dir "METASTORE_SERVICE_ACCOUNT_DIR" Sidecar Path = "/var/run/secrets/kubernetes.io/serviceaccount"
    "The directory that contains the `token`, `ca.crt` and `namespace` files of the pod's service account."

    leave_timeout "METASTORE_LEAVE_TIMEOUT" Both Duration = "40s"
    "How long a stopping pod may take to find out whether a scale-down is removing it and, if so, to leave the \
    cluster. The time starts after its clients have disconnected."

    auto_rejoin "METASTORE_AUTO_REJOIN" Core Bool = "true"
    "Whether a StatefulSet pod with damaged data sets that data aside and rejoins, provided that the other members \
    have a leader."

    recover_from "METASTORE_RECOVER_FROM" Core Text = ""
    "The name of the pod that becomes the only member after a majority is lost. Each value takes effect only once. To \
    recover from the same pod a second time, add a number to its name: `POD:2`. Read \
    docs/operations/recovery.md#when-most-volumes-are-lost first, and remove the variable afterwards."

    restore_from "METASTORE_RESTORE_FROM" Core Text = ""
    "The URL or path of backups, or of an etcd snapshot, that pod 0 of a StatefulSet restores if no pod has data. \
    While it is set, no pod starts an empty cluster. Read docs/operations/restore.md#restore-with-the-chart first."

    restore_to "METASTORE_RESTORE_TO" Core Text = ""
    "The time (RFC 3339) or revision to which the pod restores from backups. Default: the latest."

    restore_token "METASTORE_RESTORE_TOKEN" Core Text = ""
    "A name for the restore. Each name can be used only once, so that a forgotten METASTORE_RESTORE_FROM does not \
    restore old data again. Pod 0 records the name at METASTORE_BACKUP_URL or, if that is not set, next to the source \
    of the restore."

    restore_bump_revision "METASTORE_RESTORE_BUMP_REVISION" Core Count("revisions") = "1000000000"
    "The amount that the restore adds to the revision; all history is then marked as compacted. With the default, \
    the restore chooses an amount that also exceeds the revisions of earlier restores. 0 keeps the revision and the \
    history, for a migration."

    // Standby.
    follow "METASTORE_FOLLOW" Core Urls = ""
    "The client URLs of the etcd or metastore that a standby follows. If no member has data, one member first copies \
    the data of that cluster, which is called the source. See docs/operations/standby.md."

    follow_trusted_ca_file "METASTORE_FOLLOW_TRUSTED_CA_FILE" Core Path = ""
    "The PEM file of the CAs that verify the source. Default: the system's CAs."

    follow_cert_file "METASTORE_FOLLOW_CERT_FILE" Core Path = ""
    "The client certificate that core presents to the source."

    follow_key_file "METASTORE_FOLLOW_KEY_FILE" Core Path = ""
    "The private key of METASTORE_FOLLOW_CERT_FILE."

    follow_user "METASTORE_FOLLOW_USER" Core Text = ""
    "The user as which the standby logs in to the source. The user must have the role root."

    follow_password "METASTORE_FOLLOW_PASSWORD" Core Secret = ""
    "The password of METASTORE_FOLLOW_USER."

    follow_password_file "METASTORE_FOLLOW_PASSWORD_FILE" Core Path = ""
    "A file that contains the password of METASTORE_FOLLOW_USER. Core reads it at each login."

    follow_forward "METASTORE_FOLLOW_FORWARD" Core Bool = "false"
    "Whether a standby forwards writes and lease calls to its source, and serves linearizable reads."

    follow_check_interval "METASTORE_FOLLOW_CHECK_INTERVAL" Core Duration = "10m"
    "How often a standby compares the hash of its data with that of the source. Each comparison reads all data on both \
    sides. 0 means never."

    follow_promote "METASTORE_FOLLOW_PROMOTE" Core Text = ""
    "Promotes a standby whose source is lost. Set it to the standby's cluster id, in hexadecimal. When pod 0 starts, \
    it promotes the standby if its data has that cluster id. Read docs/deploy/sites.md#promote-after-a-lost-site \
    first."

    // Raft and storage.
    heartbeat_interval "METASTORE_HEARTBEAT_INTERVAL" Core Milliseconds = "100ms"
    "How often a leader sends heartbeats to the other members."

    election_timeout "METASTORE_ELECTION_TIMEOUT" Core Milliseconds = "1000ms"
    "How long members wait for a heartbeat before they elect a leader. It must be at least five heartbeat intervals \
    and at most 50s."

    leader_priority "METASTORE_LEADER_PRIORITY" Core Priorities = "0"
    "How much this member is preferred as the leader, from -999999 to 999999. A leader transfers the leadership to a \
    voter with a higher number. In a list such as `a=10,b=10`, each member uses the entry with its own name, or 0."

    auto_move_leader "METASTORE_AUTO_MOVE_LEADER" Core Bool = "true"
    "Whether this member, while it leads, transfers the leadership to a voter with a higher priority, or to a far \
    faster one. It does not affect the transfers at a stop, or away from a hung, full or damaged disk."

    snapshot_catchup_entries "METASTORE_SNAPSHOT_CATCHUP_ENTRIES" Core Count("entries") = "5000"
    "The number of raft log entries that are kept after they are applied. 0 means 5000."

    raft_log_compression "METASTORE_RAFT_LOG_COMPRESSION" Core Choice(RaftLogCompression::NAMES) = "auto"
    "Whether large entries are compressed in the raft log. `auto` means `lz4`, unless the cluster was created by a \
    release with storage format 2 or earlier. Those releases cannot read a compressed log, so `auto` then means \
    `none`."

    corrupt_check_time "METASTORE_CORRUPT_CHECK_TIME" Core Duration = "24h"
    "How often each member verifies its files and the leader compares the data of all members. 0 disables the check."

    quota_backend_bytes "METASTORE_QUOTA_BACKEND_BYTES" Core Bytes = "0"
    "The store size at which core refuses writes. 0 means 80 % of the data volume; a negative value disables the \
    quota."

    block_cache_bytes "METASTORE_BLOCK_CACHE_BYTES" Core Bytes = ""
    "The size of RocksDB's block cache. By default it grows with the data, from 32MiB up to a share of the memory \
    limit. For example, it grows to 64MiB with a limit of 512MiB, and to 960MiB with a limit of 4GiB."

    ballast_bytes "METASTORE_BALLAST_BYTES" Core Bytes = "128MiB"
    "The size of the ballast: files that core removes when the disk is full, so that deletes still work. 0 disables \
    the ballast."

    // Serving clients.
    max_request_bytes "METASTORE_MAX_REQUEST_BYTES" Core Bytes = "1572864"
    "The maximum size of a request. Values above 1GiB are treated as 1GiB."

    max_txn_ops "METASTORE_MAX_TXN_OPS" Core Count("operations") = "128"
    "The maximum number of operations in a transaction. Values above 1000000 are treated as 1000000."

    max_key_bytes "METASTORE_MAX_KEY_BYTES" Core Bytes = "16KiB"
    "The maximum length of a key that a client puts. Longer keys that exist can still be read and deleted."

    max_leases "METASTORE_MAX_LEASES" Core Count("leases") = "2000000"
    "The number of leases at which core refuses to grant another. Each lease takes up to 100 bytes of every member's \
    memory."

    max_auth_bytes "METASTORE_MAX_AUTH_BYTES" Core Bytes = "32MiB"
    "The maximum size of all users, roles and permissions, and separately of all simple tokens. Users, roles and \
    permissions cannot exceed 64MiB, even with a higher value."

    max_concurrent_streams "METASTORE_MAX_CONCURRENT_STREAMS" Core Count("streams") = "4294967295"
    "The maximum number of open requests and streams on one connection. 0 means no limit."

    enable_grpc_gateway "METASTORE_ENABLE_GRPC_GATEWAY" Core Bool = "true"
    "Whether core also serves its API as JSON under `/v3/`."

    cors "METASTORE_CORS" Both Text = ""
    "The comma-separated origins of web pages that may call core, such as `https://ui.example`. `*` allows all. \
    Default: none, also with etcd's defaults. The sidecar applies the same list to browsers on its own host."

    host_whitelist "METASTORE_HOST_WHITELIST" Core Text = "*"
    "The comma-separated names and addresses allowed in the `Host` header of HTTP requests without TLS. `*` allows \
    all."

    serving_threads "METASTORE_SERVING_THREADS" Core Count("threads") = "0"
    "The number of threads that serve clients. 0 derives it from the number of processors."

    watch_progress_notify_interval "METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL" Core Duration = "10m"
    "How often core sends the current revision to an idle watch that has requested progress notifications. 0 means \
    10m; the minimum is 100ms."

    metrics "METASTORE_METRICS" Core Choice(MetricsDetail::NAMES) = "basic"
    "The level of detail of metrics. `extensive` adds request latency histograms."

    shutdown_grace "METASTORE_SHUTDOWN_GRACE" Core Duration = "10s"
    "How long requests may take to finish after SIGTERM."

    // Quotas and rate limits.
    prefix_quotas "METASTORE_PREFIX_QUOTAS" Core Quotas = ""
    "Limits on the size or number of the live keys under a prefix, for example \
    `/registry/events/=512MiB/200000keys,/jobs/=1000keys`. Core refuses writes that would exceed a limit. See \
    docs/operations/quotas.md."

    prefix_quotas_trial "METASTORE_PREFIX_QUOTAS_TRIAL" Core Quotas = ""
    "Quotas that are not enforced. Core only counts the writes that they would refuse."

    rate_limits "METASTORE_RATE_LIMITS" Core Rates = ""
    "The number of calls, or bytes of requests and responses, that core accepts per second: \
    `Put=5000/10000,client:write=500,client:read=64MiB`. The number after the slash is the burst, which defaults to \
    twice the rate. `client:` applies a limit to each client separately. See docs/operations/limits.md."

    rate_limits_trial "METASTORE_RATE_LIMITS_TRIAL" Core Rates = ""
    "Limits that are not enforced. Core only counts the calls that they would delay or refuse."

    rate_limit_wait "METASTORE_RATE_LIMIT_WAIT" Core Duration = "1s"
    "How long a call that exceeds its limit waits for admission. A call that would wait longer is refused \
    immediately. New watches wait without a time limit."

    rate_limit_exempt "METASTORE_RATE_LIMIT_EXEMPT" Core Clients = ""
    "Clients that are exempt from all rate limits. `user:NAME` exempts a user, whether a token or the CommonName of a \
    certificate identifies that user. `cn:NAME` exempts calls that carry no token and use a certificate with that \
    CommonName. An address or a network exempts all calls that come from it."

    // Authentication.
    auth_token "METASTORE_AUTH_TOKEN" Core Text = "simple"
    "The type of auth tokens: `simple`, or `jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m`. The supported \
    methods are HS, RS, PS and ES with 256, 384 or 512, and EdDSA. With only `pub-key`, core verifies tokens but \
    does not issue them."

    auth_token_ttl "METASTORE_AUTH_TOKEN_TTL" Core Seconds = "300"
    "How long a simple token remains valid after its last use. 0 means 300 seconds."

    bcrypt_cost "METASTORE_BCRYPT_COST" Core Count("doublings") = "10"
    "The bcrypt cost for new passwords, from 4 to 31. Each step doubles the time of a login. Values outside that range \
    are treated as 10."

    root_password "METASTORE_ROOT_PASSWORD" Core Secret = ""
    "The password of the root user, at most 72 bytes. If that user does not exist, core creates it and enables auth \
    before it serves its first client. Otherwise the variable has no effect."

    root_password_file "METASTORE_ROOT_PASSWORD_FILE" Core Path = ""
    "A file that contains the root password, as an alternative to `METASTORE_ROOT_PASSWORD`."

    allow_unauthenticated "METASTORE_ALLOW_UNAUTHENTICATED" Core Bool = "false"
    "Whether core serves other hosts without a credential at the image's default address, and as a standby that \
    presents a certificate to a source without users. \
    Bitnami's ALLOW_NONE_AUTHENTICATION is another name of this setting, but it never opens a standby."

    // Diagnostics.
    warning_unary_request_duration "METASTORE_WARNING_UNARY_REQUEST_DURATION" Core Duration = "300ms"
    "Core logs calls that take longer than this, with the duration of each stage. 0 means 300ms."

    warning_apply_duration "METASTORE_WARNING_APPLY_DURATION" Core Duration = "100ms"
    "Core counts and logs groups of writes that take longer than this to apply."

    usage_interval "METASTORE_USAGE_INTERVAL" Core Duration = "1m"
    "The time between two scans for the heaviest key prefixes. 0 disables these background scans. `metastore-sidecar \
    usage` then still requests a scan and shows the prefixes, but without write rates."

    usage_public_depth "METASTORE_USAGE_PUBLIC_DEPTH" Core Text = "0"
    "How many levels of key prefixes are shown in the metrics and on the status page, from 0 to 6. Both require no \
    user. `auto` means 2, or 0 if clients must log in or present a certificate."

    enable_distributed_tracing "METASTORE_ENABLE_DISTRIBUTED_TRACING" Core Bool = "false"
    "Whether core sends traces to an OpenTelemetry collector. `OTEL_RESOURCE_ATTRIBUTES`, \
    `OTEL_EXPORTER_OTLP_HEADERS` and `OTEL_EXPORTER_OTLP_CERTIFICATE` have their usual meaning."

    distributed_tracing_address "METASTORE_DISTRIBUTED_TRACING_ADDRESS" Core Endpoint = "localhost:4317"
    "The collector's endpoint for OTLP over gRPC: `HOST:PORT`, or `https://HOST:PORT` for TLS."

    distributed_tracing_service_name "METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME" Core Text = "metastore"
    "The service name in traces. Use the same name on all members."

    distributed_tracing_instance_id "METASTORE_DISTRIBUTED_TRACING_INSTANCE_ID" Core Text = ""
    "The name of this member in traces. Default: `METASTORE_NAME`."

    distributed_tracing_sampling_rate "METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE" Core Ratio = "0"
    "The share of calls that are traced if the client has made no sampling decision: a number per million, as in \
    etcd, or `1%`, or `0.01`."

    // Backups.
    backup_url "METASTORE_BACKUP_URL" Both Text = ""
    "Where the sidecar stores backups: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or \
    `file:///DIR`. Credentials come from the `AWS_*`, `GOOGLE_*` or `AZURE_*` variables. Default: no backups."

    backup_interval "METASTORE_BACKUP_INTERVAL" Sidecar Duration = "1h"
    "How often the sidecar takes a backup. The minimum is 1s."

    backup_log_interval "METASTORE_BACKUP_LOG_INTERVAL" Sidecar Duration = "10s"
    "How often new log entries are uploaded. If the whole cluster is lost, the writes since the last upload are lost \
    with it. 0 disables the upload, so that only backups can be restored."

    backup_keep_hourly "METASTORE_BACKUP_KEEP_HOURLY" Sidecar Count("hours") = "24"
    "The number of hours for which the last backup of each hour is kept. The newest backup is always kept."

    backup_keep_daily "METASTORE_BACKUP_KEEP_DAILY" Sidecar Count("days") = "7"
    "The number of days for which the last backup of each day is kept."

    backup_keep_weekly "METASTORE_BACKUP_KEEP_WEEKLY" Sidecar Count("weeks") = "4"
    "The number of weeks for which the last backup of each week is kept."

    backup_keep_log "METASTORE_BACKUP_KEEP_LOG" Sidecar Duration = "168h"
    "How far back point-in-time recovery reaches. The log is kept for this time, together with the backup that \
    precedes it. More than a year at the default log interval requires more memory in the sidecar."

    backup_recipients "METASTORE_BACKUP_RECIPIENTS" Sidecar Text = ""
    "The comma-separated `age` public keys to which backups and the log are encrypted. If it is not set, they are not \
    encrypted. However, if the cluster's backups are already encrypted, a sidecar without this setting uploads \
    nothing and logs a warning. To turn encryption off in that case, set it to `none`."

    backup_identity_file "METASTORE_BACKUP_IDENTITY_FILE" Core Path = ""
    "A file of `age` private keys. Only a restore, `export`, `inspect`, `undo` and `verify` read it."

    // The sidecar: its port, compaction and probes.
    sidecar_listen "METASTORE_SIDECAR_LISTEN" Sidecar Address = "127.0.0.1:2381"
    "The address on which the sidecar serves health checks, metrics and its status page. In a Kubernetes pod, the \
    default is `[::]:2381`. `:2381` and `0.0.0.0:2381` \
    mean every address, and `localhost:2381` means 127.0.0.1. If the variable is not set and one of core's listen \
    URLs overlaps the default address, core still starts, but the sidecar exits with an error. Set another port for \
    the sidecar in that case."

    auto_compact "METASTORE_AUTO_COMPACT" Sidecar Bool = "true"
    "Whether the sidecar compacts history. If `METASTORE_AUTO_COMPACTION_RETENTION` is 0, the default is false."

    keep_revisions "METASTORE_KEEP_REVISIONS" Sidecar Count("revisions") = "100000"
    "The number of most recent revisions that remain readable after a compaction. The minimum is 1."

    keep_duration "METASTORE_KEEP_DURATION" Sidecar Duration = "10m"
    "The period of recent history that remains readable after a compaction, even if it contains more revisions than \
    `METASTORE_KEEP_REVISIONS`. 0 disables this rule."

    auto_compaction_mode "METASTORE_AUTO_COMPACTION_MODE" Both Choice(CompactionMode::NAMES) = "periodic"
    "The unit of `METASTORE_AUTO_COMPACTION_RETENTION`, as in etcd: time (`periodic`) or revisions."

    auto_compaction_retention "METASTORE_AUTO_COMPACTION_RETENTION" Both Text = ""
    "The history that remains readable after a compaction, in etcd's format: hours, a duration, or a number of \
    revisions. It replaces the defaults of `METASTORE_KEEP_REVISIONS` and `METASTORE_KEEP_DURATION`; if one of those \
    is also set, the setting that keeps more history applies. If a retention is set and no sidecar is running, core \
    compacts the history itself, and follows the same compaction variables as the sidecar would. 0 keeps all history, \
    unless `METASTORE_AUTO_COMPACT` is set to true."

    check_interval "METASTORE_CHECK_INTERVAL" Sidecar Duration = "1h"
    "How often the sidecar checks whether to compact. It adds a random delay of up to a tenth of the interval. If \
    `METASTORE_AUTO_COMPACTION_RETENTION` is a time shorter than 1h, the default is that time. If the retention is a \
    number of revisions, the default is 5m."

    observe_interval "METASTORE_OBSERVE_INTERVAL" Sidecar Duration = "1s"
    "How often the sidecar polls core's state."

    observation_max_age "METASTORE_OBSERVATION_MAX_AGE" Sidecar Duration = "2500ms"
    "The readiness probe fails if core's last response is older than this. The value must be at least twice \
    METASTORE_OBSERVE_INTERVAL."

    liveness_window "METASTORE_LIVENESS_WINDOW" Sidecar Duration = "60s"
    "How long core may make no progress before the liveness probe fails. Time that core spends waiting for the disk \
    does not count."

    readiness_mode "METASTORE_READINESS_MODE" Sidecar Choice(ReadinessMode::NAMES) = "quorum"
    "Whether readiness requires a leader (`quorum`) or not (`local`)."

    probe_failures "METASTORE_PROBE_FAILURES" Sidecar Count("responses") = "3"
    "The number of consecutive responses from core that must report no leader, or a failed read, before a probe \
    fails."

    probe_successes "METASTORE_PROBE_SUCCESSES" Sidecar Count("responses") = "2"
    "The number of consecutive healthy responses from core after which a failed probe succeeds again."

    disk_warn_free "METASTORE_DISK_WARN_FREE" Sidecar Share = "20%"
    "The sidecar warns when less than this share of the volume's bytes or inodes is free."

    sidecar_shutdown_grace "METASTORE_SIDECAR_SHUTDOWN_GRACE" Sidecar Duration = "25s"
    "How long the sidecar keeps serving after SIGTERM while core is running. It must be shorter than the pod's grace \
    period. With METASTORE_MANAGE_MEMBERS, the sidecar adds METASTORE_LEAVE_TIMEOUT to this time. If the chart has \
    also set POD_REVISION, the sidecar adds another 30 days, because core may have to wait until the cluster has a \
    quorum without this pod. Outside Kubernetes the sidecar exits immediately unless this is set."
}

#[cfg(test)]
#[path = "variables_tests.rs"]
mod tests;
