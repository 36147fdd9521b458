//! Asks the other voters about their disks while the cluster makes no progress, and acts on the
//! responses by the rules of `domain/src/cluster/disks.rs`. Nothing here waits for the disk or for
//! the consensus thread.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use metastore_domain::cluster::disks::{Report, Voters};
use metastore_messages::peer::Introduction;
use tokio::time::{sleep, timeout};

use crate::api::forward::renews_at_source;
use crate::api::leader::leases::{is_renewing_leader, renewing_leader};
use crate::api::worker::context::Context;
use crate::clock;
use crate::replica::Role;

const INTERVAL: Duration = Duration::from_millis(100);
/// A disk counts as waiting after an election timeout, but at most after this time.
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
        applies_entries: false,
        synced_term: status.synced_term(),
    }
}

/// Never returns.
pub async fn watch(context: Arc<Context>) {
    let status = &context.replica.status;
    let leases = &context.replica.leases;
    let own_id = context.identity.member_id;
    // An empty task stands for a round of questions that has finished.
    let mut round = tokio::spawn(async {});
    loop {
        sleep(INTERVAL).await;
        let leader = status.leader();
        if leader != 0 {
            context.peers.set_last_leader(leader);
        }
        let report = |id: u64| {
            if id == own_id {
                Some(own_report(&context))
            } else {
                context.peers.get(id)?.disk_report()
            }
        };
        let reports: Vec<_> = context.voter_ids().into_iter().map(report).collect();
        status.update(|state| state.can_others_serve = Voters(&reports).can_serve());
        leases.set_refusing(Voters(&reports).refuse_keep_alives());
        if Voters(&reports).are_stalled() {
            context.readiness.note_stalled_disks();
        }
        if is_renewing_leader(&context, own_report(&context)) || renews_at_source(&context) {
            context.readiness.note_renewer(Duration::ZERO);
        } else if let Some(leader) = renewing_leader(&context) {
            context.readiness.note_renewer(leader.disk_report_age());
        }
        // The consensus thread allows renewals for a third of an election timeout.
        let needs_fresh_reports = leader == 0
            || (leases.is_kept_here() && !leases.may_renew(clock::monotonic_ms()))
            || status.has_waited_for_disk(election_timeout_ms(&context) / 5)
            || reports.iter().flatten().any(|it| it.waits_for_disk || it.refuses_keep_alives);
        if needs_fresh_reports && round.is_finished() {
            round = tokio::spawn(ask_voters(Arc::clone(&context)));
        }
    }
}

/// Refreshes the reports, and lets the last leader renew leases if a majority confirms its term.
/// Does not wait for the remaining voters then: one of them may be gone.
async fn ask_voters(context: Arc<Context>) {
    let leases = &context.replica.leases;
    let led_term = leases.led_term();
    let asked_at = clock::monotonic_ms();
    let ids = context.voter_ids();
    let mut reports = vec![None; ids.len()];
    let ask_at = |(at, id): (usize, u64)| {
        let context = Arc::clone(&context);
        tokio::spawn(async move { (at, ask(&context, id).await) })
    };
    let mut calls: FuturesUnordered<_> = ids.into_iter().enumerate().map(ask_at).collect();
    while let Some(Ok((at, report))) = calls.next().await {
        if let Some(slot) = reports.get_mut(at) {
            *slot = report;
        }
        if Voters(&reports).confirm(led_term) {
            return leases.confirm(asked_at);
        }
    }
}

async fn ask(context: &Context, id: u64) -> Option<Report> {
    if id == context.identity.member_id {
        return Some(own_report(context));
    }
    let peer = context.peers.get(id).filter(|it| it.is_linked())?;
    let mut client = context.peers.client(id)?;
    let call = client.meet(Introduction::default());
    let response = timeout(context.settings().raft.election_timeout, call).await.ok()?.ok()?;
    let response = response.into_inner();
    // The connection may lead to another process by now.
    let is_peer = response.member_id == id && response.boot == peer.boot();
    is_peer.then(|| peer.record_disk_report(&response))
}
