//! Asks the other voters about their disks while the cluster makes no progress, and acts on the
//! responses by the rules of `domain/src/cluster/disks.rs`.
//!
//! While disks hang, no election can complete. The last leader may still renew leases if a majority
//! of the voters has acknowledged no entry of a later term, so that the leases of live clients do
//! not expire. Nothing here waits for the disk or for the consensus thread.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use metastore_domain::cluster::disks::{Report, Voters};
use metastore_messages::peer::Introduction;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::api::forward::renews_at_source;
use crate::api::leader::leases::{is_renewing_leader, renewing_leader};
use crate::api::worker::context::Context;
use crate::clock;
use crate::replica::Role;

const INTERVAL: Duration = Duration::from_millis(100);
/// A member reports that it waits for its disk when a disk operation has taken an election timeout,
/// or this time if that is shorter.
const WAIT_MAX_MS: i64 = 1000;

fn election_timeout_ms(context: &Context) -> i64 {
    i64::try_from(context.settings().raft.election_timeout.as_millis()).unwrap_or(i64::MAX)
}

pub(super) fn own_report(context: &Context) -> Report {
    let status = &context.replica.status;
    Report {
        waits_for_disk: status.has_waited_for_disk(election_timeout_ms(context).min(WAIT_MAX_MS)),
        is_leader: status.role() == Role::Leader,
        refuses_keep_alives: context.readiness.refuses_keep_alives(),
        // Only the receiver of a report sets this, when it sees the applied index change.
        applies_entries: false,
        synced_term: status.synced_term(),
    }
}

/// The report of voter `id`, without asking it. Returns `None` if there is no recent report.
fn known_report(context: &Context, id: u64) -> Option<Report> {
    if id == context.identity.member_id {
        Some(own_report(context))
    } else {
        context.peers.get(id)?.disk_report()
    }
}

/// Evaluates the voters' reports ten times a second, and refreshes them if there is a sign of
/// trouble. Never returns.
pub async fn watch(context: Arc<Context>) {
    // The task that asks the voters. At most one runs at a time.
    let mut asking_task: Option<JoinHandle<()>> = None;
    loop {
        sleep(INTERVAL).await;
        let leader = context.replica.status.leader();
        let has_leader = leader != 0;
        if has_leader {
            context.peers.set_last_leader(leader);
        }
        let reports: Vec<_> =
            context.voter_ids().into_iter().map(|id| known_report(&context, id)).collect();
        publish_conclusions(&context, Voters(&reports));
        note_lease_renewer(&context);
        let needs_fresh_reports = !has_leader || has_sign_of_trouble(&context, &reports);
        if needs_fresh_reports && asking_task.as_ref().is_none_or(JoinHandle::is_finished) {
            asking_task = Some(tokio::spawn(ask_voters(Arc::clone(&context))));
        }
    }
}

/// Publishes whether a majority with working disks can serve, whether all voters refuse
/// keep-alives, and whether hanging disks stall the whole cluster.
fn publish_conclusions(context: &Context, voters: Voters<'_>) {
    context.replica.status.update(|state| state.can_others_serve = voters.can_serve());
    context.replica.leases.set_refusing(voters.refuse_keep_alives());
    if voters.are_stalled() {
        context.readiness.note_stalled_disks();
    }
}

/// Records when lease renewals were last known to be served, here or by the leader.
fn note_lease_renewer(context: &Context) {
    if is_renewing_leader(context, own_report(context)) || renews_at_source(context) {
        context.readiness.note_keep_alives_served(Duration::ZERO);
    } else if let Some(leader) = renewing_leader(context) {
        context.readiness.note_keep_alives_served(leader.disk_report_age());
    }
}

/// Whether this member has lost its right to renew leases or may soon lose it, or a voter reports
/// a problem.
fn has_sign_of_trouble(context: &Context, reports: &[Option<Report>]) -> bool {
    let leases = &context.replica.leases;
    // The right to renew lasts for most of an election timeout after a confirmed heartbeat. A disk
    // that has blocked for a fifth of that timeout is thus noticed before the right ends.
    (leases.is_kept_here() && !leases.may_renew(clock::monotonic_ms()))
        || context.replica.status.has_waited_for_disk(election_timeout_ms(context) / 5)
        || reports.iter().flatten().any(|it| it.waits_for_disk || it.refuses_keep_alives)
}

/// Refreshes the reports, and lets the last leader renew leases if a majority confirms its term. It
/// returns as soon as it has that majority, because another voter may never respond.
async fn ask_voters(context: Arc<Context>) {
    let leases = &context.replica.leases;
    let led_term = leases.led_term();
    let asked_at = clock::monotonic_ms();
    let ids = context.voter_ids();
    let mut reports = vec![None; ids.len()];
    let spawn_call = |(position, id): (usize, u64)| {
        let context = Arc::clone(&context);
        tokio::spawn(async move { (position, ask(&context, id).await) })
    };
    let mut calls: FuturesUnordered<_> = ids.into_iter().enumerate().map(spawn_call).collect();
    while let Some(Ok((position, report))) = calls.next().await {
        if let Some(slot) = reports.get_mut(position) {
            *slot = report;
        }
        if Voters(&reports).confirm(led_term) {
            leases.confirm(asked_at);
            return;
        }
    }
}

/// Fetches and records the report of one voter. Returns `None` if the voter does not respond.
async fn ask(context: &Context, id: u64) -> Option<Report> {
    if id == context.identity.member_id {
        return Some(own_report(context));
    }
    let peer = context.peers.get(id).filter(|it| it.is_linked())?;
    let mut client = context.peers.client(id)?;
    // `Meet` also serves as a ping, and its response describes the state of the disk.
    let call = client.meet(Introduction::default());
    let response = timeout(context.settings().raft.election_timeout, call).await.ok()?.ok()?;
    let response = response.into_inner();
    // The connection may lead to another process by now.
    let is_peer = response.member_id == id && response.boot == peer.boot();
    is_peer.then(|| peer.record_disk_report(&response))
}
