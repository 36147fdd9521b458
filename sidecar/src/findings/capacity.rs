//! Findings about what runs out: quotas, rate limits, connections, memory and disk space.
//! Damaged files are reported here too.

use metastore_messages::admin::{Memory, ObserveResponse, PrefixQuota};
use metastore_messages::words::{bytes, count};
use metastore_settings::compaction::of_sidecar;

use super::facts::Reporting;
use super::{Facts, Finding, Kind, Severity};
use crate::compaction::stand_in;
use crate::compaction::state::policy_in_words;
use crate::health::response::is_near_limit;

/// The store or a prefix is almost full when it uses this part of its quota. The alert
/// `MetastorePrefixQuotaAlmostFull` has the same threshold.
const WARN_PERMILLE: u64 = 800;
/// A quota counts as full for a minute after a refusal.
const REFUSAL_RECENT_MS: u64 = 60_000;
/// A finding names at most this many prefixes.
const NAMES_MAX: usize = 5;

const PREFIX_FULL_ADVICE: &str = "Delete keys with that prefix, or raise its limit in \
    METASTORE_PREFIX_QUOTAS. Keys outside that prefix are not affected.";
const THROTTLING_ADVICE: &str =
    "The table of the busiest clients shows which. Slow them down, or raise the limits.";
const CONNECTIONS_ADVICE: &str =
    "Connected clients are served. Look for a client that leaks connections.";
const MEMORY_ADVICE: &str = "Give core more memory, or let clients ask for less at once.";
const DAMAGE_ADVICE: &str =
    "Keys in the damaged block cannot be read at that member. Check its disk.";
const DISK_ADVICE: &str =
    "Expand the volume, delete keys or keep less history, before core refuses writes.";
const STANDBY_DISK_ADVICE: &str = "Expand the volume, before the standby pauses following.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let reporting = facts.reporting();
    let mut found: Vec<_> =
        reporting.iter().flat_map(|member| member_findings(facts, member)).collect();
    if let Some(warning) = facts.disk.warning() {
        found.push(low_disk(facts, &warning).about(facts.own_name()));
    }
    let Some(response) = facts.current() else { return found };
    if let Some(finding) = store_quota(facts, response, &reporting) {
        found.push(finding);
    }
    found.extend(prefix_quotas(&response.quotas));
    if let Some(finding) = refused_calls(response) {
        found.push(finding.about(facts.own_name()));
    }
    if let Some(finding) = low_memory(response.memory) {
        found.push(finding.about(facts.own_name()));
    }
    found
}

fn member_findings(facts: &Facts<'_>, member: &Reporting<'_>) -> impl Iterator<Item = Finding> {
    let report = member.report;
    let mut found = Vec::new();
    if !report.refuses_connections.is_empty() {
        let title = "Connections are refused";
        let why = &report.refuses_connections;
        found.push(Finding::new(Kind::ConnectionsRefused, title, why, CONNECTIONS_ADVICE));
    }
    if !report.damage.is_empty() {
        let finding =
            Finding::new(Kind::FilesDamaged, "Damaged files", &report.damage, DAMAGE_ADVICE);
        found.push(finding.at(Severity::Critical));
    }
    // For this sidecar's own member, `findings` reports memory and disk from local data, which is
    // available before core knows the members.
    if !facts.is_own(member.listed) {
        if let Some(finding) = low_memory(report.memory) {
            found.push(finding);
        }
        // The warning of a sidecar that no longer reports to its core may be outdated.
        if let Some(sidecar) = &report.sidecar
            && !stand_in::is_silent(sidecar)
            && !sidecar.low_disk.is_empty()
        {
            found.push(low_disk(facts, &sidecar.low_disk));
        }
    }
    found.into_iter().map(|finding| finding.about(&member.name))
}

fn low_memory(memory: Option<Memory>) -> Option<Finding> {
    let memory = memory
        .filter(|it| it.limit_bytes > 0 && is_near_limit(it.resident_bytes, it.limit_bytes))?;
    let evidence = format!(
        "core uses {} of {} of memory, and is killed or throttled at its limit",
        bytes(memory.resident_bytes),
        bytes(memory.limit_bytes)
    );
    Some(Finding::new(Kind::MemoryLow, "Low memory", evidence, MEMORY_ADVICE))
}

fn low_disk(facts: &Facts<'_>, warning: &str) -> Finding {
    let advice = if facts.is_standby() { STANDBY_DISK_ADVICE } else { DISK_ADVICE };
    Finding::new(Kind::DiskLow, "Low disk space", warning, advice)
}

/// A client has exceeded a rate limit, or its share of the queue, in the last minute.
fn refused_calls(response: &ObserveResponse) -> Option<Finding> {
    if response.clients.iter().all(|client| client.calls_refused == 0) {
        return None;
    }
    let refusing = response.rate_rules.iter().filter(|rule| !rule.is_trial && rule.refused > 0);
    let rules: Vec<_> =
        refusing.map(|rule| format!("{} ({} so far)", rule.rule, count(rule.refused))).collect();
    let evidence = if rules.is_empty() {
        "some clients get \"too many requests\"".to_owned()
    } else {
        format!("rate limits refuse calls: {}", rules.join(", "))
    };
    Some(Finding::new(Kind::CallsRefused, "Calls are refused", evidence, THROTTLING_ADVICE))
}

/// The quota of the store at one member.
struct MemberQuota<'a> {
    member_name: &'a str,
    /// `None` if the member has no quota.
    bytes: Option<u64>,
}

impl<'a> MemberQuota<'a> {
    fn new(member_name: &'a str, quota_bytes: i64) -> Self {
        Self { member_name, bytes: u64::try_from(quota_bytes).ok().filter(|bytes| *bytes > 0) }
    }
}

/// Warns if the store has almost reached its quota. The smallest quota of all members applies,
/// because that member raises the alarm NOSPACE for the whole cluster.
fn store_quota(
    facts: &Facts<'_>,
    response: &ObserveResponse,
    reporting: &[Reporting<'_>],
) -> Option<Finding> {
    let disk = response.disk?;
    let mut quotas = vec![MemberQuota::new(facts.own_name(), disk.quota_bytes)];
    for member in reporting {
        if let Some(settings) = member.report.settings {
            quotas.push(MemberQuota::new(&member.name, settings.quota_bytes));
        }
    }
    let (quota, name) = quotas.iter().filter_map(|it| Some((it.bytes?, it.member_name))).min()?;

    let used = disk.logical_bytes.unsigned_abs();
    let history = disk.history_bytes().unsigned_abs();
    let permille = used.saturating_mul(1000) / quota;
    if permille < WARN_PERMILLE {
        return None;
    }

    let evidence = format!(
        "the store uses {} % of its quota: {} of {}, of which {} are history",
        permille / 10,
        bytes(used),
        bytes(quota),
        bytes(history)
    );
    let remedy = quota_remedy(facts, used, history);
    let advice = format!(
        "At 100 % core refuses writes. {remedy}; a larger METASTORE_QUOTA_BACKEND_BYTES needs no \
         restart."
    );
    let finding = Finding::new(Kind::QuotaAlmostFull, "Store almost full", evidence, &advice);
    let is_same_everywhere = quotas.iter().all(|other| other.bytes == Some(quota));
    Some(if is_same_everywhere { finding } else { finding.about(name) })
}

/// How to free space in a store that uses `used` bytes. `history` is the part of them that is
/// history.
fn quota_remedy(facts: &Facts<'_>, used: u64, history: u64) -> String {
    if facts.is_standby() {
        "A standby needs the quota of its source".to_owned()
    } else if history > used / 2 {
        format!(
            "Most of it is history, and the retention is \"{}\". Compact now with etcdctl compact, \
             and lower METASTORE_KEEP_REVISIONS, METASTORE_KEEP_DURATION or METASTORE_CHECK_INTERVAL",
            policy_in_words(&of_sidecar(&facts.tunable.compaction, facts.current()))
        )
    } else {
        "Find the largest prefixes with metastore-sidecar usage, and delete keys".to_owned()
    }
}

fn prefix_quotas(quotas: &[PrefixQuota]) -> impl Iterator<Item = Finding> {
    let full = prefix_names(quotas, is_full).map(|names| {
        let evidence = format!("quotas refuse writes to these prefixes: {names}");
        Finding::new(Kind::PrefixQuotaFull, "Quota exceeded", evidence, PREFIX_FULL_ADVICE)
    });
    let almost_full = prefix_names(quotas, is_almost_full).map(|names| {
        let percent = WARN_PERMILLE / 10;
        let evidence = format!("prefixes use {percent} % of their quota or more: {names}");
        Finding::new(Kind::PrefixQuotaAlmostFull, "Quota almost full", evidence, PREFIX_FULL_ADVICE)
    });
    full.into_iter().chain(almost_full)
}

/// How much of its quota a prefix uses, in bytes or in keys, whichever is higher. `None` until the
/// prefix is measured.
pub fn used_permille(quota: &PrefixQuota) -> Option<u64> {
    let share = |used: i64, limit: Option<i64>| match limit {
        None => 0,
        Some(0) if used > 0 => 1000,
        Some(0) => 0,
        Some(limit) => used.unsigned_abs().saturating_mul(1000) / limit.unsigned_abs(),
    };
    let of_bytes = share(quota.used_bytes?, quota.limit_bytes);
    Some(of_bytes.max(share(quota.used_keys?, quota.limit_keys)))
}

/// Whether the quota refuses writes: its limit is reached, or it has recently refused a write, as
/// it does with a large one below the limit. A trial quota refuses nothing, so it is never full.
pub fn is_full(quota: &PrefixQuota) -> bool {
    let has_refused = quota.refused_age_ms.is_some_and(|age_ms| age_ms < REFUSAL_RECENT_MS);
    !quota.is_trial && (has_refused || used_permille(quota) >= Some(1000))
}

pub fn is_almost_full(quota: &PrefixQuota) -> bool {
    !quota.is_trial && !is_full(quota) && used_permille(quota) >= Some(WARN_PERMILLE)
}

/// The first prefixes of the quotas that pass `test`, for a sentence. `None` if there are none.
fn prefix_names(quotas: &[PrefixQuota], test: fn(&PrefixQuota) -> bool) -> Option<String> {
    let mut names: Vec<_> =
        quotas.iter().filter(|quota| test(quota)).map(|quota| quota.prefix.clone()).collect();
    if names.len() > NAMES_MAX {
        let more = names.drain(NAMES_MAX..).count();
        names.push(format!("{more} more"));
    }
    (!names.is_empty()).then(|| names.join(", "))
}
