//! Long reads run on pool threads beside the workers. Each kind of read has its own queue
//! (a [`ReadPool`]), so that reads that take seconds delay only reads of the same kind.
//!
//! A worker makes short reads itself, because a switch to another thread costs more than a cached
//! read. But while it waits for the disk, all its connections wait. So after a read has missed the
//! page cache, short reads run on pool threads too.

use std::sync::Arc;

use metastore_domain::Fault;
use metastore_domain::effects::StoredRows;
use tonic::Status;

use crate::api::read_pool::{ReadPool, on_pool_thread};
use crate::api::status;
use crate::api::telemetry::record::CallRecord;
use crate::disk::cache_misses::CacheMisses;
use crate::replica::Unreadable;

/// At least this many reads of a kind run at the same time.
const PERMITS_MIN: usize = 4;
const HASH_PERMITS: usize = 1;
/// The most short reads that run at the same time for connections that miss the page cache. The
/// limit is low, because a few such reads already saturate a typical cloud volume, and each of them
/// delays the syncs of the log.
const AFTER_MISS_PERMITS: usize = 8;
/// The threads for a worker's preloads (`watchers/preload.rs`): one for live watchers, and one for
/// lagging watchers.
const PRELOADS: usize = 2;

/// The read pools of a member.
#[derive(Debug)]
pub struct ReadPools {
    /// Hashes of all keys: one at a time.
    pub hashes: ReadPool,
    /// Responses with many keys.
    pub lists: ReadPool,
    /// Single messages of a stream, which must not wait behind the counting or sorting of a list.
    pub messages: ReadPool,
    /// Transactions that only read, and the responses of transactions that write.
    pub txns: ReadPool,
    /// Reads that count the keys that a transaction compares, or that compute the growth of a
    /// transaction near a quota.
    pub compares: ReadPool,
    /// Short reads that were moved off a worker because of recent cache misses, for connections
    /// that have not missed the page cache themselves.
    short: ReadPool,
    /// Short reads for connections that have recently missed the page cache.
    short_after_miss: ReadPool,
    /// Records whether any worker has recently missed the page cache. All workers share it.
    pub misses: Arc<CacheMisses>,
    /// Pool threads of each worker: one for each read that the pools may run at once, and
    /// at least 4 more for other blocking work.
    pub threads: usize,
}

impl Default for ReadPools {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let permits = cores.max(PERMITS_MIN);
        // `lists`, `messages`, `txns`, `compares` and `short` each have `permits` permits.
        let pool_reads = HASH_PERMITS + 5 * permits + AFTER_MISS_PERMITS;
        let other_blocking_work = permits;
        Self {
            hashes: ReadPool::new(HASH_PERMITS),
            lists: ReadPool::new(permits),
            messages: ReadPool::new(permits),
            txns: ReadPool::new(permits),
            compares: ReadPool::new(permits),
            short: ReadPool::new(permits),
            short_after_miss: ReadPool::new(AFTER_MISS_PERMITS),
            misses: Arc::default(),
            threads: pool_reads + PRELOADS + other_blocking_work,
        }
    }
}

impl ReadPools {
    /// Reads a few rows: at once on this thread, unless that would probably wait for the disk.
    pub async fn read_short<T: Send + 'static>(
        &self,
        call: Option<&CallRecord>,
        read: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        if self.misses.are_recent() {
            // The rare wait is boxed, so that it does not make the future of every call larger.
            return Box::pin(self.read_short_on_pool(call, read)).await;
        }
        self.misses.track(read).map_err(|error| status::unreadable(&error))
    }

    /// Reads a few rows on a pool thread.
    pub async fn read_short_on_pool<T: Send + 'static>(
        &self,
        call: Option<&CallRecord>,
        read: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        let connection = call.map(|call| Arc::clone(&call.connection));
        let has_missed =
            connection.as_ref().is_some_and(|connection| connection.misses.are_recent());
        let pool = if has_missed { &self.short_after_miss } else { &self.short };
        let misses = Arc::clone(&self.misses);
        // A miss is recorded both for the member and for the connection.
        let read = move || {
            let own_misses = connection.as_ref().map(|connection| &connection.misses);
            misses.track_for_both(own_misses, read)
        };
        pool.read(call.and_then(|call| call.deadline), read).await
    }

    /// Estimates whether a read covers few rows or many. `are_few` decides that, and is run as a
    /// short read.
    pub async fn estimate_rows(
        &self,
        call: Option<&CallRecord>,
        are_few: impl FnOnce() -> Result<bool, Fault> + Send + 'static,
    ) -> Result<StoredRows, Status> {
        self.read_short(call, move || Ok(StoredRows::few_if(are_few()?))).await
    }

    /// Runs `read` where it delays no other client. `rows` says how many stored rows it covers,
    /// which decides the thread. A read of many rows runs in `long_pool`.
    pub async fn read_rows<T: Send + 'static>(
        &self,
        rows: StoredRows,
        long_pool: &ReadPool,
        call: Option<&CallRecord>,
        read: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        match rows {
            StoredRows::None => read().map_err(|error| status::unreadable(&error)),
            StoredRows::Few => self.read_short(call, read).await,
            StoredRows::Many => long_pool.read(call.and_then(|call| call.deadline), read).await,
        }
    }

    /// Reads for all watchers of a worker: on a pool thread while misses are recent, and otherwise
    /// on this one. It takes no permit, so events do not wait behind gets. Returns `None` if the
    /// worker is stopping.
    pub async fn read_events<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        if !self.misses.are_recent() {
            return Some(self.misses.track(read));
        }
        let misses = Arc::clone(&self.misses);
        on_pool_thread(move || misses.track(read)).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn a_caller_that_is_no_longer_polled_keeps_no_permit() {
        let read_pools = ReadPools::default();
        let (end, ended) = mpsc::channel::<()>();
        let mut long = Box::pin(read_pools.hashes.read(None, move || Ok(ended.recv().is_err())));
        let mut abandoned = Box::pin(read_pools.hashes.read(None, || Ok(())));
        assert!((&mut long).now_or_never().is_none());
        assert!((&mut abandoned).now_or_never().is_none());
        drop(end);
        assert!(long.await.unwrap());
        let deadline = Some(Instant::now() + Duration::from_secs(30));
        read_pools.hashes.read(deadline, || Ok(())).await.unwrap();
    }

    #[tokio::test]
    async fn a_long_read_delays_only_reads_of_its_kind() {
        let read_pools = ReadPools::default();
        let (end, ended) = mpsc::channel::<()>();
        // Lasts until `end` is dropped.
        let long = read_pools.hashes.read(None, move || Ok(ended.recv().is_err()));
        let same_kind = read_pools.hashes.read(None, || Ok(()));
        tokio::pin!(long, same_kind);
        for _ in 0..10 {
            tokio::select! {
                biased;
                _ended = &mut long => panic!("it still waits"),
                _done = &mut same_kind => panic!("there is no permit"),
                other = read_pools.lists.read(None, || Ok("done")) => assert_eq!(other.unwrap(), "done"),
            }
        }
        let soon = Some(Instant::now() + Duration::from_millis(1));
        let late = read_pools.hashes.read(soon, || Ok(())).await.unwrap_err();
        assert_eq!(late.code(), tonic::Code::DeadlineExceeded);
        drop(end);
        assert!(long.await.unwrap());
        same_kind.await.unwrap();
    }
}
