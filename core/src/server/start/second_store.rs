//! Stops a new store that turns out to be a second one.
//!
//! A host that has lost its volume begins empty if the other members are down during its start, as
//! after a power cut. It therefore keeps listening for their calls while `BEGAN-EMPTY` exists.

use std::future::pending;
use std::path::Path;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_settings::escape_unprintable;
use tokio::time::Instant;

use super::evidence;
use crate::api::Context;
use crate::api::peer::{CallingMember, LatestCall};
use crate::server::open::Opening;
use crate::store::directory::{Directory, Name};

/// An older store is in use, and a forgotten member must not stop it.
const AGE_MAX: Duration = Duration::from_hours(24);
/// How long the calls must continue. A member that has missed this host's removal calls only until
/// it has caught up.
const CALLS_MIN: Duration = Duration::from_secs(10);
/// A longer pause ends a series of calls. A member repeats its call every second.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Records that this member has just created an empty store by itself.
pub(super) fn mark_empty_start(Opening { settings, directory, .. }: &Opening) -> Result<(), Fault> {
    // A host with the default peer URL leaves that port to other programs.
    let may_be_called = settings.pod.is_none() && settings.sets_peer_urls();
    if may_be_called { directory.record(Name::BeganEmpty).mark() } else { Ok(()) }
}

/// Returns if an earlier cluster calls this member. The file `DUPLICATE` then prevents every
/// further start.
pub(crate) async fn when_called(context: &Context, directory: &Directory) -> Fault {
    let marker = directory.record(Name::BeganEmpty);
    let Some(began) = marker.written_at() else { return pending().await };
    let limit = AGE_MAX.saturating_sub(began.elapsed().unwrap_or_default());
    let settings = context.settings().clone();
    let listening = async {
        tracing::info!(
            "this store is new, so core listens at its peer URLs for an earlier cluster"
        );
        evidence::listen(&settings, limit, async |calls| persistent_caller(context, calls).await)
            .await
    };
    let urls = tokio::select! {
        biased;
        // The thread `peers` needs the port from then on.
        () = context.until(|state| state.members.len() > 1) => None,
        urls = listening => match urls {
            // The port may be taken, so the marker stays for the next start.
            None if began.elapsed().unwrap_or_default() < AGE_MAX => return pending().await,
            urls => urls,
        },
    };
    let caller = urls.map(|urls| urls.join(","));
    let stopped = caller.as_ref().map_or(Ok(()), |it| directory.record(Name::Duplicate).write(it));
    if let Err(fault) = stopped.and_then(|()| marker.remove()) {
        tracing::error!("cannot record whether this is a second store: {fault}");
    }
    match caller {
        Some(caller) => refusal(directory.path(), &caller),
        None => pending().await,
    }
}

/// Waits until members have kept calling for [`CALLS_MIN`]. Members of a cluster that the operator
/// has given up do not count.
async fn persistent_caller(context: &Context, calls: &LatestCall) -> CallingMember {
    let mut first = Instant::now();
    let mut latest = None::<Instant>;
    loop {
        let caller = calls.next_caller().await;
        let fresh_start = context.settings().member.fresh_start;
        if fresh_start.is_some_and(|it| it.gives_up(caller.cluster_id)) {
            continue;
        }
        if latest.is_none_or(|it| it.elapsed() > PAUSE_MAX) {
            first = Instant::now();
        }
        if first.elapsed() >= CALLS_MIN {
            return caller;
        }
        latest = Some(Instant::now());
    }
}

/// The fault with which a second store ends, or refuses to start.
pub(super) fn refusal(data_dir: &Path, caller: &str) -> Fault {
    Fault::corrupt(format!(
        "{}: this store began empty, but another cluster lists this member, and has called it from \
         {}; move the directory away, and start core again to join that cluster; to keep this store \
         instead, remove the member from that cluster, and delete {}",
        data_dir.display(),
        escape_unprintable(caller),
        data_dir.join(Name::Duplicate).display()
    ))
}
