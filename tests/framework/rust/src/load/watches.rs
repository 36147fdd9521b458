//! A client that watches all keys. When its stream ends, it continues from the first revision that
//! it lacks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::checkers::finding::require;
use crate::checkers::watches::Headers;
use crate::client::requests::{watch_create, watch_everything, watch_progress};
use crate::client::watching::Watching;
use crate::client::{CallResult, revision};
use metastore_messages::etcdserverpb as pb;
use tokio::time::{sleep, timeout};

use super::session::in_time;
use super::shared::{NEVER, Shared, millis};

/// Responses of one stream.
const RESPONSES_MAX: usize = 2000;
/// Responses until the client asks for the progress again.
const INTERVAL: usize = 50;
/// A client that stops reading does so after this many responses, for this time.
const STOP_INTERVAL: usize = 500;
const STOP: Duration = Duration::from_secs(4);
const TICK: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Watcher {
    /// Moves to the next member when its stream ends or is silent.
    Moving,
    /// The same, but it stops reading again and again.
    Stopping,
    /// Stays at one member, and requires a leader. If the store has a newer revision, the stream
    /// must advance or end within this time.
    Staying(Duration),
}

/// `watch`: its number in the history. Begins at the member at `index`, and never returns.
/// A source is not watched: etcd's responses to progress requests are not linearizable.
pub(super) async fn watch(shared: Arc<Shared>, watch: usize, watcher: Watcher, mut index: usize) {
    loop {
        // An error ends this stream only.
        follow(&shared, watch, watcher, index % shared.members).await.ok();
        shared.back_off().await;
        index += usize::from(!matches!(watcher, Watcher::Staying(_)));
    }
}

/// Waits for the next response or the end of the stream, and panics if neither comes in time.
async fn advance_or_end(
    shared: &Shared,
    stream: &mut Watching,
    watch: usize,
    index: usize,
    limit: Duration,
) -> CallResult<Option<pb::WatchResponse>> {
    let mut behind_ms = NEVER;
    loop {
        if let Ok(response) = timeout(TICK, stream.wait()).await {
            return response;
        }
        let next = shared.history().next_of(watch);
        if next <= shared.history().newest() {
            behind_ms = behind_ms.min(shared.now_ms());
        }
        let silent_ms = shared.now_ms() - behind_ms.max(shared.holds_watches[index].until_ms());
        let verdict = require(silent_ms <= millis(limit), || {
            format!(
                "a watch that requires a leader is open, and lacks revision {next} since {behind_ms} ms"
            )
        });
        shared.assert_ok(index, verdict);
    }
}

async fn follow(shared: &Shared, watch: usize, watcher: Watcher, index: usize) -> CallResult<()> {
    let client = in_time(shared.access.connect(&shared.urls[index])).await?;
    let start_revision = shared.history().next_of(watch);
    let create = pb::WatchCreateRequest { start_revision, prev_kv: true, ..watch_everything() };
    let requires_leader = matches!(watcher, Watcher::Staying(_));
    let opening = Watching::open_with(&client, [watch_create(create)], requires_leader);
    let mut stream = in_time(opening).await?;
    // For each progress request, the newest revision that a client had seen before it. Some
    // requests get no response, so a response belongs to the oldest request or to a later one.
    let mut floors = VecDeque::new();
    let mut headers = Headers::default();
    for number in 0..RESPONSES_MAX {
        if watcher == Watcher::Stopping && number % STOP_INTERVAL == STOP_INTERVAL - 1 {
            sleep(STOP).await;
        }
        let response = match watcher {
            Watcher::Staying(limit) => {
                advance_or_end(shared, &mut stream, watch, index, limit).await
            }
            Watcher::Moving | Watcher::Stopping => in_time(stream.wait()).await,
        };
        let Some(response) = response? else { break };
        shared.assert_ok(index, headers.check(&response));
        if response.canceled {
            let compacted = response.compact_revision;
            let verdict = require(compacted == 0, || {
                format!("a watch from {start_revision} on lacks events before {compacted}")
            });
            shared.assert_ok(index, verdict);
            break;
        }
        let verdict = if response.created {
            Ok(())
        } else if response.events.is_empty() {
            let floor = floors.pop_front().unwrap_or(0);
            shared.history().progressed(watch, revision(&response.header), floor)
        } else {
            shared.events.fetch_add(response.events.len() as u64, Ordering::Relaxed);
            shared.history().shown(watch, &response.events)
        };
        shared.assert_ok(index, verdict);
        // The first progress request comes right after the creation, when the member may still read
        // old events.
        if number % INTERVAL == 0 {
            floors.push_back(shared.history().newest());
            stream.try_send(watch_progress()).await;
        }
    }
    Ok(())
}
