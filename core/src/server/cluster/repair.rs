//! Repairs the damaged store of a cluster member, by replacing it with a snapshot of a healthy
//! member. The raft log, the term and the vote stay, so the member keeps its id.
//!
//! | the damage is found by | the member |
//! |---|---|
//! | `block_check.rs` | transfers leadership, fetches the snapshot while it serves and votes, and restarts |
//! | a read, a write, a compaction or the start | restarts, and fetches the snapshot before it opens its store |
//!
//! Several members may be damaged, each in a different block. So a member that gets no snapshot
//! continues with its own store if that store opens, and keeps trying. The file `incoming/DAMAGED`
//! tells the next start about the damage. It contains the URLs of the other members, because the
//! store with the member list may not open. `store/snapshot/incoming.rs` installs the snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::cluster::leadership::Candidate;
use metastore_messages::peer::FilesRequest;
use tokio::time::{Instant, sleep};

use super::fetching::{self, listed_urls};
use super::force;
use super::relocation::{snapshot_sources, urls_of_others};
use super::transfer::FetchError;
use crate::api::Context;
use crate::api::leader::transfers;
use crate::replica::{MemberState, Role};
use crate::server::open::{self, Opening};
use crate::store::directory::Name;
use crate::store::snapshot::Incoming;

const RETRY: Duration = Duration::from_secs(1);
/// After this time without a snapshot, a start continues with a damaged store that opens.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const NO_SNAPSHOT: &str = "the files of this member are damaged, and no healthy member sends a snapshot; core \
     tries again; if no member is healthy: docs/operations/recovery.md, \"Damaged data\"";

/// Whether this member's files are damaged, and there are other members.
pub(super) fn is_repairable(state: &MemberState) -> bool {
    state.damage.is_some() && state.members.len() > 1
}

/// Fetches a snapshot while the member serves. Returns `true` when the snapshot is complete, and
/// the process must then restart. Returns `false` if a later check has found no damage, or if the
/// other members were removed.
pub(super) async fn fetch_while_serving(context: &Arc<Context>) -> bool {
    let incoming = Incoming::of(&context.settings().member.data_dir);
    let others = urls_of_others(&context.replica.status.members(), context.identity.member_id);
    if let Err(fault) = incoming.mark_damaged(&others) {
        tracing::warn!("cannot record the damage for the next start: {fault}");
    }
    tokio::select! {
        () = fetch_until_complete(context, &incoming) => return true,
        () = avoid_leading_while_damaged(context) => {}
    }
    // There is nothing to repair any more. The cancelled fetch may still keep the log from being
    // truncated, so the log is released here.
    context.replica.status.update(|state| state.holds_log = false);
    // If the file `DAMAGED` stays, the next start gets a snapshot that it does not need.
    drop(incoming.stage.discard(&[Name::Damaged]));
    false
}

/// Repeats [`fetch_once`] until it succeeds. During each attempt, `holds_log` keeps the log from
/// being truncated, because the entries after the snapshot will be needed.
async fn fetch_until_complete(context: &Context, incoming: &Incoming) {
    let mut last_logged_reason = String::new();
    loop {
        context.replica.status.update(|state| state.holds_log = true);
        let Err(error) = fetch_once(context, incoming).await else { return };
        context.replica.status.update(|state| state.holds_log = false);
        log_and_pause(&error, &mut last_logged_reason).await;
    }
}

/// Logs why an attempt has failed, unless the previous attempt failed for the same reason, and
/// waits before the next attempt.
async fn log_and_pause(error: &FetchError, last_logged_reason: &mut String) {
    let why = error.to_string();
    if why != *last_logged_reason {
        tracing::error!(reason = why, "{NO_SNAPSHOT}");
        *last_logged_reason = why;
    }
    sleep(RETRY).await;
}

/// Asks each other member for a snapshot until one is received, and marks it as complete.
async fn fetch_once(context: &Context, incoming: &Incoming) -> Result<(), FetchError> {
    let status = &context.replica.status;
    let settings = context.settings().clone();
    let members = status.members();
    let mut peers: Vec<_> = members.iter().filter_map(|it| context.peers.get(it.id)).collect();
    // Connected members come first, and among them the leader, which has the newest data.
    peers.sort_by_key(|peer| (!peer.is_linked(), peer.id != status.leader()));
    let urls: Vec<_> = peers.iter().flat_map(|peer| peer.checked_urls()).collect();
    let request = fetching::request_while_serving(context, incoming)?;
    let request = FilesRequest { from_any_member: true, ..request };
    fetching::fetch_from_any_url(&settings, &urls, request, status.applied_index()).await?;
    Ok(incoming.mark(Name::Complete)?)
}

/// Transfers the leadership to a healthy voter whenever this member leads, because new members get
/// their snapshots from the leader. Returns when there is nothing to repair any more.
async fn avoid_leading_while_damaged(context: &Context) {
    while is_repairable(&context.replica.status.state()) {
        let is_healthy =
            |voter: &Candidate| context.peers.get(voter.id).is_some_and(|peer| !peer.is_damaged());
        if context.replica.status.role() == Role::Leader
            && let Some(next) = transfers::best_voter(context, is_healthy).await
        {
            tracing::warn!(
                member = format!("{next:x}"),
                "the files of this member are damaged, so another member is asked to lead"
            );
            // The next round tries again.
            drop(transfers::transfer(context, next).await);
        }
        sleep(RETRY).await;
    }
}

/// Handles a fault that stops the member. If the store is damaged and other members may be healthy,
/// this records the damage and returns `Ok`, and the process must then restart. Otherwise it
/// returns the fault.
pub(crate) fn prepare_restart(fault: Fault, opening: &Opening) -> Result<(), Fault> {
    let Opening { settings, directory, status, .. } = opening;
    let incoming = opening.incoming();
    // The operator requests a forced recovery with a number that is higher than any used before.
    // This member is then the last survivor, and has no other member to ask.
    let is_forcing = settings.member.force_new_cluster > force::highest_used_number(settings);
    if !fault.is_damaged_rows() || is_forcing {
        return Err(fault);
    }
    let Ok(Some(identity)) = directory.identity() else { return Err(fault) };
    let members = status.members();
    // The list is empty if the fault came before the store was open.
    let others = if members.is_empty() {
        inspect(opening, identity.member_id).urls
    } else {
        urls_of_others(&members, identity.member_id)
    };
    if others.is_empty() {
        return Err(fault);
    }
    // The damage may be in a snapshot that waits to be installed, so that snapshot is no longer
    // marked as complete.
    let marked =
        incoming.stage.discard(&[Name::Complete]).and_then(|()| incoming.mark_damaged(&others));
    if marked.is_err() {
        return Err(fault);
    }
    tracing::error!(
        damage = fault.cause(),
        "the files of this member are damaged; it restarts and replaces them with a snapshot of a healthy member; \
         check the disk"
    );
    Ok(())
}

/// Tries to fetch a snapshot for a damaged store, before that store is opened.
pub(crate) async fn fetch_before_opening(opening: &Opening) -> Result<(), Fault> {
    let identity = opening.identity()?;
    let incoming = opening.incoming();
    let Inspected { urls, store_opens } = inspect(opening, identity.member_id);
    // Any snapshot that reaches the start of this member's log suffices, because the log contains
    // the later entries. Requiring a newer one could block for ever, because the other members may
    // be unable to commit without this member.
    let applied_min = fetching::log_base(opening)?;
    opening.status.set_waiting(
        "the files of this member are damaged; fetching a snapshot from a healthy member",
    );
    let until = Instant::now() + START_TIMEOUT;
    let mut last_logged_reason = String::new();
    // A store that does not open leaves no alternative, so the attempts then continue for ever.
    while !urls.is_empty() && (!store_opens || Instant::now() < until) {
        let request = fetching::request_at_start(&identity, &incoming);
        let request = FilesRequest { from_any_member: true, ..request };
        match fetching::fetch_at_start(opening, &urls, request, applied_min).await {
            Ok(()) => return incoming.mark(Name::Complete),
            Err(error) => log_and_pause(&error, &mut last_logged_reason).await,
        }
    }
    Ok(())
}

/// What a start can learn in spite of a damaged store.
struct Inspected {
    /// The peer URLs of the other members, if there are any.
    urls: Vec<String>,
    /// Whether the store opens in spite of the damage. A failure to open it for any other reason
    /// leaves this `true`.
    store_opens: bool,
}

/// Collects the URLs of the other members from the file `DAMAGED`, the store and the settings, and
/// tests whether the store opens.
fn inspect(opening: &Opening, own_id: u64) -> Inspected {
    let Opening { settings, directory, .. } = opening;
    let mut urls = BTreeSet::from_iter(opening.incoming().recorded_urls());
    let peeked = open::read_applied_and_members(settings, &directory.state());
    let members = match &peeked {
        Ok((_applied, members)) => members.as_slice(),
        Err(_) => &[],
    };
    urls.extend(urls_of_others(members, own_id));
    // The URLs from the settings are not used if the store shows that this member is alone, because
    // the settings may still list former members.
    let is_known_to_be_alone = peeked.is_ok() && urls.is_empty();
    if !is_known_to_be_alone {
        urls.extend(listed_urls(settings));
    }
    Inspected {
        urls: snapshot_sources(settings, own_id, members, urls),
        store_opens: !peeked.is_err_and(|fault| fault.is_damaged_rows()),
    }
}
