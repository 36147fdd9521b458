//! Repeats requests to the object store during an outage.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::location::Location;
use crate::clock::Clocks;
use crate::error::{Error, ErrorKind, Result};

/// How long requests are retried: an outage of 120 s, plus 30 s for the last request to fail.
const OUTAGE_MAX: Duration = Duration::from_secs(150);
/// Replaces [`OUTAGE_MAX`] after that limit was reached once. An object store may fail permanently
/// for some objects, and a restore should not wait the full time for each of them.
const LATER_OUTAGE_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(2);

/// Waits out an outage of the object store, so that a restore keeps what it has downloaded.
pub struct Retry<'a> {
    /// `None` for a local directory, whose errors are not retried.
    clocks: Option<Arc<Clocks>>,
    notify: &'a dyn Fn(&str),
    /// When the current series of failures began.
    failing_since: Cell<Option<Instant>>,
    limit: Cell<Duration>,
}

impl<'a> Retry<'a> {
    /// `notify` gets a sentence for the operator before each pause.
    pub fn new(location: &Location, clocks: &Arc<Clocks>, notify: &'a dyn Fn(&str)) -> Self {
        let clocks = location.directory().is_none().then(|| Arc::clone(clocks));
        Self { clocks, notify, failing_since: Cell::new(None), limit: Cell::new(OUTAGE_MAX) }
    }

    /// Repeats `request` while the object store is unavailable. After an outage that was too long,
    /// each request gets one attempt, until the object store responds again. Later outages are
    /// limited to `LATER_OUTAGE_MAX`.
    pub fn run<T>(&self, mut request: impl FnMut() -> Result<T>) -> Result<T> {
        let Some(clocks) = &self.clocks else { return request() };
        loop {
            let message = match request() {
                Err(Error { kind: ErrorKind::Unavailable, message }) => message,
                answered => {
                    self.failing_since.set(None);
                    return answered;
                }
            };
            let since = self.failing_since.get().unwrap_or_else(|| clocks.monotonic());
            self.failing_since.set(Some(since));
            let Some(left) = self.limit.get().checked_sub(clocks.elapsed(since)) else {
                // `failing_since` stays set, so the next request is not retried.
                self.limit.set(LATER_OUTAGE_MAX);
                let waited = clocks.elapsed(since).as_secs();
                let message = format!("{message}; it was retried for {waited} s");
                return Err(Error::new(ErrorKind::Unavailable, message));
            };
            (self.notify)(&format!("{message}; retrying for another {} s", left.as_secs()));
            clocks.sleep(PAUSE);
        }
    }
}
