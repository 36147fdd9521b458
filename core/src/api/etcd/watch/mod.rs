//! The Watch service.
//!
//! `stream.rs` reads the requests of a stream. New watchers that a limit delays wait in
//! `delayed.rs`. Each worker thread keeps its watchers in a `Watching`. For each event, `Watching`
//! looks up the matching watchers in an index (the hub), encodes the event once for all of them,
//! and puts it into each stream's queue of responses (the outbox).
//! `api/worker/watchers/owner.rs` describes the shape of the responses.
//!
//! # Watchers that lag
//!
//! A live watcher receives its events from memory, and a lagging watcher reads them from the store.
//! A watcher is live if it starts at the next revision that its thread expects. It lags
//!
//! * if it starts at an older revision;
//! * if the outbox of its stream is full;
//! * if a delete in its range is too large for memory;
//! * if its thread was so far behind that events were dropped (`api/worker/mailbox.rs`).
//!
//! A lagging watcher keeps only the revision that it needs next. `Watching::catch_up` makes a pass
//! when an outbox has space again, and when a watcher falls behind. A pass has these steps:
//!
//! 1. It takes the watchers whose stream has space, and scans the event log once, from the oldest
//!    revision that one of them needs. A watcher whose revision the scan has already passed waits
//!    for the next scan (`domain/src/watch/scan.rs`, `api/worker/watchers/pacing.rs`).
//! 2. Watchers whose next revision is compacted end, and their clients are told the compacted
//!    revision. For watchers that lag because of a large delete, the history is protected from
//!    compaction (`replica/read/watch_holds.rs`).
//! 3. Watchers with the same range, filters and next revision share the encoded events.
//! 4. `api/worker/watchers/long.rs` sends a revision that has too many events for memory. It reads
//!    the events twice, in slices: first to compute the length of the message, and then to send it.
//!
//! If the event log cannot be read, all watch streams of the thread end, and the member stops.

mod delayed;
mod ids;
mod stream;

pub use stream::watch;
