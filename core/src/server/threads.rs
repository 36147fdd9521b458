//! Starts named threads, with or without a tokio runtime.

use std::sync::mpsc::sync_channel;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use metastore_domain::Fault;
use tokio::runtime::Runtime;

/// An idle thread of tokio's blocking pool ends after this time. mimalloc keeps about 1 MiB for
/// each thread until the thread ends.
const POOL_KEEP_ALIVE: Duration = Duration::from_millis(500);

pub(super) fn spawn(
    name: String,
    work: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, Fault> {
    let spawned = Builder::new().name(name.clone()).spawn(work);
    spawned.map_err(|error| {
        Fault::system(format!("cannot start the thread {name}: {error}; allow core more threads"))
    })
}

/// Starts a thread that runs `work` with a new runtime, whose blocking pool has at most
/// `pool_threads` threads. This waits until the runtime is built, so that a failure reaches the
/// caller instead of leaving clients without a response.
pub(super) fn spawn_serving(
    name: String,
    pool_threads: usize,
    work: impl FnOnce(Runtime) + Send + 'static,
) -> Result<(), Fault> {
    spawn_serving_on_threads(name, 1, pool_threads, work)
}

/// Like [`spawn_serving`], but if `threads` is more than 1, the runtime runs its tasks on that many
/// additional worker threads.
pub(super) fn spawn_serving_on_threads(
    name: String,
    threads: usize,
    pool_threads: usize,
    work: impl FnOnce(Runtime) + Send + 'static,
) -> Result<(), Fault> {
    let (sender, build_result) = sync_channel(1);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    if threads > 1 {
        builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(threads).thread_name(&name);
    }
    spawn(name, move || match build(builder, pool_threads) {
        Ok(runtime) => {
            drop(sender.send(Ok(())));
            work(runtime);
        }
        Err(fault) => drop(sender.send(Err(fault))),
    })?;
    build_result
        .recv()
        .unwrap_or_else(|_gone| Err(Fault::system("a thread ended when it was started")))
}

/// Builds a runtime that runs its tasks on the calling thread.
pub(super) fn runtime(pool_threads: usize) -> Result<Runtime, Fault> {
    build(tokio::runtime::Builder::new_current_thread(), pool_threads)
}

fn build(mut builder: tokio::runtime::Builder, pool_threads: usize) -> Result<Runtime, Fault> {
    builder.enable_all().max_blocking_threads(pool_threads).thread_keep_alive(POOL_KEEP_ALIVE);
    builder.build().map_err(|error| {
        Fault::system(format!(
            "a thread cannot wait for the network: {error}; allow core more open files"
        ))
    })
}
