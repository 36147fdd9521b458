//! Settings of etcd that metastore does not have, and what becomes of each. The settings that
//! metastore has are in `variables.rs`. Names are those of etcd 3.4 to 3.7 and of Bitnami's image,
//! without their prefix.

use Fate::{Discovery, Ignored, Moved, Refused};

/// How metastore treats a setting of etcd that it does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It has no effect, for this reason. That is harmless, so it is a warning.
    Ignored(&'static str),
    /// The setting causes a warning. The fields are the metastore variable that replaces it, and
    /// the reason.
    Moved(&'static str, &'static str),
    /// Ignoring the setting would be unsafe, so it is an error unless it is set to `false`. The
    /// fields are the reason and the remedy.
    Refused(&'static str, &'static str),
    /// It asks a discovery service for the first members. An error only for a member that has
    /// neither data nor a list of members.
    Discovery,
}

/// The reason and the remedy of [`Fate::Discovery`].
pub(crate) const NO_DISCOVERY: (&str, &str) = (
    "there is no discovery service",
    "list the members in METASTORE_INITIAL_CLUSTER, and remove it",
);

/// Each treatment, with the names of its settings, separated by spaces.
pub(crate) const SETTINGS: &[(Fate, &str)] = &[
    (Discovery, "DISCOVERY DISCOVERY_ENDPOINTS DISCOVERY_TOKEN"),
    (Refused("there is no proxy mode", "give clients the URLs of the members"), "PROXY"),
    (
        Refused(
            "core would start without the snapshot's data",
            "run metastore-core restore first, and remove it",
        ),
        "START_FROM_SNAPSHOT",
    ),
    (Moved("METASTORE_CONFIG_FILE", "only Bitnami's scripts read it"), "CONF_FILE"),
    (
        Ignored("only the scripts of Bitnami's image read it"),
        "BASE_DIR BIN_DIR CLUSTER_DOMAIN CONF_DIR DAEMON_GROUP DAEMON_USER DEFAULT_CONF_DIR \
         DISABLE_PRESTOP DISABLE_STORE_MEMBER_ID DISASTER_RECOVERY EXTRA_AUTH_FLAGS \
         INIT_SNAPSHOTS_DIR INIT_SNAPSHOT_FILENAME NEW_MEMBERS_ENV_FILE ON_K8S SNAPSHOTS_DIR \
         SNAPSHOT_HISTORY_LIMIT TMP_DIR VOLUME_DIR",
    ),
    (
        Ignored("there is no proxy mode"),
        "PROXY_DIAL_TIMEOUT PROXY_FAILURE_WAIT PROXY_READ_TIMEOUT PROXY_REFRESH_INTERVAL \
         PROXY_WRITE_TIMEOUT",
    ),
    (
        Ignored("etcd ignores it, too"),
        "CLUSTER_ACTIVE_SIZE CLUSTER_REMOVE_DELAY CLUSTER_SYNC_INTERVAL CONFIG FORCE \
         MAX_RESULT_BUFFER MAX_RETRY_ATTEMPTS PEER_ELECTION_TIMEOUT PEER_HEARTBEAT_INTERVAL \
         RETRY_INTERVAL SNAPSHOT V VERSION VV",
    ),
    (Ignored("core runs on each architecture for which it is built"), "UNSUPPORTED_ARCH"),
    (Ignored("core serves /health from its start"), "WAIT_CLUSTER_READY_TIMEOUT"),
    (Moved("METASTORE_LOG_OUTPUTS", "etcd 3.4 renamed it"), "LOG_OUTPUT"),
    (Moved("METASTORE_LOG_LEVEL", "the log has one level"), "LOG_PACKAGE_LEVELS"),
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
        "COMPACT_HASH_CHECK_ENABLED COMPACT_HASH_CHECK_TIME INITIAL_CORRUPT_CHECK",
    ),
    (Ignored("there is no version of etcd to downgrade to"), "DOWNGRADE_CHECK_TIME"),
    (
        Ignored("core chooses the time of the first election itself"),
        "INITIAL_ELECTION_TICK_ADVANCE",
    ),
    (
        Ignored("there is no discovery service"),
        "DISCOVERY_CACERT DISCOVERY_CERT DISCOVERY_DIAL_TIMEOUT DISCOVERY_FALLBACK \
         DISCOVERY_INSECURE_SKIP_TLS_VERIFY DISCOVERY_INSECURE_TRANSPORT DISCOVERY_KEEPALIVE_TIME \
         DISCOVERY_KEEPALIVE_TIMEOUT DISCOVERY_KEY DISCOVERY_PASSWORD DISCOVERY_PROXY \
         DISCOVERY_REQUEST_TIMEOUT DISCOVERY_USER",
    ),
    (
        Moved("METASTORE_ALLOW_UNAUTHENTICATED", "Bitnami's name for it has no prefix"),
        "ALLOW_NONE_AUTHENTICATION",
    ),
    (
        Ignored("core truncates its log by itself and takes no snapshots for that"),
        "MAX_SNAPSHOTS MAX_WALS SNAPSHOT_COUNT",
    ),
    (Ignored("the log is in the data directory"), "WAL_DIR"),
    (Ignored("metastore has no v2 store"), "ENABLE_V2 ENABLE_V2V3 V2_DEPRECATION"),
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
    (Ignored("core has no profiler"), "ENABLE_PPROF"),
    (
        Ignored("metastore has no feature gates"),
        "ENABLE_LEASE_CHECKPOINT ENABLE_LEASE_CHECKPOINT_PERSIST FEATURE_GATES \
         STOP_GRPC_SERVICE_ON_DEFRAG TXN_MODE_WRITE_WITH_SHARED_BUFFER",
    ),
    (Ignored("core has one logger, which does not sample"), "DISABLE_LOG_SAMPLING LOGGER"),
];

/// What becomes of the setting with this name, without a prefix.
pub(crate) fn fate(name: &str) -> Option<Fate> {
    let lists_name = |(_, names): &&(Fate, &str)| names.split(' ').any(|other| other == name);
    SETTINGS.iter().find(lists_name).map(|(fate, _)| *fate)
}
