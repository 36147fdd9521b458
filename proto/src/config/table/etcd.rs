//! Settings of etcd that metastore does not have, and what becomes of each. The settings that
//! metastore has are in `variables.rs`. Names are those of etcd 3.7.1 and of Bitnami's image,
//! without their prefix.

use Fate::{Ignored, Missing, Moved};

/// How metastore treats a setting of etcd that it does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It has no effect, for this reason. That is harmless, so it is a warning.
    Ignored(&'static str),
    /// A warning: the named metastore variable replaces the setting.
    Moved(&'static str, &'static str),
    /// Ignoring the setting would be unsafe: the reason, and what to do instead. An error, unless
    /// its value turns it off.
    Missing(&'static str, &'static str),
}

/// Each treatment, with the names of its settings, separated by spaces.
pub(crate) const SETTINGS: &[(Fate, &str)] = &[
    (
        Missing("there is no discovery service", "list the members in METASTORE_INITIAL_CLUSTER"),
        "DISCOVERY DISCOVERY_ENDPOINTS DISCOVERY_SRV DISCOVERY_TOKEN",
    ),
    (
        Moved("METASTORE_SIDECAR_LISTEN", "the sidecar serves metrics and health checks"),
        "LISTEN_METRICS_URLS",
    ),
    (
        Moved("METASTORE_LISTEN_CLIENT_URLS", "each of its URLs serves both gRPC and HTTP"),
        "LISTEN_CLIENT_HTTP_URLS",
    ),
    (
        Moved(
            "METASTORE_ENV_FILE",
            "etcd's YAML file is not read, only a file of NAME=VALUE lines",
        ),
        "CONFIG_FILE",
    ),
    (Moved("METASTORE_LOG_LEVEL", "debug is one of the levels of the log"), "DEBUG"),
    (
        Ignored("core sets the timeouts of connections between members itself"),
        "RAFT_READ_TIMEOUT RAFT_WRITE_TIMEOUT",
    ),
    (Ignored("a cluster has at most one learner"), "MAX_LEARNERS"),
    (
        Ignored(
            "core always uses pre-vote, so that a member that rejoins does not disrupt the leader",
        ),
        "PRE_VOTE",
    ),
    (Ignored("core always checks the quorum before the members change"), "STRICT_RECONFIG_CHECK"),
    (
        Ignored("the members compare checksums of their data after every 1,024 log entries"),
        "COMPACT_HASH_CHECK_TIME",
    ),
    (Ignored("downgrades are not supported yet"), "DOWNGRADE_CHECK_TIME"),
    (
        Ignored("core chooses the time of the first election itself"),
        "INITIAL_ELECTION_TICK_ADVANCE",
    ),
    (
        Ignored("there is no discovery service"),
        "DISCOVERY_CACERT DISCOVERY_CERT DISCOVERY_DIAL_TIMEOUT DISCOVERY_FALLBACK \
         DISCOVERY_INSECURE_SKIP_TLS_VERIFY DISCOVERY_INSECURE_TRANSPORT DISCOVERY_KEEPALIVE_TIME \
         DISCOVERY_KEEPALIVE_TIMEOUT DISCOVERY_KEY DISCOVERY_PASSWORD DISCOVERY_PROXY \
         DISCOVERY_REQUEST_TIMEOUT DISCOVERY_SRV_NAME DISCOVERY_USER",
    ),
    (
        Ignored("auth is off until a root password is set or a client enables it"),
        "ALLOW_NONE_AUTHENTICATION",
    ),
    (
        Ignored("core truncates its log by itself and takes no snapshots for that"),
        "MAX_SNAPSHOTS MAX_WALS SNAPSHOT_COUNT",
    ),
    (Ignored("the log is in the data directory"), "WAL_DIR"),
    (Ignored("metastore has no v2 store"), "V2_DEPRECATION"),
    (
        Ignored("the store is not bbolt"),
        "BACKEND_BATCH_INTERVAL BACKEND_BATCH_LIMIT BACKEND_BBOLT_FREELIST_TYPE \
         BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES COMPACTION_BATCH_LIMIT COMPACTION_SLEEP_INTERVAL \
         MEMORY_MLOCK",
    ),
    (Ignored("core syncs each write before it responds"), "UNSAFE_NO_FSYNC"),
    (
        Ignored(
            "core checks idle connections at fixed intervals, and clients may ping at any time",
        ),
        "GRPC_KEEPALIVE_INTERVAL GRPC_KEEPALIVE_MIN_TIME GRPC_KEEPALIVE_TIMEOUT",
    ),
    (
        Ignored("core chooses the options of its sockets itself"),
        "SOCKET_REUSE_ADDRESS SOCKET_REUSE_PORT",
    ),
    (Ignored("the JSON gateway is not supported yet"), "CORS ENABLE_GRPC_GATEWAY"),
    (Ignored("core serves requests for any host name"), "HOST_WHITELIST"),
    (Ignored("core has no profiler"), "ENABLE_PPROF"),
    (Ignored("metastore has no feature gates"), "FEATURE_GATES"),
    (
        Ignored("all messages go to standard error"),
        "DISABLE_LOG_SAMPLING ENABLE_LOG_ROTATION LOGGER LOG_OUTPUTS LOG_ROTATION_CONFIG_JSON",
    ),
];

/// What becomes of the setting with this name, without a prefix.
pub(crate) fn fate(name: &str) -> Option<Fate> {
    let has_it = |(_, names): &&(Fate, &str)| names.split(' ').any(|other| other == name);
    SETTINGS.iter().find(has_it).map(|(fate, _)| *fate)
}
