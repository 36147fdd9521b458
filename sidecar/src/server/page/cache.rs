//! Caches the rendered status report for a second, in each form (HTML, text and JSON). Otherwise
//! many readers could keep the sidecar's only thread from answering probes.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use axum::body::Bytes;
use tokio::time::Instant;

use super::form::ReportFormat;

/// A document is rendered again after this time, which is also the default time between two calls
/// to core.
pub const CACHE_LIFETIME: Duration = Duration::from_secs(1);

/// The newest document of each form. All responses share its bytes.
#[derive(Default)]
pub(super) struct Cache(Mutex<BTreeMap<ReportFormat, (Instant, Bytes)>>);

impl Cache {
    /// Returns the cached document. If there is none or it has expired, calls `render` and caches
    /// the result.
    pub(super) fn get(&self, form: ReportFormat, render: impl FnOnce() -> Bytes) -> Bytes {
        let now = Instant::now();
        // A poisoned lock is safe to use, because a panic in `render` leaves the map unchanged.
        let mut documents = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, document)) = documents.get(&form)
            && now - *at < CACHE_LIFETIME
        {
            return document.clone();
        }
        let document = render();
        documents.insert(form, (now, document.clone()));
        document
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_form_is_rendered_once_a_second() {
        let cache = Cache::default();
        let rendered = std::cell::Cell::new(0);
        let ask = |form| {
            cache.get(form, || {
                rendered.set(rendered.get() + 1);
                Bytes::from(rendered.get().to_string())
            })
        };
        for _ in 0..100 {
            assert_eq!(
                (ask(ReportFormat::Html), ask(ReportFormat::Json)),
                ("1".into(), "2".into())
            );
        }
        advance(CACHE_LIFETIME - Duration::from_millis(1)).await;
        assert_eq!(ask(ReportFormat::Html), "1");
        advance(Duration::from_millis(1)).await;
        assert_eq!((ask(ReportFormat::Html), ask(ReportFormat::Html)), ("3".into(), "3".into()));
        assert_eq!(rendered.get(), 3);
    }
}
