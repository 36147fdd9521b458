//! Computes how many permits exist. A permit is a slot in the proposal queue, and `permits.rs`
//! hands them out. Small and large writes use separate lanes.
//!
//! A write holds its permits while it is being committed. If the other members are distant or the
//! disk is slow, more permits are needed to reach the same rate of writes.

use std::time::Duration;

/// The base number of permits is enough for a commit latency of 3 ms. Each further 3 ms add that
/// number again.
const LATENCY_PER_SCALE: Duration = Duration::from_millis(3);
/// The permits that each lane gets, whatever the other lane holds: about 100 kB.
pub(super) const LANE_MIN: usize = 16;
/// The base limit on the permits of all large writes while small writes are queued too: about 2 MB.
/// A small write waits for the large writes before it, and larger batches would hardly be more
/// efficient.
pub(super) const LARGE_BESIDE_SMALL: usize = 300;

/// [`LARGE_BESIDE_SMALL`] is enough for syncs of up to 8 ms. A disk that is limited by its
/// bandwidth needs about that long for 2 MB, and a larger group would only delay the small writes.
const SYNC_PER_SCALE: Duration = Duration::from_millis(8);

/// The lowest bandwidth that a disk is assumed to have: 100 MB/s.
const BYTES_PER_MICROSECOND: usize = 100;

/// Updates `known`, the estimate of the fixed part of a sync's duration, after a sync of up to
/// `bytes` has taken `sync`.
///
/// The fixed part is at most `sync`, and at least `sync` minus the time to write the bytes. The
/// estimate moves only as far as needed to lie in that range. Otherwise a sync that was slow
/// because of its size would raise the limit, and allow even larger syncs.
pub(super) fn sync_without_bytes(known: Duration, sync: Duration, bytes: usize) -> Duration {
    let writing = Duration::from_micros((bytes / BYTES_PER_MICROSECOND) as u64);
    known.clamp(sync.saturating_sub(writing), sync)
}

/// The limit on the permits of all large writes while small writes are queued too. It grows with
/// the duration of a sync and with `distance_scale` (a result of [`scale`]): a small write waits
/// for a sync and a round trip in any case, so the large writes may use that time.
pub(super) fn large_beside_small(distance_scale: usize, sync: Duration) -> usize {
    let for_sync = LARGE_BESIDE_SMALL as u128 * sync.as_micros() / SYNC_PER_SCALE.as_micros();
    let for_distance = LARGE_BESIDE_SMALL * distance_scale.saturating_sub(1);
    usize::try_from(for_sync)
        .unwrap_or(usize::MAX)
        .max(LARGE_BESIDE_SMALL)
        .saturating_add(for_distance)
}

/// The factor by which the permits are multiplied to keep the rate of writes when other members are
/// up to `round_trip` away. It is at least 1, and at most `most`, which is what the memory allows.
pub(super) fn scale(round_trip: Duration, is_leader: bool, most: usize) -> usize {
    // A follower first sends the write to the leader.
    let latency = if is_leader { round_trip } else { 2 * round_trip };
    let wanted = latency.as_micros() / LATENCY_PER_SCALE.as_micros();
    usize::try_from(wanted).unwrap_or(most).min(most).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_follow_the_round_trip_as_far_as_the_memory_allows() {
        let at = |ms, is_leader, most| scale(Duration::from_millis(ms), is_leader, most);
        assert_eq!([0, 2, 12, 48].map(|ms| at(ms, true, 8)), [1, 1, 4, 8]);
        assert_eq!(at(6, false, 8), 4, "a follower");
        assert_eq!(at(48, false, 1), 1, "a small pod");
    }
}
