//! What all clients share: the members' URLs, the history, and what the test says about its faults.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::mix::PADDING;
use crate::checkers::clients::ClientHistory;
use crate::checkers::finding::{Finding, Verdict};
use crate::client::Access;
use crate::eventually::pause;

/// A time in milliseconds that has not come yet.
pub(super) const NEVER: i64 = i64::MAX;
/// Under overlapping faults, a client waits this long after a failed call. Each new connection can
/// cost a handshake and a login.
const BACKOFF: Duration = Duration::from_millis(100);

/// A documented exception to a guarantee, which applies during some faults.
pub(super) struct Exception {
    until_ms: AtomicI64,
}

impl Exception {
    fn new() -> Self {
        Self { until_ms: AtomicI64::new(-1) }
    }

    pub(super) fn set(&self, applies: bool, now_ms: i64) {
        let until_ms = if applies { NEVER } else { self.until_ms().min(now_ms) };
        self.until_ms.store(until_ms, Ordering::SeqCst);
    }

    /// When it last applied; [`NEVER`] if it still does.
    pub(super) fn until_ms(&self) -> i64 {
        self.until_ms.load(Ordering::SeqCst)
    }
}

pub(super) struct Shared {
    /// The members, and then those of their source, if they are a standby.
    pub(super) urls: Vec<String>,
    pub(super) members: usize,
    /// The clients use only this many of `urls`.
    pub(super) used: AtomicUsize,
    pub(super) access: Access,
    /// Whether faults overlap, so that the members can be unavailable for any length of time.
    pub(super) is_chaotic: bool,
    /// For each URL: a failed write can stay in a buffer, before it reaches the member that
    /// proposes it.
    pub(super) delays_writes: Vec<Exception>,
    /// For each URL: a watch can stay open without advancing.
    pub(super) holds_watches: Vec<Exception>,
    /// Since when every member must renew leases.
    pub(super) renews_since_ms: AtomicI64,
    history: Mutex<ClientHistory>,
    began: Instant,
    pub(super) is_over: AtomicBool,
    /// Acknowledged commands, answered reads, and events.
    pub(super) written: AtomicU64,
    pub(super) read: AtomicU64,
    pub(super) events: AtomicU64,
    /// Leases whose end a client has awaited, and locks that a client has held.
    pub(super) ended_leases: AtomicU64,
    pub(super) held_locks: AtomicU64,
    /// The longest time between two acknowledged commands of one client.
    pub(super) longest_pause_ms: AtomicU64,
}

impl Shared {
    pub(super) fn new(members: &[String], source: &[String]) -> Self {
        let urls = [members, source].concat();
        Self {
            members: members.len(),
            used: AtomicUsize::new(urls.len()),
            access: Access::default(),
            is_chaotic: false,
            delays_writes: urls.iter().map(|_| Exception::new()).collect(),
            holds_watches: urls.iter().map(|_| Exception::new()).collect(),
            renews_since_ms: AtomicI64::new(NEVER),
            history: Mutex::default(),
            began: Instant::now(),
            is_over: AtomicBool::default(),
            written: AtomicU64::default(),
            read: AtomicU64::default(),
            events: AtomicU64::default(),
            ended_leases: AtomicU64::default(),
            held_locks: AtomicU64::default(),
            longest_pause_ms: AtomicU64::default(),
            urls,
        }
    }

    pub(super) fn chaotic(self, access: Access) -> Self {
        Self { access, is_chaotic: true, ..self }
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    pub(super) fn now_ms(&self) -> i64 {
        millis(self.began.elapsed())
    }

    /// What all clients have seen.
    pub(super) fn history(&self) -> MutexGuard<'_, ClientHistory> {
        let mut history = self.history.lock();
        history.set_now(self.now_ms());
        history
    }

    /// The pause after a failed call.
    pub(super) async fn back_off(&self) {
        if self.is_chaotic { sleep(BACKOFF).await } else { pause().await }
    }

    /// Panics if the client of the member at `index` has seen something wrong.
    pub(super) fn assert_ok(&self, index: usize, verdict: Verdict) {
        self.assert_ok_at(&self.urls[index], verdict);
    }

    pub(super) fn assert_ok_at(&self, place: &str, verdict: Verdict) {
        if let Err(Finding(what)) = verdict {
            let what = what.replace(str::from_utf8(&PADDING).unwrap(), "");
            panic!("at {} ms, a client of {place} finds: {what}", self.now_ms());
        }
    }
}

pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap()
}
