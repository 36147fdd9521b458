//! Starts threads, with and without a runtime for the network.

use std::sync::mpsc::sync_channel;
use std::thread::{Builder, JoinHandle};

use tokio::runtime::Runtime;

use crate::domain::Fault;

pub(super) fn spawn(
    name: String,
    work: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, Fault> {
    let spawned = Builder::new().name(name.clone()).spawn(work);
    spawned.map_err(|error| {
        Fault::system(format!("cannot start the thread {name}: {error}; allow core more threads"))
    })
}

/// Starts a thread that serves the network. Returns when its runtime is there: without one the
/// thread would leave its clients without a response.
pub(super) fn spawn_serving(
    name: String,
    pool_threads: usize,
    work: impl FnOnce(Runtime) + Send + 'static,
) -> Result<(), Fault> {
    let (sender, made) = sync_channel(1);
    spawn(name, move || match runtime(pool_threads) {
        Ok(runtime) => {
            drop(sender.send(Ok(())));
            work(runtime);
        }
        Err(fault) => drop(sender.send(Err(fault))),
    })?;
    made.recv().unwrap_or_else(|_gone| Err(Fault::system("a thread ended when it was started")))
}

pub(super) fn runtime(pool_threads: usize) -> Result<Runtime, Fault> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(pool_threads)
        .build();
    runtime.map_err(|error| {
        Fault::system(format!(
            "a thread cannot wait for the network: {error}; allow core more open files"
        ))
    })
}
