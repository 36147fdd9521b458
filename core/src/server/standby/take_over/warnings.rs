//! Finds the warnings for a take-over, in which a standby (a live copy of another cluster) replaces
//! its source. They concern things that do not prevent the take-over, but would surprise clients or
//! the operator afterwards: differing settings, lower limits, and *direct writes*. A direct write
//! reaches the source without being forwarded by the standby, so its client has not been moved yet.
//!
//! The members' reports also name the settings that do prevent the take-over.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_domain::Fault;
use metastore_domain::standby::forwarded::Record;
use metastore_messages::admin::TakeOverPlan;
use metastore_messages::peer::{InspectRequest, Inspection};
use metastore_messages::words;
use metastore_settings::escape_unprintable;
use tokio::time::{sleep, timeout};

use super::checks::sanitized;
use super::members::Survey;
use crate::api::Context;
use crate::api::forward::key_hash;
use crate::api::peer::inspection::{self, TRY_TIMEOUT};
use crate::api::transport::{RESPONSE_TIMEOUT, call_with_timeout};
use crate::api::worker::context::MESSAGE_OVERHEAD;
use crate::replica::Reader;
use crate::server::standby::session::Session;
use crate::source::SourceClient;

/// A member learns which revision a forwarded write has caused only from the source's response. The
/// inspection waits this long, so that the responses for the source's last revisions can arrive.
const IN_FLIGHT_WAIT: Duration = Duration::from_secs(1);
/// How long this member may take to copy those revisions.
const COPY_TIMEOUT: Duration = Duration::from_secs(5);

/// A member's name, and its report or why there is none.
type Inspected = (String, Result<Inspection, &'static str>);

/// The result of the search for direct writes.
enum DirectWrites {
    /// There was no direct write in the last `seconds`.
    Quiet { seconds: u64 },
    /// There were direct writes, or the standby lags too far to tell.
    Warning(String),
}

/// Inspects the standby's members and the source, and adds the warnings to `plan.other_warnings`,
/// and the members' obstacles to `plan.obstacles`.
pub(super) async fn add(survey: &Survey<'_>, plan: &mut TakeOverPlan) {
    let Survey { session, source, .. } = survey;
    let is_source_etcd = !plan.is_metastore;
    // If the source is etcd, each member must be able to reach all of its voters. Otherwise the
    // list stays empty, which means that reaching any member of the source suffices.
    let mut source_voters = Vec::new();
    if is_source_etcd {
        let voters = source.members.iter().filter(|member| !member.is_learner);
        source_voters.extend(voters.map(|voter| voter.id));
    }
    let request = InspectRequest { source_voters };
    sleep(IN_FLIGHT_WAIT).await;
    let inspected = inspect_members(session.context, &request).await;
    let reports: Vec<_> = inspected.iter().filter_map(|(_, report)| report.as_ref().ok()).collect();

    for (name, report) in &inspected {
        let obstacles = report.iter().flat_map(|report| sanitized(&report.obstacles));
        plan.obstacles.extend(obstacles.map(|it| format!("the standby's member {name}: {it}")));
    }

    let warnings = &mut plan.other_warnings;
    // Direct writes matter only if the take-over would cut their clients off. A metastore source
    // forwards their requests to this cluster afterwards, unless `plan.warnings` lists a reason why
    // it would not.
    let strands_clients = is_source_etcd || !plan.warnings.is_empty();
    // Without a member's report, the writes that it has forwarded would look like direct ones.
    let have_all_reported = reports.len() == inspected.len();
    if strands_clients && have_all_reported {
        match find_direct_writes(session, &reports, source.revision).await {
            Some(DirectWrites::Quiet { seconds }) => plan.quiet_seconds = Some(seconds),
            Some(DirectWrites::Warning(warning)) => warnings.push(warning),
            None => {}
        }
    }
    warnings.extend(member_warnings(&inspected));
    warnings.extend(limit_warnings(&session.source, &reports).await);
    if is_source_etcd {
        warnings.extend(etcd_warnings(&session.source).await);
    }
}

/// Asks all members of the standby, including this one, for their reports.
async fn inspect_members(context: &Context, request: &InspectRequest) -> Vec<Inspected> {
    const SILENT: &str = "it does not respond, so neither its settings nor the writes that reach \
                          the source directly were checked";
    let inspect = async |id| {
        if id == context.identity.member_id {
            return Ok(inspection::of_member(context, request).await);
        }
        let mut peer = context.peers.client(id).ok_or(SILENT)?;
        let called =
            call_with_timeout(TRY_TIMEOUT + RESPONSE_TIMEOUT, peer.inspect(request.clone()));
        called.await.map_err(|_failed| SILENT)
    };
    let members = context.replica.status.members();
    join_all(
        members
            .iter()
            .map(async |member| (escape_unprintable(&member.name), inspect(member.id).await)),
    )
    .await
}

/// Builds the warnings about the standby's members. Members with the same finding share one
/// sentence.
fn member_warnings(inspected: &[Inspected]) -> Vec<String> {
    const FORWARD: &str = "METASTORE_FOLLOW_FORWARD is not set, although other members have it, so \
                           it refuses writes";
    let any_member_forwards =
        inspected.iter().any(|(_, report)| report.as_ref().is_ok_and(|report| report.forwards));
    let mut findings: Vec<(String, Vec<&str>)> = Vec::new();
    for (name, report) in inspected {
        let mut of_member = match report {
            Ok(report) => sanitized(&report.warnings),
            Err(why) => vec![(*why).to_owned()],
        };
        if any_member_forwards && report.as_ref().is_ok_and(|report| !report.forwards) {
            of_member.push(FORWARD.to_owned());
        }
        for finding in of_member {
            match findings.iter_mut().find(|(known, _)| *known == finding) {
                Some((_, names)) => names.push(name),
                None => findings.push((finding, vec![name])),
            }
        }
    }
    let sentence = |(finding, names): (String, Vec<&str>)| {
        let members = if names.len() == 1 { "member" } else { "members" };
        format!("the standby's {members} {}: {finding}", names.join(", "))
    };
    findings.into_iter().map(sentence).collect()
}

/// Looks for recent revisions up to `last` that no member has forwarded. Returns `None` if there
/// are no reports, or if the store cannot be read.
async fn find_direct_writes(
    session: &Session<'_>,
    reports: &[&Inspection],
    last: i64,
) -> Option<DirectWrites> {
    let record_of = |report: &&Inspection| Record {
        after: report.forwarded_after,
        age_ms: report.forwarded_age_ms,
        // A bitmap of the forwarded revisions, in words of 64 bits.
        words: report.forwarded.iter().map(|(word, bits)| (*word, *bits)).collect(),
        unanswered: report.unanswered_keys.iter().copied().collect(),
    };
    // The revisions that any member has forwarded.
    let record = reports.iter().map(record_of).reduce(Record::merge)?;
    // The keys of the revisions are read from this member's store, so it must have copied them.
    if timeout(COPY_TIMEOUT, session.reach(last)).await.is_err() {
        let lags = "the standby lags behind the source, so the writes that reach the source \
                    directly were not checked; run the command again later";
        return Some(DirectWrites::Warning(lags.to_owned()));
    }
    let reader = session.context.replica.reader.clone();
    let reading = tokio::task::spawn_blocking(move || read_direct_writes(&reader, &record, last));
    // A read error need not be reported here, because it stops the member.
    reading.await.ok()?.ok()
}

/// Counts the revisions that were not forwarded, and builds the warning. A write is not counted if
/// a forwarded request for its key got no response, because that request may have caused it. This
/// function blocks.
fn read_direct_writes(reader: &Reader, record: &Record, last: i64) -> Result<DirectWrites, Fault> {
    let mut count = 0;
    let mut newest = None;
    for revision in record.not_forwarded(last) {
        let key = reader.key_written_at(revision)?;
        if let Some(key) = key.filter(|key| !record.unanswered.contains(&key_hash(key))) {
            count += 1;
            newest = Some((revision, key));
        }
    }
    // How far back the record reaches.
    let seconds = u64::try_from(record.age_ms / 1000).unwrap_or(0);
    let Some((revision, key)) = newest else { return Ok(DirectWrites::Quiet { seconds }) };
    Ok(DirectWrites::Warning(format!(
        "clients still write to the source directly: in the last {} it has had {} that this cluster \
         did not forward, most recently to the key \"{:.200}\" at revision {revision}; the \
         take-over would cut those clients off, so move them, and check again after a minute",
        words::counted(seconds, "second", "seconds"),
        words::counted(count, "write", "writes"),
        key.escape_ascii().to_string()
    )))
}

/// Compares the source with the lowest limits of the members.
async fn limit_warnings(source: &SourceClient, reports: &[&Inspection]) -> Vec<String> {
    let lowest = |limit: fn(&Inspection) -> u64| {
        reports.iter().map(|report| limit(report)).min().unwrap_or(u64::MAX)
    };
    let own_quota = lowest(|report| u64::try_from(report.quota_bytes).unwrap_or(u64::MAX));
    let own_request_bytes =
        usize::try_from(lowest(|report| report.max_request_bytes)).unwrap_or(usize::MAX);
    let own_txn_ops = usize::try_from(lowest(|report| report.max_txn_ops)).unwrap_or(usize::MAX);
    let (space, accepts_more_bytes, accepts_more_operations) = tokio::join!(
        source.space(),
        source.accepts_more_bytes(own_request_bytes.saturating_add(MESSAGE_OVERHEAD)),
        source.accepts_more_operations(own_txn_ops)
    );

    let mut findings = Vec::new();
    if space.is_full {
        findings.push(
            "the source has the alarm NOSPACE, so it refuses writes, including forwarded ones; free \
             its space, and run `etcdctl alarm disarm` there"
                .to_owned(),
        );
    }
    // A negative quota means that the source has no limit.
    let source_quota = space.quota_bytes.map(|limit| u64::try_from(limit).unwrap_or(u64::MAX));
    if let Some(limit) = source_quota
        && limit > own_quota
    {
        let shown = if limit == u64::MAX { "unlimited".to_owned() } else { words::bytes(limit) };
        findings.push(format!(
            "the source's quota is {shown}, and this cluster's is only {}; raise \
             METASTORE_QUOTA_BACKEND_BYTES, or expand the volumes",
            words::bytes(own_quota)
        ));
    }
    if accepts_more_bytes {
        findings.push(format!(
            "the source accepts larger requests than this cluster's {own_request_bytes} bytes; \
             set METASTORE_MAX_REQUEST_BYTES to the source's --max-request-bytes"
        ));
    }
    if accepts_more_operations {
        findings.push(format!(
            "the source accepts transactions with more than this cluster's {own_txn_ops} \
             operations; set METASTORE_MAX_TXN_OPS to the source's --max-txn-ops"
        ));
    }
    findings
}

/// Builds the warnings that apply only if the source is etcd.
async fn etcd_warnings(source: &SourceClient) -> Vec<String> {
    let mut findings = Vec::new();
    if source.may_have_v2_keys().await {
        findings.push(
            "the source has v2 keys or v2 users, which are not copied, and metastore does not serve \
             the v2 API; move their clients to the v3 API or to another etcd first"
                .to_owned(),
        );
    }
    if !source.keeps_compacted_deletes() {
        findings.push(format!(
            "the source is etcd {}, which is older than 3.5.16; if it compacts a revision that the \
             standby has not copied yet, a new copy may be required, so keep the lag low",
            source.version
        ));
    }
    findings
}
