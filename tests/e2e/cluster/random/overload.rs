//! Takes the machine's CPU time away from the members, their sidecars and the clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use metastore_tests::member::START_LIMIT;

/// The test may wait for a program to stop. At least half of that wait is without overload.
pub(super) const OVERLOAD_MAX: Duration = Duration::from_secs(START_LIMIT.as_secs() / 2);

/// Threads that only use CPU time, until this is dropped or [`OVERLOAD_MAX`] has passed.
pub(super) struct Overload {
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Overload {
    pub(super) fn start(threads_per_cpu: usize) -> Self {
        let end = Instant::now() + OVERLOAD_MAX;
        let is_over = Arc::new(AtomicBool::new(false));
        let spawn = |_| {
            let is_over = Arc::clone(&is_over);
            thread::spawn(move || while !is_over.load(Ordering::Relaxed) && Instant::now() < end {})
        };
        let cpus = thread::available_parallelism().unwrap().get();
        Self { threads: (0..cpus * threads_per_cpu).map(spawn).collect(), is_over }
    }
}

impl Drop for Overload {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
    }
}
