//! Which watches fetch the revisions that a standby lacks.
//!
//! etcd sends a lagging watcher 1,000 revisions in each pass. A pass reads all newer history under
//! the lock that writes need, and serves all lagging watchers. So one watch would be slow and stall
//! the source's writers, and many watches with staggered starts need few passes.

/// The revisions that etcd sends in one pass.
const SEGMENT_REVISIONS: i64 = 1000;
const SEGMENTS_MIN: usize = 4;
pub const SEGMENTS_MAX: usize = 32;
/// The memory for revisions that are received and not proposed yet.
pub const BUFFER_BYTES: usize = 32 << 20;

/// The revisions of one watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    pub first: i64,
    /// `None`: the watch goes on with new revisions.
    pub last: Option<i64>,
}

/// The watches to open together, for revisions from `next` on. `newest` is the source's revision,
/// and `revision_bytes` an estimate of the memory of one.
pub fn segments(next: i64, newest: i64, revision_bytes: usize) -> Vec<Segment> {
    let segment_bytes = revision_bytes.max(1).saturating_mul(SEGMENT_REVISIONS as usize);
    let most = (BUFFER_BYTES / segment_bytes).clamp(SEGMENTS_MIN, SEGMENTS_MAX);
    let from = |first: i64| {
        let last = first.saturating_add(SEGMENT_REVISIONS - 1);
        Segment { first, last: (last < newest).then_some(last) }
    };
    std::iter::successors(Some(from(next)), |it| Some(from(it.last? + 1))).take(most).collect()
}

/// Whether a watch without an end is to be replaced by new segments, because it has received
/// `revision` when the source was at `newest`.
pub const fn has_fallen_behind(revision: i64, newest: i64) -> bool {
    newest.saturating_sub(revision) > 4 * SEGMENT_REVISIONS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_gap_needs_one_watch() {
        for newest in [9, 10, 1009] {
            assert_eq!(segments(10, newest, 100), [Segment { first: 10, last: None }]);
        }
    }

    #[test]
    fn segments_adjoin_and_only_the_one_with_the_newest_revision_is_open() {
        let planned = segments(10, 2010, 100);
        let bounds: Vec<_> = planned.iter().map(|it| (it.first, it.last)).collect();
        assert_eq!(bounds, [(10, Some(1009)), (1010, Some(2009)), (2010, None)]);
    }

    #[test]
    fn larger_revisions_get_fewer_watches() {
        let counts = [0, 4096, usize::MAX].map(|bytes| segments(1, 1 << 40, bytes).len());
        assert_eq!(counts, [SEGMENTS_MAX, 8, SEGMENTS_MIN]);
    }
}
