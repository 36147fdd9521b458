//! Long reads run on pool threads beside the workers. Each kind of read has its own queue
//! (a [`ReadPool`]), so that reads that take seconds delay only reads of the same kind.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::api::status;
use crate::replica::Unreadable;

/// At least this many reads of a kind run at the same time.
const PERMITS_MIN: usize = 4;

/// The read pools of a member.
#[derive(Debug)]
pub struct ReadPools {
    /// Hashes of all keys: one at a time.
    pub hashes: ReadPool,
    /// Responses with many keys.
    pub lists: ReadPool,
    /// Transactions that only read, and the responses of transactions that write.
    pub txns: ReadPool,
    /// Counts of the keys that the compares of a transaction look at, and its growth near a quota.
    pub compares: ReadPool,
    /// Pool threads of each worker: one for each read that the pools may run at once, and
    /// at least 4 more for other blocking work.
    pub threads: usize,
}

impl Default for ReadPools {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let permits = cores.max(PERMITS_MIN);
        let pool = |permits| ReadPool(Arc::new(Semaphore::new(permits)));
        let [lists, txns, compares] = [permits; 3].map(pool);
        Self { hashes: pool(1), lists, txns, compares, threads: 1 + 4 * permits }
    }
}

/// Reads of one kind: a few run at the same time, the others wait.
#[derive(Debug)]
pub struct ReadPool(Arc<Semaphore>);

impl ReadPool {
    /// Runs a short read at once on this thread, and any other as [`Self::read`] does.
    pub async fn read_here_if<T: Send + 'static>(
        &self,
        is_short: bool,
        deadline: Option<Instant>,
        read: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        if is_short {
            return read().map_err(|error| status::unreadable(&error));
        }
        self.read(deadline, read).await
    }

    /// Waits for a permit, then reads on a pool thread. The wait ends when the client cancels the
    /// call, and at its deadline.
    pub async fn read<T: Send + 'static>(
        &self,
        deadline: Option<Instant>,
        read: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        let waiting = Arc::clone(&self.0).acquire_owned();
        let permit = match deadline {
            Some(deadline) => {
                timeout_at(deadline, waiting).await.map_err(|_late| status::DEADLINE_EXCEEDED)?
            }
            None => waiting.await,
        };
        on_pool(move || {
            // The permit is held until the read ends, even if the client cancels the call before.
            let _permit = permit;
            read()
        })
        .await
    }
}

/// Runs a read that may wait for the disk on a pool thread.
pub async fn on_pool<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
) -> Result<T, Status> {
    let read = tokio::task::spawn_blocking(read).await;
    read.map_err(|_stopping| status::STOPPED)?.map_err(|error| status::unreadable(&error))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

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
