//! Lists the flags of etcd 3.4 to 3.7, and maps them to metastore's variables by name: `--data-dir`
//! sets `METASTORE_DATA_DIR`. `table/etcd.rs` says how the flags without such a variable are
//! treated. This file also lists the keys of etcd's YAML file that differ from their flags.

use super::variables::PREFIX;
use crate::variable::Variable;

/// The beginning of all of etcd's variables.
pub(crate) const ETCD_PREFIX: &str = "ETCD_";
/// Until etcd 3.6, many flags had this before their name.
const EXPERIMENTAL: &str = "experimental-";

/// The flags that take a value.
const WITH_VALUE: &str = "\
    advertise-client-urls auth-token auth-token-ttl auto-compaction-mode auto-compaction-retention \
    backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bcrypt-cost \
    bootstrap-defrag-threshold-megabytes cert-file cipher-suites client-cert-allowed-hostname \
    client-cert-file client-crl-file client-key-file compact-hash-check-time \
    compaction-batch-limit compaction-sleep-interval config-file corrupt-check-time cors data-dir \
    discovery discovery-cacert discovery-cert discovery-dial-timeout discovery-endpoints \
    discovery-fallback discovery-keepalive-time discovery-keepalive-timeout discovery-key \
    discovery-password discovery-proxy discovery-request-timeout discovery-srv discovery-srv-name \
    discovery-token discovery-user distributed-tracing-address distributed-tracing-instance-id \
    distributed-tracing-sampling-rate distributed-tracing-service-name downgrade-check-time \
    election-timeout enable-v2v3 feature-gates grpc-keepalive-interval grpc-keepalive-min-time \
    grpc-keepalive-timeout heartbeat-interval host-whitelist initial-advertise-peer-urls \
    initial-cluster initial-cluster-state initial-cluster-token key-file listen-client-http-urls \
    listen-client-urls listen-metrics-urls listen-peer-urls log-format log-level log-output \
    log-outputs log-package-levels log-rotation-config-json logger max-concurrent-streams \
    max-learners max-request-bytes max-snapshots max-txn-ops max-wals metrics name \
    peer-cert-allowed-cn peer-cert-allowed-hostname peer-cert-file peer-client-cert-file \
    peer-client-key-file peer-crl-file peer-key-file peer-trusted-ca-file proxy proxy-dial-timeout \
    proxy-failure-wait proxy-read-timeout proxy-refresh-interval proxy-write-timeout \
    quota-backend-bytes raft-read-timeout raft-write-timeout self-signed-cert-validity \
    snapshot-catchup-entries snapshot-count tls-max-version tls-min-version trusted-ca-file \
    v2-deprecation wait-cluster-ready-timeout wal-dir warning-apply-duration \
    warning-unary-request-duration watch-progress-notify-interval";

/// The flags that mean `true` if they stand alone, and take a value only behind `=`.
const SWITCHES: &str = "\
    auto-tls client-cert-auth cluster-active-size cluster-remove-delay cluster-sync-interval \
    compact-hash-check-enabled config debug discovery-insecure-skip-tls-verify \
    discovery-insecure-transport enable-distributed-tracing enable-grpc-gateway \
    enable-lease-checkpoint enable-lease-checkpoint-persist enable-log-rotation enable-pprof \
    enable-v2 force force-new-cluster initial-corrupt-check initial-election-tick-advance \
    max-result-buffer max-retry-attempts memory-mlock peer-auto-tls peer-client-cert-auth \
    peer-election-timeout peer-heartbeat-interval peer-skip-client-san-verification pre-vote \
    retry-interval snapshot socket-reuse-address socket-reuse-port stop-grpc-service-on-defrag \
    strict-reconfig-check txn-mode-write-with-shared-buffer unsafe-no-fsync v vv";

/// Settings of Bitnami's etcd image that metastore reads as `ETCD_` variables. They are not
/// accepted as flags, because every user of a machine can read a command line.
const BITNAMI_SETTINGS: [&str; 2] = ["root-password", "root-password-file"];

/// A setting of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flag {
    /// Without dashes in front, and without `experimental-`.
    pub(crate) name: &'static str,
    pub(crate) is_switch: bool,
}

impl Flag {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let flags = |names: &'static str, is_switch| {
            names.split(' ').map(move |name| Self { name, is_switch })
        };
        flags(WITH_VALUE, false).chain(flags(SWITCHES, true))
    }

    /// The flag of this name. The prefix `experimental-` is ignored.
    pub(crate) fn find(name: &str) -> Option<Self> {
        let name = name.strip_prefix(EXPERIMENTAL).unwrap_or(name);
        Self::all().find(|flag| flag.name == name)
    }

    /// The setting of a variable that begins with `ETCD_`.
    pub(crate) fn of_etcd_variable(name: &str) -> Option<Self> {
        let name = name.strip_prefix(ETCD_PREFIX).filter(|it| !it.contains(char::is_lowercase))?;
        let name = name.to_ascii_lowercase().replace('_', "-");
        let of_bitnami = BITNAMI_SETTINGS.into_iter().find(|it| *it == name);
        Self::find(&name).or(of_bitnami.map(|name| Self { name, is_switch: false }))
    }

    /// The flag that sets a variable of the table.
    pub(crate) fn of_variable(variable: &Variable) -> Option<Self> {
        Self::find(&variable.name.strip_prefix(PREFIX)?.to_ascii_lowercase().replace('_', "-"))
    }

    /// The flag that differs least from a misspelt name, by at most a third of its letters.
    pub(crate) fn nearest(name: &str) -> Option<Self> {
        let typed = name.to_ascii_lowercase().replace('_', "-");
        let typed = typed.strip_prefix(EXPERIMENTAL).unwrap_or(&typed);
        let distance_max = (typed.len() / 3).max(1);
        // The flags `v` and `vv` are too short to be suggested.
        let similar = Self::all()
            .filter(|it| it.name.len() > 2 && it.name.len().abs_diff(typed.len()) <= distance_max);
        let distances = similar.map(|it| (strsim::osa_distance(typed, it.name), it));
        let close = distances.filter(|(distance, _)| *distance <= distance_max);
        close.min_by_key(|(distance, _)| *distance).map(|(_, flag)| flag)
    }

    /// Returns the flag as a variable name: `data-dir` with the prefix `ETCD_` is `ETCD_DATA_DIR`.
    pub(crate) fn with_prefix(self, prefix: &str) -> String {
        format!("{prefix}{}", self.name.to_ascii_uppercase().replace('-', "_"))
    }

    /// `None` if metastore does not have the setting.
    pub(crate) fn variable(self) -> Option<&'static Variable> {
        Variable::find(&self.with_prefix(PREFIX))
    }

    pub(crate) fn is_bitnami_root_password(self) -> bool {
        BITNAMI_SETTINGS.contains(&self.name)
    }
}

pub(crate) const CLIENT_BLOCK: &str = "client-transport-security";
pub(crate) const PEER_BLOCK: &str = "peer-transport-security";
/// The keys of the two TLS blocks, as (YAML key, flag in the client block, flag in the peer block).
/// An empty flag means that the block does not support the key.
pub(crate) const IN_BLOCKS: [(&str, &str, &str); 10] = [
    ("cert-file", "cert-file", "peer-cert-file"),
    ("key-file", "key-file", "peer-key-file"),
    ("client-cert-file", "client-cert-file", "peer-client-cert-file"),
    ("client-key-file", "client-key-file", "peer-client-key-file"),
    ("client-cert-auth", "client-cert-auth", "peer-client-cert-auth"),
    ("trusted-ca-file", "trusted-ca-file", "peer-trusted-ca-file"),
    ("auto-tls", "auto-tls", "peer-auto-tls"),
    ("allowed-cn", "", "peer-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname", "peer-cert-allowed-hostname"),
    ("skip-client-san-verification", "", "peer-skip-client-san-verification"),
];

/// Returns the YAML key of a flag, such as `data-dir` or `peer-transport-security.cert-file`.
pub(crate) fn key_of(flag: Flag) -> String {
    let in_block = IN_BLOCKS.iter().find_map(|(key, client, peer)| match flag.name {
        name if name == *client => Some(format!("{CLIENT_BLOCK}.{key}")),
        name if name == *peer => Some(format!("{PEER_BLOCK}.{key}")),
        _ => None,
    });
    in_block.unwrap_or_else(|| flag.name.to_owned())
}
