//! The clocks of the process. The `domain` crate never reads a clock: its callers pass the time as
//! an argument.

use std::sync::OnceLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// The zero point of the monotonic clock, which is the moment of its first use.
fn start() -> Instant {
    static START: OnceLock<Instant> = OnceLock::new();
    *START.get_or_init(Instant::now)
}

/// Microseconds since about the start of the process; never goes back.
pub fn monotonic_us() -> i64 {
    i64::try_from(start().elapsed().as_micros()).unwrap_or(i64::MAX)
}

/// Milliseconds since about the start of the process; never goes back.
pub fn monotonic_ms() -> i64 {
    monotonic_us() / 1000
}

/// What [`monotonic_ms`] returns at `moment`.
pub fn monotonic_ms_at(moment: Instant) -> i64 {
    i64::try_from(moment.saturating_duration_since(start()).as_millis()).unwrap_or(i64::MAX)
}

/// The wall-clock time, in milliseconds since the epoch. This clock may jump while core runs, so
/// leases and timeouts do not use it. It serves for the expiry of certificates and JWTs, for
/// timestamps, to compare the members' clocks, and to initialize the clock of a new store
/// (`replica/timing/steady_time.rs`).
pub fn unix_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
