//! Looks for evidence that a member without data has belonged to a store, so that a lost volume
//! does not become an empty or a second store.
//!
//! The members of a cluster keep calling a member that is down, so a host listens for their calls.
//! The sidecar looks for backups, and for the chart's record (`sidecar/src/earlier_store/`).

use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints;
use metastore_settings::{ListenUrl, Settings, escape_unprintable};
use tokio::time::timeout;

use crate::api::peer::{CallingMember, LatestCall, PeerService};
use crate::replica::{MemberStatus, Waiting};
use crate::server::open::Opening;
use crate::server::peer_port;
use crate::store::directory::{Directory, Name};

/// A member repeats a refused call every second (`api/peer/link.rs`).
const CALL_TIMEOUT_ON_LOOPBACK: Duration = Duration::from_millis(1250);
/// A call from another host may also wait for DNS, or for the retransmission of a lost packet.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How many of a caller's peer URLs are kept.
const CALLER_URLS_MAX: usize = 4;
const URL_BYTES_MAX: usize = 1024;

/// Listens until a member calls, or the time is over. The caller's peer URLs are stored in
/// `JOINING`, so that this member never creates a cluster, even if the caller stops.
pub(super) async fn await_calls(opening: &Opening) -> Result<(), Fault> {
    let Opening { settings, directory, status, .. } = opening;
    // The sidecar searches meanwhile.
    status.sidecar.want_evidence(true);
    let mut addresses = settings.listen.peer_urls.iter().flat_map(ListenUrl::addresses);
    let is_local = addresses.all(|it| it.ip().is_loopback());
    let limit = if is_local { CALL_TIMEOUT_ON_LOOPBACK } else { CALL_TIMEOUT };
    let Some(urls) = listen(settings, limit, LatestCall::next_caller).await else { return Ok(()) };
    directory.record(Name::Joining).write(urls.join("\n"))?;
    tracing::info!(caller = urls.join(","), "this member has no data, and its cluster calls it");
    Ok(())
}

/// Opens the peer port until `wait` returns a caller, or `limit` is over. Returns the caller's peer
/// URLs.
pub(super) async fn listen(
    settings: &Settings,
    limit: Duration,
    wait: impl AsyncFnOnce(&LatestCall) -> CallingMember,
) -> Option<Vec<String>> {
    if failpoints::ignores_calls() {
        return None;
    }
    // No member can call at a port that is taken, and a single member does not need that port.
    let sockets = peer_port::bind(settings).ok()?;
    // This service never gets a store, so it reveals nothing, and its callers have no rights.
    let calls = LatestCall::default();
    let mut urls = tokio::select! {
        biased;
        caller = timeout(limit, wait(&calls)) => caller.ok()?.peer_urls,
        () = peer_port::serve(PeerService::new(calls.clone()), sockets) => return None,
    };
    urls.retain(|url| url.len() <= URL_BYTES_MAX && !url.contains(char::is_control));
    urls.truncate(CALLER_URLS_MAX);
    (!urls.is_empty()).then_some(urls)
}

/// The peer URLs of the member that has called this one. Empty if none has.
pub(super) fn caller_urls(directory: &Directory) -> Vec<String> {
    let text = directory.record(Name::Joining).text().unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Explains why a host that cannot join creates no cluster instead.
pub(super) fn caller_remedy(directory: &Directory) -> String {
    format!(
        "a member of that cluster has called this one, so no empty store is created; if the caller \
         is gone, list a running member in METASTORE_INITIAL_CLUSTER; if the whole cluster is gone, \
         restore a backup, or delete {} to begin with an empty store",
        directory.record(Name::Joining).path().display()
    )
}

/// Returns why no empty store may be created now, or `None` if one may.
pub(super) fn sidecar_objection(settings: &Settings, status: &MemberStatus) -> Option<Waiting> {
    status.sidecar.want_evidence(true);
    let may_have_record = settings.pod.as_ref().is_some_and(|pod| pod.manage_members);
    let has_backups = settings.backup.url.is_some();
    let objection = match status.sidecar.objection() {
        Some(objection) if objection.is_empty() => return None,
        Some(objection) => escape_unprintable(&objection),
        None if may_have_record || has_backups => {
            "waits for the sidecar to look for an earlier store; start the sidecar".to_owned()
        }
        None => return None,
    };
    Some(match settings.pod {
        Some(_) => Waiting::this_pod_has_no_data(&objection),
        None => format!("this member has no data, and {objection}").into(),
    })
}
