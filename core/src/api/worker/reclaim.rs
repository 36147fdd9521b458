//! Lets a physical compaction or a defragmentation request that disk space be freed, and wait for
//! that. The thread `reclaim` does the work (`server/maintenance/reclaim.rs`).

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use tokio::sync::watch;

/// The space of compacted history that has been freed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Freed {
    /// The space has been freed up to this revision.
    pub revision: i64,
    /// This many of [`Reclaim::requested_defragmentations`] are completed.
    pub completed_defragmentations: u64,
    /// The disk was too full to free more. Core tries again each second.
    pub lacks_space: bool,
}

/// The requests to the thread `reclaim`, and its progress.
#[derive(Debug)]
pub struct Reclaim {
    /// The highest revision for which a physical compaction is waiting. Core starts to free the
    /// space up to this revision at once, even if the gain is small. It is -1 until the first
    /// physical compaction.
    pub wanted: AtomicI64,
    /// The number of defragmentations that clients have asked for.
    pub requested_defragmentations: AtomicU64,
    pub done: watch::Receiver<Freed>,
}

impl Reclaim {
    pub fn new(done: watch::Receiver<Freed>) -> Self {
        Self { wanted: AtomicI64::new(-1), requested_defragmentations: AtomicU64::new(0), done }
    }

    /// Like [`Self::wait`], but frees all space of compacted history and deleted rows, whatever
    /// that costs. Requests that arrive during a run share the next run. Returns `false` if the
    /// member is stopping.
    pub async fn defragment(&self) -> bool {
        let number = self.requested_defragmentations.fetch_add(1, Ordering::AcqRel) + 1;
        let is_over = |it: &Freed| it.completed_defragmentations >= number || it.lacks_space;
        self.done.clone().wait_for(is_over).await.is_ok()
    }

    /// Waits until the history up to `revision` has been freed, as far as that is worthwhile. Also
    /// returns if the disk is too full to free space, because the wait might otherwise never end.
    /// Returns `false` if the member is stopping.
    pub async fn wait(&self, revision: i64) -> bool {
        self.wanted.fetch_max(revision, Ordering::AcqRel);
        self.done.clone().wait_for(|it| it.revision >= revision || it.lacks_space).await.is_ok()
    }
}
