//! What an operator should know about core although no probe fails, including which quotas by
//! prefix are full or almost full. All functions here are pure.

use std::time::Duration;

use metastore_messages::admin::{
    ClusterMember, ObserveResponse, PrefixQuota, Standby, TlsExpiry, TlsPort,
};
use metastore_messages::words;

use super::response::{lag, memory};
use super::trend::LAG_MAX;

/// The beginning of a member's `waits_for` if it is unreachable.
pub const NO_CONNECTION: &str = "a connection";
/// Every write waits for a sync of the log. etcd alerts above the same duration.
const SYNC_SLOW: Duration = Duration::from_millis(500);
/// A warning if core's last test read is older than 10 s. Core makes one each second.
const READ_OLD: Duration = Duration::from_secs(10);
/// Members that run have contact every 2 s.
const SILENCE_LONG: Duration = Duration::from_secs(10);
/// Shorter operations are normal.
const OPERATION_LONG: Duration = Duration::from_secs(30);
/// Time to renew a certificate, also across holidays.
pub const EXPIRY_NEAR_SECONDS: i64 = 14 * 86_400;

/// One sentence for each finding in a response of core, and core's own warnings.
pub fn warnings(response: &ObserveResponse) -> Vec<String> {
    let mut found = response.warnings.clone();
    let lag = lag(response);
    if lag > LAG_MAX {
        found.push(format!("core has {lag} committed entries to apply"));
    }
    found.extend(response.consensus.iter().flat_map(|consensus| of_members(&consensus.members)));
    found.extend(of_limits(response));
    found.extend(of_quotas(&response.quotas));
    found.extend(response.standby.iter().flat_map(of_standby));
    found.extend(response.tls_ports.iter().flat_map(of_tls));
    let sync = response.disk.map(|disk| Duration::from_micros(disk.last_sync_us));
    if let Some(sync) = sync.filter(|sync| *sync > SYNC_SLOW) {
        found.push(format!("the newest sync of the raft log took {sync:.1?}"));
    }
    if let Some((used, true)) = memory(response) {
        found.push(format!(
            "core uses {used} of memory, and is killed at its limit: give it more, or let clients ask \
             for less at once"
        ));
    }
    if let Some(liveness) = &response.liveness {
        let read = Duration::from_millis(liveness.local_read_age_ms);
        if liveness.local_read_ok && read > READ_OLD {
            found.push(format!("core last read its own store {}s ago", read.as_secs()));
        }
    }
    for operation in &response.operations {
        let age = Duration::from_millis(operation.age_ms);
        if age >= OPERATION_LONG {
            let (name, seconds) = (&operation.name, age.as_secs());
            found.push(format!("the operation {name} of core has lasted for {seconds}s"));
        }
    }
    found
}

/// A lost connection fails several tasks for one reason.
fn of_standby(standby: &Standby) -> Vec<String> {
    let mut found: Vec<_> = standby.failures.iter().map(|it| it.reason.clone()).collect();
    found.dedup();
    found.extend(Some(standby.stopped.clone()).filter(|it| !it.is_empty()));
    found
}

fn of_tls(port: &TlsPort) -> impl Iterator<Item = String> {
    let TlsPort { name, reload_failure, expiries } = port;
    let failure = (!reload_failure.is_empty()).then(|| {
        format!(
            "the {name} port still uses its old TLS files, and not the new ones: {reload_failure}"
        )
    });
    let near = expiries.iter().filter(|it| it.left_seconds <= EXPIRY_NEAR_SECONDS);
    failure.into_iter().chain(near.map(of_expiry))
}

/// Counts in days, so that the sentence, which is also logged, seldom changes.
fn of_expiry(expiry: &TlsExpiry) -> String {
    let what = if expiry.file.contains("crl") { "a revocation list" } else { "a certificate" };
    let when = match u64::try_from(expiry.left_seconds) {
        Ok(left) => format!("expires within {}", words::counted(left / 86_400 + 1, "day", "days")),
        Err(_) => "has expired".to_owned(),
    };
    format!("{what} in METASTORE_{} {when}: renew it", expiry.file.to_ascii_uppercase())
}

/// Warns of the rate limits that have refused calls, for five minutes after the last refusal. Core
/// counts failed calls every 5 s, and the refusals of its busiest clients every second.
fn of_limits(response: &ObserveResponse) -> Option<String> {
    let mut failures = response.requests.iter().flat_map(|requests| &requests.failures);
    let is_recent = response.clients.iter().any(|client| client.calls_refused > 0)
        || failures.any(|failure| failure.code == "ResourceExhausted");
    let refusing = response.rate_rules.iter().filter(|rule| !rule.is_trial && rule.refused > 0);
    let rules: Vec<_> = refusing
        .map(|rule| format!("{} ({} so far)", rule.rule, words::count(rule.refused)))
        .collect();
    (is_recent && !rules.is_empty()).then(|| {
        format!(
            "rate limits refuse calls: {}; slow the busiest clients down, or raise the limit",
            rules.join(", ")
        )
    })
}

/// Warns of voting members that are silent, and of an even number of voting members.
fn of_members(members: &[ClusterMember]) -> Vec<String> {
    let voters: Vec<_> = members.iter().filter(|member| !member.is_learner).collect();
    let (count, mut found) = (voters.len(), Vec::new());
    let silent: Vec<_> = voters.into_iter().filter(|member| is_silent(member)).map(name).collect();
    if !silent.is_empty() {
        let outlook = match ((count - 1) / 2).checked_sub(silent.len()) {
            None => "this member is not in a majority".to_owned(),
            Some(0) => "the cluster stops if one more member fails".to_owned(),
            Some(spare) => format!("{spare} more may fail"),
        };
        let silent = silent.join(", ");
        found.push(format!(
            "no contact with {silent}: {outlook}; check their cores and the network"
        ));
    }
    if count > 0 && count.is_multiple_of(2) {
        let (survived, fewer) = (count / 2 - 1, count - 1);
        found.push(format!(
            "the cluster has {count} voting members, of which {survived} may be down at once, as \
             with {fewer}: add or remove one"
        ));
    }
    found
}

/// A member has no contact age with itself, and waits for no connection to itself.
fn is_silent(member: &ClusterMember) -> bool {
    let age = member.contact_age_ms.map(Duration::from_millis);
    age.map_or(member.waits_for.starts_with(NO_CONNECTION), |age| age > SILENCE_LONG)
}

/// Whether a member is silent or has no connection. Unlike the warning, this holds at once.
pub fn is_unreachable(member: &ClusterMember) -> bool {
    is_silent(member) || member.waits_for.starts_with(NO_CONNECTION)
}

/// A member that has never started has only an id.
pub fn name(member: &ClusterMember) -> String {
    if member.name.is_empty() { words::id(member.id) } else { member.name.clone() }
}

/// As the alert `MetastorePrefixQuotaAlmostFull`.
const WARN_PERMILLE: u64 = 800;
/// A quota counts as full for a minute after a refusal.
const REFUSAL_RECENT_MS: u64 = 60_000;
const NAMES_MAX: usize = 5;

/// The larger share of the two limits; `None` until the prefix is measured.
pub fn used_permille(quota: &PrefixQuota) -> Option<u64> {
    let share = |used: i64, limit: Option<i64>| match limit {
        None => 0,
        Some(0) => u64::from(used > 0) * 1000,
        Some(limit) => used.unsigned_abs().saturating_mul(1000) / limit.unsigned_abs(),
    };
    let of_bytes = share(quota.used_bytes?, quota.limit_bytes);
    Some(of_bytes.max(share(quota.used_keys?, quota.limit_keys)))
}

/// Whether it refuses writes. A large write is refused below the limit, too. A trial is never full.
pub fn is_full(quota: &PrefixQuota) -> bool {
    let has_refused = quota.refused_age_ms.is_some_and(|age_ms| age_ms < REFUSAL_RECENT_MS);
    !quota.is_trial && (has_refused || used_permille(quota) >= Some(1000))
}

pub fn is_almost_full(quota: &PrefixQuota) -> bool {
    !quota.is_trial && !is_full(quota) && used_permille(quota) >= Some(WARN_PERMILLE)
}

/// The first prefixes of the quotas that pass `test`, for a sentence. `None` if there are none.
pub fn prefix_names(quotas: &[PrefixQuota], test: fn(&PrefixQuota) -> bool) -> Option<String> {
    let mut names: Vec<_> =
        quotas.iter().filter(|quota| test(quota)).map(|quota| quota.prefix.clone()).collect();
    if names.len() > NAMES_MAX {
        let more = names.drain(NAMES_MAX..).count();
        names.push(format!("{more} more"));
    }
    (!names.is_empty()).then(|| names.join(", "))
}

/// The sentences are also logged, so they contain no number that changes with each write.
pub fn of_quotas(quotas: &[PrefixQuota]) -> impl Iterator<Item = String> {
    let remedy = "delete keys, or raise the limit in METASTORE_PREFIX_QUOTAS";
    let full = prefix_names(quotas, is_full)
        .map(|names| format!("quotas refuse writes to these prefixes: {names}; {remedy}"));
    let almost = prefix_names(quotas, is_almost_full).map(|names| {
        format!("prefixes use {} % of their quota or more: {names}; {remedy}", WARN_PERMILLE / 10)
    });
    full.into_iter().chain(almost)
}

#[cfg(test)]
mod tests {
    use metastore_messages::admin::{Client, Failure, LongOperation, Memory, RateRule, Requests};

    use super::*;
    use crate::admin::fake_core::serving;

    fn with_memory(mebibytes: u64) -> Memory {
        Memory { resident_bytes: mebibytes << 20, limit_bytes: 512 << 20 }
    }

    #[test]
    fn silent_members_are_named_with_what_is_left() {
        let member = |name: &str, contact_age_ms, waits_for: &str| ClusterMember {
            id: 7,
            name: name.to_owned(),
            contact_age_ms,
            waits_for: waits_for.to_owned(),
            ..ClusterMember::default()
        };
        let (own, well) = (member("a", None, ""), member("b", Some(10_000), ""));
        let (paused, absent) =
            (member("c", Some(10_001), ""), member("", None, "a connection: no"));
        let learner = ClusterMember { is_learner: true, ..paused.clone() };
        for (members, expected) in [
            (vec![&own, &well, &well, &learner], None),
            (vec![&own, &well, &paused], Some("c: the cluster stops if one more member fails")),
            (vec![&own, &paused, &absent], Some("c, 7: this member is not in a majority")),
            (vec![&own, &well, &well, &well, &absent], Some("7: 1 more may fail")),
        ] {
            let members: Vec<_> = members.into_iter().cloned().collect();
            let sentence = |it| format!("no contact with {it}; check their cores and the network");
            assert_eq!(of_members(&members), Vec::from_iter(expected.map(sentence)));
        }
    }

    #[test]
    fn a_limit_that_has_lately_refused_calls_is_a_warning() {
        let rule = |is_trial| RateRule {
            rule: "Put=5".to_owned(),
            is_trial,
            refused: 15_305,
            ..RateRule::default()
        };
        let old = ObserveResponse { rate_rules: vec![rule(false), rule(true)], ..serving() };
        assert_eq!(warnings(&old), [""; 0]);
        let clients = vec![Client { calls_refused: 1, ..Client::default() }];
        let failures = vec![Failure { code: "ResourceExhausted".to_owned(), calls: 1 }];
        let requests = Some(Requests { failures, ..Requests::default() });
        let expected = "rate limits refuse calls: Put=5 (15,305 so far); slow the busiest clients \
                        down, or raise the limit";
        assert_eq!(warnings(&ObserveResponse { clients, ..old.clone() }), [expected]);
        assert_eq!(warnings(&ObserveResponse { requests, ..old }), [expected]);
    }

    #[test]
    fn a_certificate_is_a_warning_from_14_days_before_its_end() {
        let with = |left_seconds, reload_failure: &str| {
            let file = "peer_cert_file".to_owned();
            let port = TlsPort {
                name: "peer".to_owned(),
                reload_failure: reload_failure.to_owned(),
                expiries: vec![TlsExpiry { file, unix_seconds: 0, left_seconds }],
            };
            warnings(&ObserveResponse { tls_ports: vec![port], ..serving() })
        };
        let sentence =
            |when| [format!("a certificate in METASTORE_PEER_CERT_FILE {when}: renew it")];
        assert_eq!(with(EXPIRY_NEAR_SECONDS + 1, ""), [""; 0]);
        assert_eq!(with(EXPIRY_NEAR_SECONDS - 1, ""), sentence("expires within 14 days"));
        assert_eq!(with(-1, ""), sentence("has expired"));
        assert!(with(i64::MAX, "it is empty")[0].ends_with("the new ones: it is empty"));
    }

    #[test]
    fn each_finding_is_a_sentence() {
        type Change = fn(&mut ObserveResponse);
        let rows: [(Change, &[&str]); 9] = [
            (|_| {}, &[]),
            (
                |response| response.consensus.as_mut().unwrap().commit_index = 5001,
                &["core has 5001 committed entries to apply"],
            ),
            (
                |response| {
                    let voter = ClusterMember::default();
                    let learner = ClusterMember { is_learner: true, ..voter.clone() };
                    let members = vec![voter.clone(), voter.clone(), voter.clone(), voter, learner];
                    response.consensus.as_mut().unwrap().members = members;
                },
                &[
                    "the cluster has 4 voting members, of which 1 may be down at once, as with 3: add or \
                   remove one",
                ],
            ),
            (
                |response| response.disk.as_mut().unwrap().last_sync_us = 612_000,
                &["the newest sync of the raft log took 612.0ms"],
            ),
            (
                |response| response.liveness.as_mut().unwrap().local_read_age_ms = 11_000,
                &["core last read its own store 11s ago"],
            ),
            (
                |response| {
                    let name = "reclaim".to_owned();
                    response.operations = vec![LongOperation { name, age_ms: 31_000 }];
                },
                &["the operation reclaim of core has lasted for 31s"],
            ),
            (|response| response.memory = Some(with_memory(460)), &[]),
            (
                |response| response.memory = Some(with_memory(461)),
                &[
                    "core uses 461 MiB of 512 MiB of memory, and is killed at its limit: give it more, or let \
                   clients ask for less at once",
                ],
            ),
            (
                |response| response.warnings = vec!["the disk is slow".to_owned()],
                &["the disk is slow"],
            ),
        ];
        for (change, expected) in rows {
            let mut response = serving();
            change(&mut response);
            assert_eq!(warnings(&response), expected);
        }
    }
}
