//! Warns of settings that are valid, but probably unintended. Each rule is a function that is named
//! after the problem that it detects. `RULES` also lists the rules in `advice_cluster.rs` and
//! `advice_retention.rs`.

use std::time::Duration;

use metastore_messages::free_space::keep_free_bytes;

use super::advice_retention::{self, retains_all};
use super::{advice_cluster, tls};
use crate::effective::ConfigStyle;
use crate::finding::Warning;
use crate::settings::{Settings, TXN_OPS_MAX};
use crate::settings::{auth, traces};
use crate::table::{DATA_DIR, Field, Fields};
use crate::value::parse::{self, shown};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// A request limit above 10 MiB gets a warning, as in etcd.
const REQUEST_BYTES_MAX: usize = 10 << 20;
/// A smaller block cache gets a warning, because the cache must also hold RocksDB's indexes.
const BLOCK_CACHE_MIN: u64 = 8 << 20;
/// A shorter liveness window gets a warning, because disks often stall for several seconds.
const LIVENESS_WINDOW_MIN: Duration = Duration::from_secs(10);

/// A check that gives at most one warning.
type Rule = fn(&Fields, &Settings) -> Option<Warning>;

const RULES: [Rule; 30] = [
    compaction_off_by_etcd_default,
    token_is_etcd_default,
    advice_cluster::even_number_of_members,
    advice_cluster::local_among_others,
    advice_cluster::advertises_wildcard_to_clients,
    advice_cluster::advertises_wildcard_to_peers,
    advice_cluster::advertises_only_localhost,
    advice_cluster::public_without_tls,
    advice_cluster::peers_without_tls,
    advice_cluster::short_election_timeout,
    large_requests,
    large_transactions,
    short_progress_interval,
    small_cache,
    no_ballast,
    |fields, _| without_unit(&fields.quota_backend_bytes, MIB, "8GiB"),
    |fields, _| without_unit(&fields.disk_capacity_bytes, MIB, "8GiB"),
    |fields, _| without_unit(&fields.ballast_bytes, 4 * KIB, "128MiB"),
    |fields, _| without_unit(&fields.max_request_bytes, KIB, "2MiB"),
    quota_exceeds_disk,
    sidecar_stops_before_core,
    short_liveness_window,
    advice_retention::mode_without_retention,
    advice_retention::wrong_kind_of_retention,
    advice_retention::retention_of_zero,
    advice_retention::policy_without_compaction,
    advice_retention::check_interval_exceeds_retention,
    advice_retention::little_history,
    advice_retention::many_segments,
    |fields, settings| traces::wrong_port(fields, &settings.traces),
];

pub(crate) fn warnings(fields: &Fields, settings: &Settings) -> Vec<Warning> {
    let ruled = RULES.iter().filter_map(|rule| rule(fields, settings));
    ruled.chain(auth::bcrypt_cost_warning(fields)).chain(tls::warnings(fields, settings)).collect()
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

/// Warns if the cluster token is etcd's default, because adding a single flag to one member would
/// give it a different token from the others. The warning appears if there are other members, or if
/// the data directory is set as `METASTORE_DATA_DIR`.
fn token_is_etcd_default(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let field = &fields.initial_cluster_token;
    let has_metastore_data_dir = settings.effective.iter().any(|setting| {
        let has_etcd_spelling = setting.written.is_some();
        setting.variable.name == DATA_DIR && setting.source.is_given() && !has_etcd_spelling
    });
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

fn large_requests(fields: &Fields, settings: &Settings) -> Option<Warning> {
    (settings.limits.max_request_bytes > REQUEST_BYTES_MAX).then(|| {
        let reason = "more than 10MiB: all writes wait while core syncs one such request, and it is \
                      in memory several times";
        fields.max_request_bytes.finding(reason, "write at most 10MiB")
    })
}

/// Warns if the limit is at the maximum that core supports, to which a larger value is lowered.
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

#[cfg(test)]
#[path = "advice_tests.rs"]
mod tests;
