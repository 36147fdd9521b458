//! Runs reads that may wait for the disk on pool threads, a limited number at a time.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::status;
use crate::replica::Unreadable;

/// Limits how many reads of one kind run at the same time. Further reads wait for a permit.
#[derive(Debug)]
pub struct ReadPool(Arc<Semaphore>);

/// A read that is running or waiting for a permit. Dropping this value cancels the read if it has
/// not started yet.
#[derive(Debug)]
pub struct PendingRead<T>(JoinSet<Result<T, Status>>);

impl ReadPool {
    pub fn new(permits: usize) -> Self {
        Self(Arc::new(Semaphore::new(permits)))
    }

    /// Waits for a permit, then runs `read` on a pool thread. The wait ends at `deadline`, or when
    /// the future is dropped because the client has cancelled the call.
    pub async fn read<T: Send + 'static>(
        &self,
        deadline: Option<Instant>,
        read: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
    ) -> Result<T, Status> {
        self.start(deadline, read).finish().await?.map_err(|error| status::unreadable(&error))
    }

    /// Starts a read that proceeds while the caller does something else.
    pub fn start<T: Send + 'static>(
        &self,
        deadline: Option<Instant>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> PendingRead<T> {
        let waiting = Arc::clone(&self.0).acquire_owned();
        PendingRead::spawn(async move {
            let permit = match deadline {
                Some(deadline) => timeout_at(deadline, waiting)
                    .await
                    .map_err(|_late| status::DEADLINE_EXCEEDED)?,
                None => waiting.await,
            };
            on_pool_thread(move || {
                // The permit is held until the read ends, even if the client cancels the call.
                let _permit = permit;
                read()
            })
            .await
        })
    }

    /// Holds that many permits until the result is dropped.
    #[cfg(test)]
    pub async fn occupy(&self, permits: usize) -> tokio::sync::SemaphorePermit<'_> {
        self.0.acquire_many(permits.try_into().unwrap()).await.unwrap()
    }
}

impl<T: Send + 'static> PendingRead<T> {
    /// Runs `read` in a separate task, so that it proceeds even if the caller is not polled. A
    /// stream is not polled while its client does not read, and would otherwise block other calls
    /// that wait for the same read or for its permit.
    pub fn spawn(read: impl Future<Output = Result<T, Status>> + Send + 'static) -> Self {
        let mut task = JoinSet::new();
        task.spawn(read);
        Self(task)
    }

    pub async fn finish(mut self) -> Result<T, Status> {
        match self.0.join_next().await {
            Some(Ok(read)) => read,
            Some(Err(_)) | None => Err(status::STOPPED.into()),
        }
    }
}

/// Runs a read on a pool thread, without a permit.
pub async fn on_pool<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Unreadable> + Send + 'static,
) -> Result<T, Status> {
    on_pool_thread(read).await?.map_err(|error| status::unreadable(&error))
}

/// Like [`on_pool`], but returns the result of `read` as it is, without converting its error to a
/// status. It fails only if the worker is stopping.
pub async fn on_pool_thread<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    spawn_blocking(read).await.map_err(|_stopping| status::STOPPED.into())
}
