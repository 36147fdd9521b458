//! Waits for a condition, with a deadline. Tests wait in no other way.

use std::time::Duration;

use tokio::time::Instant;

const PAUSE: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The first `Some` of `check`; panics with `what` when there is none within `limit`.
///
/// It fails only when a check that began after the deadline finds nothing. An earlier check may
/// have been slow because the machine is busy, and its result may be old.
pub async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Option<T>,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        let begun = Instant::now();
        if let Some(found) = check().await {
            return found;
        }
        assert!(begun < deadline, "not within {limit:?}: {what}");
        // An expensive check, such as one of `/metrics`, would otherwise take half of a core.
        tokio::time::sleep((4 * begun.elapsed()).clamp(PAUSE, PAUSE_MAX)).await;
    }
}

/// The pause between two attempts.
pub async fn pause() {
    tokio::time::sleep(PAUSE).await;
}

/// Panics unless `check` holds for the whole `span`.
pub async fn throughout(what: &str, span: Duration, mut check: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + span;
    while Instant::now() < end {
        assert!(check().await, "did not hold for {span:?}: {what}");
        pause().await;
    }
}
