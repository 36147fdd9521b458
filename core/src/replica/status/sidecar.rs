//! Tracks whether core has a sidecar, the companion program that normally schedules compactions.
//! Core may compact history by itself only while no sidecar is present. Before a first start, the
//! sidecar also reports whether it has found an earlier store.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use metastore_messages::admin::ObserveRequest;
use parking_lot::Mutex;

/// A sidecar whose call is overdue by this time counts as gone, and no longer keeps core from
/// compacting.
const GONE_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Sidecar {
    last_call: Mutex<Option<ObserveRequest>>,
    /// The seconds since the last call, or since the store was opened. They are counted rather than
    /// read from a clock, so that a pause of core is not included.
    silent_seconds: AtomicU64,
    has_sent_settings: AtomicBool,
    wants_evidence: AtomicBool,
    objection: Mutex<Option<String>>,
}

impl Sidecar {
    pub fn note_call(&self, request: ObserveRequest) {
        *self.last_call.lock() = Some(request);
        self.silent_seconds.store(0, Ordering::Relaxed);
    }

    pub fn note_settings(&self) {
        self.has_sent_settings.store(true, Ordering::Relaxed);
    }

    /// Sets whether the sidecar is to look for an earlier store.
    pub fn want_evidence(&self, is_wanted: bool) {
        self.wants_evidence.store(is_wanted, Ordering::Relaxed);
    }

    /// Records why the sidecar allows no empty store. Returns whether it is to keep looking.
    pub fn note_objection(&self, objection: String) -> bool {
        *self.objection.lock() = Some(objection);
        self.wants_evidence.load(Ordering::Relaxed)
    }

    /// The sidecar's last objection to an empty store. It is empty if the sidecar allows one, and
    /// `None` if no sidecar has reported.
    pub fn objection(&self) -> Option<String> {
        self.objection.lock().clone()
    }

    /// To be called each second.
    pub fn count_second(&self) {
        self.silent_seconds.fetch_add(1, Ordering::Relaxed);
    }

    /// The sidecar's last request, or `None` if no sidecar has called since the start.
    pub fn last_call(&self) -> Option<ObserveRequest> {
        self.last_call.lock().clone()
    }

    /// How long the sidecar's next call has been overdue.
    pub fn silence(&self) -> Duration {
        let interval_ms = self.last_call.lock().as_ref().map_or(0, |call| call.interval_ms);
        let silence = Duration::from_secs(self.silent_seconds.load(Ordering::Relaxed));
        silence.saturating_sub(Duration::from_millis(interval_ms))
    }

    /// Whether a sidecar has sent settings to core. Such a sidecar counts as present until core
    /// exits, even if it falls silent. It sends only the settings that concern core, so a
    /// compaction by core could keep less history than the sidecar's other settings require.
    pub fn has_sent_settings(&self) -> bool {
        self.has_sent_settings.load(Ordering::Relaxed)
    }

    pub fn is_present(&self) -> bool {
        let has_called = self.last_call.lock().is_some();
        self.has_sent_settings() || (has_called && self.silence() < GONE_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_sidecar_is_gone_unless_it_has_sent_settings() {
        let sidecar = Sidecar::default();
        let wait = |seconds| (0..seconds).for_each(|_| sidecar.count_second());
        assert!(!sidecar.is_present());
        wait(100);
        sidecar.note_call(ObserveRequest { interval_ms: 5000, ..ObserveRequest::default() });
        wait(35);
        assert!(sidecar.is_present() && sidecar.silence().as_secs() == 30);
        wait(30);
        assert!(!sidecar.is_present());
        sidecar.note_settings();
        wait(6000);
        assert!(sidecar.is_present());
    }
}
