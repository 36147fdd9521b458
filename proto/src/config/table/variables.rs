//! Every variable, once: the table, and the struct that envy fills from it.
//!
//! Names after the prefix are etcd's flag names where etcd has the same setting.

use serde::Deserialize;

use super::field::{Field, variables};
use crate::config::value::{
    ClusterState, CompactionMode, LogFormat, LogLevel, MetricsDetail, ReadinessMode,
};
use crate::config::variable::{Kind, Process, Variable};

/// The beginning of all our variables.
pub(crate) const PREFIX: &str = "METASTORE_";
pub(crate) const DATA_DIR: &str = "METASTORE_DATA_DIR";
pub(crate) const DEFAULT_DATA_DIR: &str = "METASTORE_DEFAULT_DATA_DIR";
pub(crate) const CONFIG_FILE: &str = "METASTORE_CONFIG_FILE";
pub(crate) const ENV_FILE: &str = "METASTORE_ENV_FILE";

/// The variables that a process reloads: when METASTORE_ENV_FILE has changed, or on SIGHUP.
pub(super) const AT_RUN_TIME: &[&str] = &[
    "METASTORE_LOG_LEVEL",
    "METASTORE_DISK_CAPACITY_BYTES",
    "METASTORE_RECOVER_FROM",
    "METASTORE_QUOTA_BACKEND_BYTES",
    "METASTORE_MAX_REQUEST_BYTES",
    "METASTORE_MAX_TXN_OPS",
    "METASTORE_RATE_LIMITS",
    "METASTORE_RATE_LIMITS_TRIAL",
    "METASTORE_RATE_LIMIT_WAIT",
    "METASTORE_RATE_LIMIT_EXEMPT",
    "METASTORE_WARNING_UNARY_REQUEST_DURATION",
    "METASTORE_WARNING_APPLY_DURATION",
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
    pub fn is_at_run_time(&self) -> bool {
        AT_RUN_TIME.contains(&self.name)
    }

    /// The variable of this name, in upper case and with the prefix.
    pub fn find(name: &str) -> Option<&'static Self> {
        TABLE.iter().find(|variable| variable.name == name)
    }
}

variables! {
    name "METASTORE_NAME" Both Text = "default"
    "The name of the member, as clients list it. It has no comma, equals sign or control character."

    data_dir "METASTORE_DATA_DIR" Both Path = "./data"
    "The directory of the data. Core writes it, the sidecar only reads it."

    env_file "METASTORE_ENV_FILE" Both Path = ""
    "A file of `NAME=VALUE` lines with more variables, of at most 1MiB. The process environment overrides it."

    config_file "METASTORE_CONFIG_FILE" Both Path = ""
    "A YAML file as etcd reads it, of at most 1MiB. With it, other flags and `ETCD_` variables have no effect."

    default_data_dir "METASTORE_DEFAULT_DATA_DIR" Both Path = ""
    "For images and units: the data directory if no flag, variable or file names one."

    default_listen_client_urls "METASTORE_DEFAULT_LISTEN_CLIENT_URLS" Core Urls = ""
    "For images: where core serves clients if no variable says it. With flags or a YAML file it has no effect."

    admin_socket "METASTORE_ADMIN_SOCKET" Both Path = ""
    "The Unix socket between core and the sidecar; its path has at most 107 bytes. Empty: \
    `admin.sock` in the data directory, whose path may be longer."

    disk_capacity_bytes "METASTORE_DISK_CAPACITY_BYTES" Both Bytes = "0"
    "How much of the file system this member may use, if other programs use it too (a directory of \
    the node, a network share). 0: all of it."

    log_level "METASTORE_LOG_LEVEL" Both Choice(LogLevel::NAMES) = "info"
    "The least severe messages that are logged. etcd's `panic` and `fatal` mean `error`."

    log_format "METASTORE_LOG_FORMAT" Both Choice(LogFormat::NAMES) = "text"
    "How a log line is written. etcd's `console` means `text`."

    log_outputs "METASTORE_LOG_OUTPUTS" Core Text = "default"
    "Where core logs, separated by commas: `stderr` (or `default`), `stdout`, `systemd/journal`, or the path of a \
    file, to which it appends."

    enable_log_rotation "METASTORE_ENABLE_LOG_ROTATION" Core Bool = "false"
    "Whether core rotates the file of METASTORE_LOG_OUTPUTS, which must name exactly one."

    log_rotation_config_json "METASTORE_LOG_ROTATION_CONFIG_JSON" Core Text = ""
    "How the file is rotated, as a JSON object: `maxsize` in MiB (100), `maxage` in days and `maxbackups` in files \
    (0: no limit), and `compress` (false)."

    listen_client_urls "METASTORE_LISTEN_CLIENT_URLS" Core Urls = "http://localhost:2379"
    "Where core serves clients, over gRPC and HTTP: IP addresses, or `localhost`, which means both \
    127.0.0.1 and ::1. `https://` serves TLS, and may share its host and port with `http://`. \
    `unix://PATH` is a Unix socket, and `unixs://PATH` one with TLS."

    listen_client_http_urls "METASTORE_LISTEN_CLIENT_HTTP_URLS" Core Urls = ""
    "Where core serves only HTTP: the JSON gateway, metrics and health. If it is set, \
    METASTORE_LISTEN_CLIENT_URLS serve only gRPC."

    listen_metrics_urls "METASTORE_LISTEN_METRICS_URLS" Core Urls = ""
    "Where core also serves `/metrics`, `/health`, `/livez` and `/readyz`, and nothing else. `https://` has the \
    TLS settings of clients."

    advertise_client_urls "METASTORE_ADVERTISE_CLIENT_URLS" Core Urls = ""
    "The URLs that core tells its clients to use. Empty: the \
    listen URLs. If one of them means every address, core tells each client the address that it used."

    listen_peer_urls "METASTORE_LISTEN_PEER_URLS" Core Urls = ""
    "Where core serves the other members: IP addresses, or `localhost`. Empty: the peer URLs of this \
    member, or every address if one of them has a host name. Core listens when there are other members."

    initial_advertise_peer_urls "METASTORE_INITIAL_ADVERTISE_PEER_URLS" Core Urls = ""
    "Where other members reach this one. Empty: the URL that METASTORE_INITIAL_CLUSTER has for its name, \
    or `http://localhost:2380`. A member that is listed with several URLs must name them here, too."

    initial_cluster "METASTORE_INITIAL_CLUSTER" Core Members = ""
    "All members with their peer URLs: `a=http://host-a:2380,b=http://host-b:2380,…`. Keep the list the same on \
    every member: core needs it when its data directory is empty. Empty: this member alone."

    initial_cluster_token "METASTORE_INITIAL_CLUSTER_TOKEN" Core Text = "metastore-cluster"
    "Gives clusters with the same URLs different ids."

    initial_cluster_state "METASTORE_INITIAL_CLUSTER_STATE" Core Choice(ClusterState::NAMES) = "new"
    "What core does if the data directory is empty: with `new` it finds out by itself whether the listed \
    members bootstrap a cluster or have one. With `existing` it never bootstraps one."

    discovery_srv "METASTORE_DISCOVERY_SRV" Core Text = ""
    "A DNS domain whose SRV records `_etcd-server-ssl._tcp` and `_etcd-server._tcp` list the members, instead of \
    METASTORE_INITIAL_CLUSTER. Core looks them up only while it has no data."

    discovery_srv_name "METASTORE_DISCOVERY_SRV_NAME" Core Text = ""
    "A suffix for these records, for several clusters in one domain: `a` means `_etcd-server-a._tcp`."

    force_new_cluster "METASTORE_FORCE_NEW_CLUSTER" Core Bool = "false"
    "For one start, when a majority of the members is lost for good: this member becomes the only one, with the data \
    that it has. Read docs/operations/recovery.md#when-a-majority-is-lost first, and remove the variable afterwards."

    cert_file "METASTORE_CERT_FILE" Core Path = ""
    "The certificate for `https://` client URLs, in PEM, followed by its intermediate CAs. Core reads all \
    files of TLS again when they change."

    key_file "METASTORE_KEY_FILE" Core Path = ""
    "The private key of METASTORE_CERT_FILE, in PEM (PKCS#1, SEC1 or PKCS#8), not encrypted."

    client_cert_file "METASTORE_CLIENT_CERT_FILE" Core Path = ""
    "Without effect: etcd calls its own client port with this certificate, and core makes no such call."

    client_key_file "METASTORE_CLIENT_KEY_FILE" Core Path = ""
    "Without effect, like METASTORE_CLIENT_CERT_FILE."

    trusted_ca_file "METASTORE_TRUSTED_CA_FILE" Core Path = ""
    "The CAs of clients, in PEM. If it is set, each client of an `https://` URL must show a certificate."

    client_cert_auth "METASTORE_CLIENT_CERT_AUTH" Core Bool = "false"
    "Whether the CommonName of a client's certificate is its user. It needs METASTORE_TRUSTED_CA_FILE."

    client_crl_file "METASTORE_CLIENT_CRL_FILE" Core Path = ""
    "Revoked certificates of clients: one list in DER, or several in PEM. Their open connections end, too."

    client_cert_allowed_hostname "METASTORE_CLIENT_CERT_ALLOWED_HOSTNAME" Core Text = ""
    "Host names or IP addresses, separated by commas. A client's certificate must be valid for one. Empty: any."

    auto_tls "METASTORE_AUTO_TLS" Core Bool = "false"
    "Whether core makes a self-signed certificate for clients, in the data directory. Clients cannot verify it."

    peer_cert_file "METASTORE_PEER_CERT_FILE" Core Path = ""
    "The certificate for `https://` peer URLs, in PEM, followed by its intermediate CAs. Core also shows it \
    when it calls other members."

    peer_key_file "METASTORE_PEER_KEY_FILE" Core Path = ""
    "The private key of METASTORE_PEER_CERT_FILE."

    peer_client_cert_file "METASTORE_PEER_CLIENT_CERT_FILE" Core Path = ""
    "The certificate that core shows when it calls other members. Empty: METASTORE_PEER_CERT_FILE."

    peer_client_key_file "METASTORE_PEER_CLIENT_KEY_FILE" Core Path = ""
    "The private key of METASTORE_PEER_CLIENT_CERT_FILE."

    peer_trusted_ca_file "METASTORE_PEER_TRUSTED_CA_FILE" Core Path = ""
    "The CAs of members, in PEM. If it is set, each caller of an `https://` peer URL must show a certificate. \
    Empty: any caller is let in, and the system's CAs verify the members that core calls."

    peer_client_cert_auth "METASTORE_PEER_CLIENT_CERT_AUTH" Core Bool = "false"
    "Whether core refuses to use TLS between members without METASTORE_PEER_TRUSTED_CA_FILE."

    peer_crl_file "METASTORE_PEER_CRL_FILE" Core Path = ""
    "Revoked certificates of members: one list in DER, or several in PEM. Their open connections end, too."

    peer_cert_allowed_cn "METASTORE_PEER_CERT_ALLOWED_CN" Core Text = ""
    "CommonNames, separated by commas. A member's certificate must have one. Empty: any."

    peer_cert_allowed_hostname "METASTORE_PEER_CERT_ALLOWED_HOSTNAME" Core Text = ""
    "Host names or IP addresses, separated by commas. A member's certificate must be valid for one. Empty: any."

    peer_skip_client_san_verification "METASTORE_PEER_SKIP_CLIENT_SAN_VERIFICATION" Core Bool = "false"
    "Whether a member may call from an address that its certificate does not name, as behind NAT or a proxy."

    peer_auto_tls "METASTORE_PEER_AUTO_TLS" Core Bool = "false"
    "Whether core makes a self-signed certificate for other members, and verifies none of theirs. That \
    encrypts, and keeps no stranger out."

    self_signed_cert_validity "METASTORE_SELF_SIGNED_CERT_VALIDITY" Core Count("years") = "1"
    "How long a certificate that core makes itself is valid. Core renews it 14 days before its end."

    cipher_suites "METASTORE_CIPHER_SUITES" Core Text = ""
    "The cipher suites of TLS 1.2 on both ports, by Go's names, separated by commas. Empty: ECDHE with \
    AES-GCM or ChaCha20, which are all that core has."

    tls_min_version "METASTORE_TLS_MIN_VERSION" Core Text = "TLS1.2"
    "The oldest version of TLS on both ports: `TLS1.2` or `TLS1.3`."

    tls_max_version "METASTORE_TLS_MAX_VERSION" Core Text = ""
    "The newest version of TLS on both ports: `TLS1.2` or `TLS1.3`. Empty: the newest that core has."

    stateful_set "METASTORE_STATEFUL_SET" Both Text = ""
    "The Kubernetes StatefulSet of this pod. Its pods are the members, in place of METASTORE_INITIAL_CLUSTER: \
    METASTORE_NAME is the pod's name, and the peer URL's host begins with it. Empty: not a pod of a StatefulSet."

    replicas "METASTORE_REPLICAS" Both Count("pods") = "1"
    "The pods that bootstrap the cluster, if the sidecar does not read the StatefulSet."

    manage_members "METASTORE_MANAGE_MEMBERS" Both Bool = "false"
    "Whether the sidecar watches the StatefulSet, so that pods join and leave the cluster when it is scaled."

    kubernetes_url "METASTORE_KUBERNETES_URL" Sidecar Urls = ""
    "The Kubernetes API server. Empty: the one that KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT name."

    service_account_dir "METASTORE_SERVICE_ACCOUNT_DIR" Sidecar Path = "/var/run/secrets/kubernetes.io/serviceaccount"
    "The directory with the files `token`, `ca.crt` and `namespace` of the pod's service account."

    leave_timeout "METASTORE_LEAVE_TIMEOUT" Both Duration = "40s"
    "How long a stopping pod whose clients are gone tries to learn whether it is scaled away, and to leave the cluster."

    auto_rejoin "METASTORE_AUTO_REJOIN" Core Bool = "true"
    "Whether a pod of a StatefulSet whose data is damaged sets it aside and joins again, if the other members have a leader."

    recover_from "METASTORE_RECOVER_FROM" Core Text = ""
    "After a lost majority: the name of the pod that becomes the only member, once. Read \
    docs/operations/scaling.md#when-most-volumes-are-lost first, and remove the variable afterwards."

    restore_from "METASTORE_RESTORE_FROM" Core Text = ""
    "What pod 0 of a StatefulSet restores if no pod has data: the URL or path of backups, or of a snapshot of etcd. \
    While it is set, no pod starts an empty cluster. Read docs/operations/chart-backup.md#restore first."

    restore_to "METASTORE_RESTORE_TO" Core Text = ""
    "The time (RFC 3339) or the revision that the pod restores from backups. Empty: the newest."

    restore_token "METASTORE_RESTORE_TOKEN" Core Text = ""
    "A name for that restore, which works once. It is recorded at METASTORE_BACKUP_URL, or else beside the source."

    restore_bump_revision "METASTORE_RESTORE_BUMP_REVISION" Core Count("revisions") = "1000000000"
    "What that restore adds to the revision; all history then counts as compacted. 0 keeps both, for a move."

    heartbeat_interval "METASTORE_HEARTBEAT_INTERVAL" Core Milliseconds = "100ms"
    "How often a leader sends heartbeats to the other members."

    election_timeout "METASTORE_ELECTION_TIMEOUT" Core Milliseconds = "1000ms"
    "How long members wait for a heartbeat before they elect a leader; at least five heartbeats, at \
    most 50s."

    snapshot_catchup_entries "METASTORE_SNAPSHOT_CATCHUP_ENTRIES" Core Count("entries") = "5000"
    "Raft log entries that are kept after they were applied. 0: 5000."

    corrupt_check_time "METASTORE_CORRUPT_CHECK_TIME" Core Duration = "24h"
    "How often each member verifies its files, and the leader compares the data of all members. 0: never."

    quota_backend_bytes "METASTORE_QUOTA_BACKEND_BYTES" Core Bytes = "0"
    "The size of the store at which core refuses writes. 0: 80 % of the data volume; negative: no \
    limit."

    block_cache_bytes "METASTORE_BLOCK_CACHE_BYTES" Core Bytes = ""
    "The size of RocksDB's block cache. Empty: it follows the data, from 32MiB up to a share of the \
    memory limit (64MiB of 512MiB, 960MiB of 4GiB)."

    ballast_bytes "METASTORE_BALLAST_BYTES" Core Bytes = "128MiB"
    "Disk space that core reserves and frees when the disk is full, so that deletes still work. \
    0: none."

    max_request_bytes "METASTORE_MAX_REQUEST_BYTES" Core Bytes = "1572864"
    "The size of the largest request that core accepts. Values above 1GiB mean 1GiB."

    max_txn_ops "METASTORE_MAX_TXN_OPS" Core Count("operations") = "128"
    "The most operations in one transaction. Values above 1000000 mean 1000000."

    max_concurrent_streams "METASTORE_MAX_CONCURRENT_STREAMS" Core Count("streams") = "4294967295"
    "The most requests and streams that one connection may have open. 0: no limit."

    enable_grpc_gateway "METASTORE_ENABLE_GRPC_GATEWAY" Core Bool = "true"
    "Whether core serves its API as JSON too, below `/v3/`."

    cors "METASTORE_CORS" Core Text = "*"
    "The origins of web pages that may call core, separated by commas, as in `https://ui.example`. `*`: all."

    host_whitelist "METASTORE_HOST_WHITELIST" Core Text = "*"
    "The names and addresses that HTTP requests without TLS may have in `Host`, separated by commas. `*`: all."

    serving_threads "METASTORE_SERVING_THREADS" Core Count("threads") = "0"
    "Threads that serve clients. 0: chosen from the number of processors."

    watch_progress_notify_interval "METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL" Core Duration = "10m"
    "How often core sends the newest revision to a watch without events, if the client asked for that. \
    0: 10m; otherwise at least 100ms."

    metrics "METASTORE_METRICS" Core Choice(MetricsDetail::NAMES) = "basic"
    "How much core measures: `extensive` adds latency histograms of requests."

    shutdown_grace "METASTORE_SHUTDOWN_GRACE" Core Duration = "10s"
    "How long requests may take to finish after SIGTERM."

    rate_limits "METASTORE_RATE_LIMITS" Core Rates = ""
    "How many calls, or bytes of requests and responses, core accepts per second: \
    `Put=5000/10000,client:write=500,client:read=64MiB`. The second number is the burst \
    (by default twice the rate). `client:` applies to each client separately. \
    docs/operations/limits.md has more."

    rate_limits_trial "METASTORE_RATE_LIMITS_TRIAL" Core Rates = ""
    "Limits that only count what they would delay and refuse."

    rate_limit_wait "METASTORE_RATE_LIMIT_WAIT" Core Duration = "1s"
    "How long a call over its limit waits for admission. A call that would wait longer is refused at \
    once; new watches wait as long as it takes."

    rate_limit_exempt "METASTORE_RATE_LIMIT_EXEMPT" Core Clients = ""
    "Clients that are exempt from all rate limits: `user:NAME` (by token or by CommonName), `cn:NAME` \
    (calls without a token under that certificate), and all calls from an address or a network."

    auth_token "METASTORE_AUTH_TOKEN" Core Text = "simple"
    "The kind of tokens that users get: `simple`, or `jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m`. \
    The methods are HS, RS, PS and ES with 256, 384 or 512, and EdDSA. With `pub-key` alone, core only verifies tokens."

    auth_token_ttl "METASTORE_AUTH_TOKEN_TTL" Core Seconds = "300"
    "How long a simple token stays valid after its last use. 0: 300 seconds."

    bcrypt_cost "METASTORE_BCRYPT_COST" Core Count("doublings") = "10"
    "The cost of hashing a new password, from 4 to 31. Each step doubles the time of a login. Other numbers mean 10."

    root_password "METASTORE_ROOT_PASSWORD" Core Secret = ""
    "The password of the user root, of at most 72 bytes. A cluster without that user gets it, and turns \
    auth on before it serves its first client. While root exists, the variable has no effect."

    root_password_file "METASTORE_ROOT_PASSWORD_FILE" Core Path = ""
    "A file with that password, in place of `METASTORE_ROOT_PASSWORD`."

    warning_unary_request_duration "METASTORE_WARNING_UNARY_REQUEST_DURATION" Core Duration = "300ms"
    "Core logs a call that takes longer, with the time that each stage took. 0: 300ms."

    warning_apply_duration "METASTORE_WARNING_APPLY_DURATION" Core Duration = "100ms"
    "Core counts and logs a group of writes that takes longer to apply."

    enable_distributed_tracing "METASTORE_ENABLE_DISTRIBUTED_TRACING" Core Bool = "false"
    "Whether core sends traces to an OpenTelemetry collector. `OTEL_RESOURCE_ATTRIBUTES`, \
    `OTEL_EXPORTER_OTLP_HEADERS` and `OTEL_EXPORTER_OTLP_CERTIFICATE` have their usual meaning."

    distributed_tracing_address "METASTORE_DISTRIBUTED_TRACING_ADDRESS" Core Endpoint = "localhost:4317"
    "The collector's port for OTLP over gRPC: `HOST:PORT`, or `https://HOST:PORT` for TLS."

    distributed_tracing_service_name "METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME" Core Text = "metastore"
    "The name under which traces show this store. All its members have the same."

    distributed_tracing_instance_id "METASTORE_DISTRIBUTED_TRACING_INSTANCE_ID" Core Text = ""
    "The name under which traces show this member. Empty: `METASTORE_NAME`."

    distributed_tracing_sampling_rate "METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE" Core Part = "0"
    "How many calls are traced of those whose client does not say whether it traces them: a number in a \
    million, as in etcd, or `1%`, or `0.01`."

    backup_url "METASTORE_BACKUP_URL" Both Text = ""
    "Where the sidecar stores backups: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or \
    `file:///DIR`. Credentials are in the variables `AWS_*`, `GOOGLE_*` or `AZURE_*`. Empty: no backups."

    backup_interval "METASTORE_BACKUP_INTERVAL" Sidecar Duration = "1h"
    "How often a backup is made; at least 1s."

    backup_log_interval "METASTORE_BACKUP_LOG_INTERVAL" Sidecar Duration = "10s"
    "How often new entries of the log are stored: the writes that the loss of a whole cluster costs. \
    0: no log is stored, and only backups can be restored."

    backup_keep_hourly "METASTORE_BACKUP_KEEP_HOURLY" Sidecar Count("hours") = "24"
    "For how many hours the last backup of the hour is kept. The newest backup is always kept."

    backup_keep_daily "METASTORE_BACKUP_KEEP_DAILY" Sidecar Count("days") = "7"
    "For how many days the last backup of the day is kept."

    backup_keep_weekly "METASTORE_BACKUP_KEEP_WEEKLY" Sidecar Count("weeks") = "4"
    "For how many weeks the last backup of the week is kept."

    backup_keep_log "METASTORE_BACKUP_KEEP_LOG" Sidecar Duration = "168h"
    "How far back each moment can be restored. The log is kept for this time, with the backup before it."

    backup_recipients "METASTORE_BACKUP_RECIPIENTS" Sidecar Text = ""
    "The public keys of `age` to which backups and the log are encrypted, separated by commas. Empty: no encryption."

    backup_identity_file "METASTORE_BACKUP_IDENTITY_FILE" Core Path = ""
    "A file with private keys of `age`. Only a restore, `export` and `verify` read it."

    sidecar_listen "METASTORE_SIDECAR_LISTEN" Sidecar Address = "[::]:2381"
    "Where the sidecar serves health checks, metrics and its page. `:2381` means every address, and \
    `localhost:2381` means 127.0.0.1."

    auto_compact "METASTORE_AUTO_COMPACT" Sidecar Bool = "true"
    "Whether the sidecar compacts history."

    keep_revisions "METASTORE_KEEP_REVISIONS" Sidecar Count("revisions") = "100000"
    "How many of the newest revisions stay readable after a compaction; at least 1."

    keep_duration "METASTORE_KEEP_DURATION" Sidecar Duration = "10m"
    "How much of the newest history stays readable after a compaction, even if it has more revisions \
    than that. 0: no time."

    auto_compaction_mode "METASTORE_AUTO_COMPACTION_MODE" Both Choice(CompactionMode::NAMES) = "periodic"
    "What `METASTORE_AUTO_COMPACTION_RETENTION` counts, as in etcd: time (`periodic`) or revisions."

    auto_compaction_retention "METASTORE_AUTO_COMPACTION_RETENTION" Both Text = ""
    "History that stays readable after a compaction, written as for etcd: hours or a duration, or a \
    number of revisions. It replaces the default of `METASTORE_KEEP_REVISIONS`; if both are set, the \
    one that keeps more counts. With it, a core without a sidecar compacts by itself, by all variables of \
    compaction. Empty or 0: not used."

    check_interval "METASTORE_CHECK_INTERVAL" Sidecar Duration = "1h"
    "How often the sidecar checks whether to compact, with up to a tenth added at random. The default \
    is shorter with `METASTORE_AUTO_COMPACTION_RETENTION`: that time, or 5m for revisions."

    observe_interval "METASTORE_OBSERVE_INTERVAL" Sidecar Duration = "1s"
    "How often the sidecar asks core for its state."

    observation_max_age "METASTORE_OBSERVATION_MAX_AGE" Sidecar Duration = "2500ms"
    "How old core's last response may be before readiness fails; at least twice the observe interval."

    liveness_window "METASTORE_LIVENESS_WINDOW" Sidecar Duration = "60s"
    "How long core may make no progress, other than waiting for the disk, before liveness fails."

    readiness_mode "METASTORE_READINESS_MODE" Sidecar Choice(ReadinessMode::NAMES) = "quorum"
    "Whether a member without a leader is ready: `quorum` says no, `local` says yes."

    probe_failures "METASTORE_PROBE_FAILURES" Sidecar Count("responses") = "3"
    "How many consecutive responses from core must report no leader, or a failed read, before a probe fails."

    probe_successes "METASTORE_PROBE_SUCCESSES" Sidecar Count("responses") = "2"
    "How many consecutive responses from core must be good again before the probe succeeds."

    disk_warn_free "METASTORE_DISK_WARN_FREE" Sidecar Share = "20%"
    "The sidecar warns when less than this part of the volume is free, in bytes or inodes."

    sidecar_shutdown_grace "METASTORE_SIDECAR_SHUTDOWN_GRACE" Sidecar Duration = "25s"
    "How long the sidecar keeps serving after SIGTERM while core runs; less than the grace period of \
    the pod. With METASTORE_MANAGE_MEMBERS, METASTORE_LEAVE_TIMEOUT is added. Outside Kubernetes the sidecar \
    exits at once unless this is set."
}

#[cfg(test)]
#[path = "variables_tests.rs"]
mod tests;
