//! The service Watch.
//!
//! `stream.rs` reads the requests of a stream. New watchers that a limit delays wait in
//! `delayed.rs`. `Watching` has all watchers of a worker: it asks the hub of the replica which
//! watchers get an event, encodes the event once for all of them, and puts it into the outbox of
//! each stream. `api/worker/watchers/owner.rs` describes the shape of the responses.
//!
//! # Watchers that lag
//!
//! A watcher is live if it starts at the next revision that its thread expects. It lags
//!
//! * if it starts at an older revision;
//! * if the outbox of its stream is full;
//! * if a delete in its range is too large for memory;
//! * if its thread was so far behind that events were dropped (`api/worker/mailbox.rs`).
//!
//! A lagging watcher keeps only the revision that it needs next. `Watching::catch_up` makes passes
//! when a stream has space again, and when a watcher falls behind:
//!
//! 1. It takes the watchers whose stream has space, and scans the event log once, from the oldest
//!    revision that one of them needs. A watcher that the scan has passed waits for the next one
//!    (`domain/src/watch/scan.rs`, `api/worker/watchers/pacing.rs`).
//! 2. Watchers whose next revision is compacted end, and their clients are told the compacted
//!    revision. After a large delete their history is held (`replica/read/watch_holds.rs`).
//! 3. Watchers with the same range, filters and next revision share the encoded events.
//! 4. `api/worker/watchers/long.rs` sends a revision that has too many events for memory. It reads
//!    them in slices: once for the length of the message, and once while the client takes it.
//!
//! If the event log cannot be read, all watch streams of the thread end, and the member stops.

mod delayed;
mod stream;

pub use stream::watch;
