//! A cache of key counts for paginated lists. Each count is the number of keys that a range
//! contained before a position in the history.
//!
//! A client reads all pages of a list at one revision, and each response reports the number of keys
//! from its page to the end of the range. Counting at an older revision is expensive: it reads
//! either all creations and deletions since then, or the rest of the range. But a count at a
//! revision never changes, so each page caches the count for the next page.

use std::collections::VecDeque;

use metastore_domain::{KeyRange, Revision};
use parking_lot::Mutex;

/// The maximum number of cached counts. The oldest count is evicted first, and its list then has to
/// count its keys again.
const COUNTS_MAX: usize = 256;
/// A count is not cached if the start and the end of its range are longer than this together. That
/// limits the cache to about 1 MiB.
const BOUNDS_BYTES_MAX: usize = 4 << 10;

/// The cached counts, oldest first.
#[derive(Debug, Default)]
pub(super) struct PageCounts(Mutex<VecDeque<PageCount>>);

#[derive(Debug)]
struct PageCount {
    before: Revision,
    range: KeyRange,
    count: i64,
}

impl PageCounts {
    /// Removes and returns a cached count. A list reads each page only once.
    pub(super) fn take(&self, before: Revision, range: &KeyRange) -> Option<i64> {
        let mut counts = self.0.lock();
        let at = counts.iter().rposition(|page| page.before == before && page.range == *range)?;
        counts.remove(at).map(|page| page.count)
    }

    /// Caches the count for the next page of a list, which reads `range`.
    pub(super) fn note(&self, before: Revision, range: &KeyRange, count: i64) {
        if range.start().len() + range.end().map_or(0, |end| end.len()) > BOUNDS_BYTES_MAX {
            return;
        }
        let range = range.detached();
        let mut counts = self.0.lock();
        if counts.len() == COUNTS_MAX {
            counts.pop_front();
        }
        counts.push_back(PageCount { before, range, count });
    }
}
