//! Warns of settings that are valid, but probably unintended. Each rule is a function that is named
//! after the problem that it detects.

use std::time::Duration;

use metastore_messages::free_space::keep_free_bytes;

use super::rules::ELECTION_TIMEOUT_MAX;
use super::tls;
use crate::effective::ConfigStyle;
use crate::finding::Warning;
use crate::settings::{Settings, TXN_OPS_MAX};
use crate::settings::{auth, traces};
use crate::table::{DATA_DIR, Field, Fields};
use crate::value::parse::{self, shown};
use crate::value::urls;
use crate::value::{CompactionMode, ListenHost, ListenUrl};

/// A request limit above 10 MiB gets a warning, as in etcd.
const REQUEST_BYTES_MAX: usize = 10 << 20;
/// A smaller block cache gets a warning, because the cache must also hold RocksDB's indexes.
const BLOCK_CACHE_MIN: u64 = 8 << 20;
/// A shorter liveness window gets a warning, because disks often stall for several seconds.
const LIVENESS_WINDOW_MIN: Duration = Duration::from_secs(10);
/// Keeping fewer revisions gets a warning, because a busy store writes this many while a watcher
/// reconnects.
const REVISIONS_MIN: i64 = 1000;
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// A backup log with more segments gets a warning. This is a leap year at the default interval,
/// which the sidecar can list within 128 MiB of memory.
const SEGMENTS_MAX: u128 = 366 * DEFAULT_SEGMENTS_PER_DAY;
/// The default interval between two segments is 10 seconds.
const DEFAULT_SEGMENTS_PER_DAY: u128 = 8640;
/// The memory that is advised for a backup log without segments: see [`advised_memory_mib`].
const SIDECAR_BASE_MIB: u128 = 64;
const RESTORE_BASE_MIB: u128 = 256;

/// A check that gives at most one warning.
type Rule = fn(&Fields, &Settings) -> Option<Warning>;

const RULES: [Rule; 30] = [
    compaction_off_by_etcd_default,
    token_is_etcd_default,
    even_number_of_members,
    local_among_others,
    advertises_any_address,
    advertises_any_peer_address,
    advertises_only_localhost,
    public_without_tls,
    peers_without_tls,
    short_election_timeout,
    large_requests,
    large_transactions,
    short_progress_interval,
    small_cache,
    no_ballast,
    |fields, _| without_unit(&fields.quota_backend_bytes, 1 << 20, "8GiB"),
    |fields, _| without_unit(&fields.disk_capacity_bytes, 1 << 20, "8GiB"),
    |fields, _| without_unit(&fields.ballast_bytes, 4 << 10, "128MiB"),
    |fields, _| without_unit(&fields.max_request_bytes, 1 << 10, "2MiB"),
    quota_exceeds_disk,
    sidecar_stops_before_core,
    short_liveness_window,
    mode_without_retention,
    wrong_kind_of_retention,
    retention_of_zero,
    policy_without_compaction,
    check_interval_exceeds_retention,
    little_history,
    many_segments,
    |fields, settings| traces::wrong_port(fields, &settings.traces),
];

pub(crate) fn warnings(fields: &Fields, settings: &Settings) -> Vec<Warning> {
    let ruled = RULES.iter().filter_map(|rule| rule(fields, settings));
    ruled.chain(auth::bcrypt_cost_warning(fields)).chain(tls::warnings(fields, settings)).collect()
}

fn many_segments(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let backup = &settings.backup;
    let segments = backup.keep.log.as_millis().checked_div(backup.log_interval.as_millis())?;
    (backup.stores_log() && segments > SEGMENTS_MAX).then(|| {
        let reason = format!(
            "with a segment every {}, the stored log grows to {segments} segments, and listing \
             them may take more than the sidecar's usual 128MiB of memory",
            shown(backup.log_interval)
        );
        let remedy = format!(
            "keep the log for a shorter time, raise METASTORE_BACKUP_LOG_INTERVAL, or allow the \
             sidecar {}MiB and a restore {}MiB",
            advised_memory_mib(SIDECAR_BASE_MIB, segments),
            advised_memory_mib(RESTORE_BASE_MIB, segments)
        );
        fields.backup_keep_log.finding(reason, remedy)
    })
}

/// The advice grows linearly with the number of segments, and is twice the base at
/// [`SEGMENTS_MAX`].
fn advised_memory_mib(base_mib: u128, segments: u128) -> u128 {
    base_mib + (base_mib * segments).div_ceil(SEGMENTS_MAX)
}

/// Explains why etcd's defaults apply instead of metastore's own. They apply as soon as the program
/// is configured in one of etcd's ways.
fn why_etcd_defaults_apply(settings: &Settings) -> &'static str {
    match settings.config_style {
        // The callers never pass `ConfigStyle::Own`, with which etcd's defaults do not apply.
        ConfigStyle::Flags | ConfigStyle::Own => {
            "the program was started with a flag or under the name etcd"
        }
        ConfigStyle::Variables => "an ETCD_ variable is set",
        ConfigStyle::Yaml => "a YAML file is used",
    }
}

/// Warns if compaction is off only because etcd's default applies, which a single added flag can
/// cause. There is no warning if the operator has asked to keep all history.
fn compaction_off_by_etcd_default(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let field = &fields.auto_compact;
    (settings.is_etcd_default(field.variable.name) && !retains_all(fields)).then(|| {
        let reason = format!(
            "this is etcd's default, which applies because {}: without automatic compaction, \
             history grows until a client compacts it",
            why_etcd_defaults_apply(settings)
        );
        let remedy = "set METASTORE_AUTO_COMPACTION_RETENTION (0 keeps all history), or \
                      METASTORE_AUTO_COMPACT=true for a sidecar";
        field.finding(reason, remedy)
    })
}

/// Warns if the cluster token is etcd's default. Adding a single flag to one member would give it a
/// different token from the others. There is no warning for a single member whose data directory is
/// not set with metastore's own variable.
fn token_is_etcd_default(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let field = &fields.initial_cluster_token;
    // `written` is set only for one of etcd's spellings.
    let has_metastore_data_dir = settings
        .effective
        .iter()
        .any(|it| it.variable.name == DATA_DIR && it.source.is_given() && it.written.is_none());
    let has_other_members = settings.expects_peers() || settings.member.discovery.is_some();
    let matters = has_metastore_data_dir || has_other_members;
    (matters && settings.is_etcd_default(field.variable.name)).then(|| {
        let reason = format!(
            "this is etcd's default, which applies because {}: a member with only metastore's own \
             variables has the token {}, and does not bootstrap a cluster with this one",
            why_etcd_defaults_apply(settings),
            field.variable.default
        );
        field.finding(reason, "set the same token on every member")
    })
}

fn even_number_of_members(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let count = settings.member.cluster.len();
    count.is_multiple_of(2).then(|| {
        let survived = count / 2 - 1;
        let fewer = count - 1;
        let reason =
            format!("at most {survived} of {count} members may be down at once, as with {fewer}");
        fields.initial_cluster.finding(reason, "list one member more, or one less")
    })
}

/// Warns of an initial cluster that mixes `localhost` with other hosts. The members on those hosts
/// cannot reach the local URL.
fn local_among_others(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let listed = settings.member.cluster.iter().flat_map(|member| &member.peer_urls);
    let (local, others): (Vec<_>, Vec<_>) = listed.partition(|text| urls::is_local(text));
    if others.is_empty() {
        return None;
    }
    let local = local.first()?;
    let reason = format!("other hosts cannot connect to {local}: it means each host itself");
    Some(fields.initial_cluster.finding(reason, "write a name or an address of the member's host"))
}

fn advertises_any_address(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let given = &fields.advertise_client_urls;
    let field = if given.is_given() { given } else { &fields.listen_client_urls };
    let advertised = &settings.member.advertise_client_urls;
    let unreachable = advertised.iter().find_map(|url| urls::why_unreachable(url))?;
    let reason = format!(
        "{unreachable}. So core tells each client the address that it used; other clients may not reach that"
    );
    Some(field.finding(reason, "set METASTORE_ADVERTISE_CLIENT_URLS to a name of this host"))
}

/// Warns of an advertised peer URL that other hosts cannot reach. This is not an error, because a
/// wildcard address works between members on one host. `rules.rs` refuses port 0 if there are other
/// members.
fn advertises_any_peer_address(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let given = &fields.initial_advertise_peer_urls;
    let field = if given.is_given() { given } else { &fields.initial_cluster };
    let advertised = &settings.member.advertise_peer_urls;
    let unreachable = advertised.iter().find_map(|url| urls::why_unreachable(url))?;
    let remedy = "write a name of this host before you add a member on another host";
    Some(field.finding(unreachable, remedy))
}

fn advertises_only_localhost(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let field = &fields.advertise_client_urls;
    let serves_other_hosts = settings.listen.client_urls.iter().any(is_public);
    let advertised = &settings.member.advertise_client_urls;
    let is_unreachable =
        field.is_given() && serves_other_hosts && advertised.iter().all(|it| urls::is_local(it));
    is_unreachable.then(|| {
        let reason = "core serves other hosts, and tells their clients to connect to localhost";
        field.finding(reason, "write a name of this host")
    })
}

fn is_public(url: &ListenUrl) -> bool {
    matches!(url.host, ListenHost::Ip(ip) if !ip.is_loopback())
}

fn is_public_and_plain(url: &ListenUrl) -> bool {
    is_public(url) && !url.has_tls()
}

fn public_without_tls(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let for_grpc = settings.listen.client_urls.iter().any(is_public_and_plain);
    let field = if for_grpc { &fields.listen_client_urls } else { &fields.listen_client_http_urls };
    settings.listen.for_clients().iter().any(is_public_and_plain).then(|| {
        let reason =
            "core serves other hosts without TLS: the network can read and change requests";
        let remedy = "restrict access to the port (a NetworkPolicy or a firewall), or listen on \
                      localhost";
        field.finding(reason, remedy)
    })
}

fn peers_without_tls(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let is_open = settings.member.cluster.len() > 1
        && settings.listen.peer_urls.iter().any(is_public_and_plain);
    is_open.then(|| {
        let reason = "core serves other members without TLS: a host that reaches the port can read and change all \
                      data";
        let remedy = "let only the members reach the port (a NetworkPolicy or a firewall)";
        fields.listen_peer_urls.finding(reason, remedy)
    })
}

fn short_election_timeout(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let heartbeat = settings.raft.heartbeat_interval;
    (settings.raft.election_timeout < heartbeat * 10).then(|| {
        let reason = "shorter than ten times METASTORE_HEARTBEAT_INTERVAL: members may elect a new \
                      leader after a short pause";
        let remedy = match heartbeat * 10 {
            enough if enough <= ELECTION_TIMEOUT_MAX => format!("write {} or more", shown(enough)),
            _ => "shorten METASTORE_HEARTBEAT_INTERVAL".to_owned(),
        };
        fields.election_timeout.finding(reason, remedy)
    })
}

fn large_requests(fields: &Fields, settings: &Settings) -> Option<Warning> {
    (settings.limits.max_request_bytes > REQUEST_BYTES_MAX).then(|| {
        let reason = "more than 10MiB: all writes wait while core syncs one such request, and it is \
                      in memory several times";
        fields.max_request_bytes.finding(reason, "write at most 10MiB")
    })
}

/// Warns if the limit is at the maximum that core supports.
fn large_transactions(fields: &Fields, settings: &Settings) -> Option<Warning> {
    (settings.limits.max_txn_ops == TXN_OPS_MAX).then(|| {
        let reason = format!("core takes at most {TXN_OPS_MAX} operations in one transaction");
        fields.max_txn_ops.finding(reason, "write a smaller number, for example 10000")
    })
}

/// Warns if the given interval was below the minimum, and has been raised to it.
fn short_progress_interval(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let field = &fields.watch_progress_notify_interval;
    let interval = settings.watch.progress_notify_interval;
    let given = parse::duration(field.text()).ok()?;
    (!given.is_zero() && given < interval).then(|| {
        let reason = format!("too short: the interval is {}", shown(interval));
        field.finding(reason, format!("write at least {}", shown(interval)))
    })
}

fn small_cache(fields: &Fields, settings: &Settings) -> Option<Warning> {
    (settings.store.block_cache_bytes? < BLOCK_CACHE_MIN).then(|| {
        let reason = "too small for the indices of the store: most reads go to the disk";
        fields.block_cache_bytes.finding(reason, "write 8MiB or more")
    })
}

fn no_ballast(fields: &Fields, settings: &Settings) -> Option<Warning> {
    (settings.store.ballast_bytes == 0).then(|| {
        let reason = "on a disk that is full, core may not start again, and nothing can be deleted";
        fields.ballast_bytes.finding(reason, "write for example 128MiB")
    })
}

/// Warns of a size below `least`: its unit was probably forgotten.
fn without_unit(field: &Field, least: u64, example: &str) -> Option<Warning> {
    let bytes = parse::bytes(field.text()).ok().filter(|bytes| (1..least).contains(bytes))?;
    let reason = format!("only {bytes} bytes, less than {}", parse::shown_bytes(least));
    Some(field.finding(reason, format!("write a larger size with its unit, for example {example}")))
}

fn quota_exceeds_disk(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let capacity = settings.store.disk_capacity_bytes;
    let quota = settings.store.quota_backend_bytes;
    let usable =
        (capacity - keep_free_bytes(capacity)).saturating_sub(settings.store.ballast_bytes);
    let exceeds_disk = capacity > 0 && quota > 0 && quota.unsigned_abs() > usable;
    exceeds_disk.then(|| {
        let reason = "core refuses writes for lack of disk space before it reaches this quota";
        let remedy = match usable {
            0 => "raise METASTORE_DISK_CAPACITY_BYTES, or lower METASTORE_BALLAST_BYTES".to_owned(),
            _ => format!(
                "write at most {usable}: METASTORE_DISK_CAPACITY_BYTES without \
                 METASTORE_BALLAST_BYTES and the space that core keeps free"
            ),
        };
        fields.quota_backend_bytes.finding(reason, remedy)
    })
}

fn sidecar_stops_before_core(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let core = settings.listen.shutdown_grace;
    (settings.sidecar.shutdown_grace <= core).then(|| {
        let reason = "not longer than METASTORE_SHUTDOWN_GRACE: core's probes would fail while core \
                      still stops";
        let remedy = format!("write more than {}", shown(core));
        fields.sidecar_shutdown_grace.finding(reason, remedy)
    })
}

fn short_liveness_window(fields: &Fields, settings: &Settings) -> Option<Warning> {
    (settings.sidecar.health.liveness_window < LIVENESS_WINDOW_MIN).then(|| {
        let reason = "core would be restarted when its disk stalls for a moment";
        let remedy = format!("write {} or more", shown(LIVENESS_WINDOW_MIN));
        fields.liveness_window.finding(reason, remedy)
    })
}

fn mode_without_retention(fields: &Fields, _: &Settings) -> Option<Warning> {
    let retention = &fields.auto_compaction_retention;
    (fields.auto_compaction_mode.is_given() && !retention.is_given()).then(|| {
        let reason = "it has no effect without METASTORE_AUTO_COMPACTION_RETENTION";
        fields.auto_compaction_mode.finding(reason, "set that too, or remove it")
    })
}

/// Warns of a duration in the mode `revision`, and of more than a year in the mode `periodic`. etcd
/// accepts both, but in practice they keep all history.
fn wrong_kind_of_retention(fields: &Fields, _: &Settings) -> Option<Warning> {
    let field = &fields.auto_compaction_retention;
    let time = parse::retained_time(field.text()).unwrap_or_default();
    let is_duration = !time.is_zero() && field.text().parse::<u64>().is_err();
    let mode = CompactionMode::parse(fields.auto_compaction_mode.text()).ok()?;
    let (reason, remedy) = match mode {
        CompactionMode::Revision if is_duration => (
            "a time, while METASTORE_AUTO_COMPACTION_MODE is revision: it counts as one revision a \
             nanosecond",
            "write a number of revisions, for example 10000, or set the mode to periodic",
        ),
        CompactionMode::Periodic if time > YEAR => (
            "more than a year of history: a number without a unit counts hours",
            "write a shorter time; for revisions set METASTORE_AUTO_COMPACTION_MODE=revision",
        ),
        CompactionMode::Revision | CompactionMode::Periodic => return None,
    };
    field.is_given().then(|| field.finding(reason, remedy))
}

/// Whether METASTORE_AUTO_COMPACTION_RETENTION is set, to a value with which etcd never compacts.
fn retains_all(fields: &Fields) -> bool {
    parse::retained_time(fields.auto_compaction_retention.text()) == Ok(Duration::ZERO)
}

fn retention_of_zero(fields: &Fields, settings: &Settings) -> Option<Warning> {
    (retains_all(fields) && settings.sidecar.compaction.auto_compact).then(|| {
        let reason = "etcd keeps all history with this value, but the sidecar compacts by \
                      METASTORE_KEEP_REVISIONS and METASTORE_KEEP_DURATION";
        let remedy = "set METASTORE_AUTO_COMPACT=false to keep all history, or remove it";
        fields.auto_compaction_retention.finding(reason, remedy)
    })
}

fn policy_without_compaction(fields: &Fields, settings: &Settings) -> Option<Warning> {
    if settings.sidecar.compaction.auto_compact {
        return None;
    }
    let retention = &fields.auto_compaction_retention;
    let field = if retention.is_given() && !retains_all(fields) {
        retention
    } else {
        [&fields.keep_revisions, &fields.keep_duration].into_iter().find(|it| it.is_given())?
    };
    let reason = "nothing is compacted: METASTORE_AUTO_COMPACT is false";
    Some(field.finding(reason, "set METASTORE_AUTO_COMPACT=true, or remove it"))
}

fn check_interval_exceeds_retention(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let policy = &settings.sidecar.compaction;
    let is_by_time = fields.auto_compaction_retention.is_given()
        && !retains_all(fields)
        && CompactionMode::parse(fields.auto_compaction_mode.text())
            == Ok(CompactionMode::Periodic);
    let is_seldom = policy.auto_compact && policy.check_interval > policy.keep_duration;
    (is_by_time && is_seldom && fields.check_interval.is_given()).then(|| {
        let reason = "longer than METASTORE_AUTO_COMPACTION_RETENTION: more history stays than \
                      that allows";
        let remedy = format!("write at most {}", shown(policy.keep_duration));
        fields.check_interval.finding(reason, remedy)
    })
}

fn little_history(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let policy = &settings.sidecar.compaction;
    let is_little = policy.keep_duration.is_zero() && policy.keep_revisions < REVISIONS_MIN;
    (policy.auto_compact && is_little && fields.keep_duration.is_given()).then(|| {
        let reason = "a watcher that connects again may find its revision compacted";
        let remedy = "write for example 10m, or keep at least 1000 revisions";
        fields.keep_duration.finding(reason, remedy)
    })
}

#[cfg(test)]
#[path = "advice_tests.rs"]
mod tests;
