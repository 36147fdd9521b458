//! Applies the settings for per-prefix quotas, and reports the quotas as messages and metrics. A
//! *trial* quota refuses nothing; it only counts the writes that it would refuse.

use metastore_domain::quota::Limit;
use metastore_domain::usage::names::prefixes;
use metastore_messages::admin as pb;
use metastore_settings::{PrefixQuota, QuotaSettings};
use prometheus::core::Collector;
use prometheus::{IntCounterVec, Opts};

use super::metrics::{self, GaugeDefinition};
use crate::clock;
use crate::replica::{ListedQuota, MemberStatus, QuotaDefinition};

const LABELS: [&str; 2] = ["prefix", "trial"];
const GAUGES: [GaugeDefinition<pb::PrefixQuota>; 5] = [
    GaugeDefinition {
        name: "metastore_prefix_quota_used_bytes",
        help: "Bytes of the live keys with the prefix.",
        value: |quota| Some(quota.used_bytes? as f64),
    },
    GaugeDefinition {
        name: "metastore_prefix_quota_used_keys",
        help: "Live keys with the prefix.",
        value: |quota| Some(quota.used_keys? as f64),
    },
    GaugeDefinition {
        name: "metastore_prefix_quota_limit_bytes",
        help: "The prefix's quota in bytes.",
        value: |quota| Some(quota.limit_bytes? as f64),
    },
    GaugeDefinition {
        name: "metastore_prefix_quota_limit_keys",
        help: "The prefix's quota in keys.",
        value: |quota| Some(quota.limit_keys? as f64),
    },
    GaugeDefinition {
        name: "metastore_prefix_quota_measured",
        help: "1 after the scan of the prefix. Until then, its quota is not enforced.",
        value: |quota| Some(quota.used_keys.is_some().into()),
    },
];

/// Replaces the quotas with those in `settings`. The quota of a new prefix is not enforced until
/// the thread `usage` has measured the prefix.
pub(crate) fn apply(settings: &QuotaSettings, status: &MemberStatus) {
    let to_definition = |PrefixQuota { name, prefix, bytes, keys }| QuotaDefinition {
        prefix: prefix.into(),
        name,
        limit: Limit { keys, bytes },
    };
    let enforced = settings.enforced.iter().cloned().map(to_definition).collect();
    let trial = settings.trial.iter().cloned().map(to_definition).collect();
    status.quotas.replace(enforced, trial);
}

/// Describes the quotas for callers without a user. If a prefix has more than `depth` levels, its
/// position in `settings` replaces it, as in `prefix 2`. A written prefix contains no space, so the
/// two kinds of names cannot be confused.
pub(crate) fn report(
    status: &MemberStatus,
    settings: &QuotaSettings,
    depth: u32,
) -> Vec<pb::PrefixQuota> {
    let lists = status.quotas.lists();
    let quotas = lists.all().filter_map(|ListedQuota { quota, is_trial }| {
        let name = if is_within(depth, &quota.usage.prefix) {
            quota.name.clone()
        } else {
            let listed = if is_trial { &settings.trial } else { &settings.enforced };
            // During a reload, the settings may lack a new quota for a moment.
            let index = listed.iter().position(|it| it.prefix == quota.usage.prefix)?;
            format!("prefix {}", index + 1)
        };
        let used = quota.usage.used();
        Some(pb::PrefixQuota {
            prefix: name,
            is_trial,
            limit_bytes: quota.limit.bytes,
            limit_keys: quota.limit.keys,
            used_bytes: used.map(|it| it.bytes),
            used_keys: used.map(|it| it.keys),
            refused: quota.refusals.count(),
            refused_age_ms: quota.refusals.last_ms().map(|it| clock::monotonic_ms().abs_diff(it)),
        })
    });
    quotas.collect()
}

/// Whether `prefix` has at most `depth` levels. The text after its last separator counts as one.
fn is_within(depth: u32, prefix: &[u8]) -> bool {
    let inner_levels = prefixes(prefix, b"").filter(|level| level.len() < prefix.len());
    inner_levels.count() < depth as usize
}

/// The metrics in the Prometheus text format.
pub(crate) fn metrics_text(quotas: &[pb::PrefixQuota]) -> prometheus::Result<String> {
    let labels = |it: &pb::PrefixQuota| [it.prefix.clone(), it.is_trial.to_string()];
    let help = "Writes that the quota has refused, or would have refused in a trial.";
    let refused =
        IntCounterVec::new(Opts::new("metastore_prefix_quota_refused_total", help), &LABELS)?;
    for quota in quotas {
        refused.with_label_values(&labels(quota)).inc_by(quota.refused);
    }
    metrics::gauges_text(
        refused.collect(),
        &GAUGES,
        LABELS,
        quotas.iter().map(|it| (labels(it), it)),
    )
}
