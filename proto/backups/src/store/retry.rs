//! Waits out an outage of the object store, so that a restore keeps what it has downloaded.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::location::Location;
use crate::clock::Clocks;
use crate::error::{Error, ErrorKind, Result};

/// Two minutes, and time for the last request to fail.
const OUTAGE_MAX: Duration = Duration::from_secs(150);
/// After such a wait has failed. An object store may fail for good for some of its objects.
const LATER_OUTAGE_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(2);

pub struct Retry<'a> {
    /// `None` for a directory, whose errors last.
    clocks: Option<Arc<Clocks>>,
    notify: &'a dyn Fn(&str),
    /// When the first of the requests that have failed in a row did so.
    failed: Cell<Option<Instant>>,
    limit: Cell<Duration>,
}

impl<'a> Retry<'a> {
    /// `notify` gets a sentence for the operator before each pause.
    pub fn new(location: &Location, clocks: &Arc<Clocks>, notify: &'a dyn Fn(&str)) -> Self {
        let clocks = location.directory().is_none().then(|| Arc::clone(clocks));
        Self { clocks, notify, failed: Cell::new(None), limit: Cell::new(OUTAGE_MAX) }
    }

    /// Repeats `request` while the object store is unavailable. After an outage that was too long,
    /// each request gets one attempt, until one succeeds.
    pub fn run<T>(&self, mut request: impl FnMut() -> Result<T>) -> Result<T> {
        let Some(clocks) = &self.clocks else { return request() };
        loop {
            let message = match request() {
                Err(Error { kind: ErrorKind::Unavailable, message }) => message,
                answered => {
                    self.failed.set(None);
                    return answered;
                }
            };
            let since = self.failed.get().unwrap_or_else(|| clocks.monotonic());
            self.failed.set(Some(since));
            let Some(left) = self.limit.get().checked_sub(clocks.elapsed(since)) else {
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
