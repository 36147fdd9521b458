//! Memory and processor time of the sidecar's process. The standard metrics `process_…` in the same
//! scrape describe core.

use std::future::pending;
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{Counter, Gauge};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System, get_current_pid};
use tokio::time::sleep;
use tracing::warn;

use super::families::{VALID, gauge, opts};

/// The process is measured every 5 s. Prometheus rarely scrapes more often.
const INTERVAL: Duration = Duration::from_secs(5);

/// Clones share their values.
#[derive(Clone)]
pub struct ProcessMetrics {
    memory: Gauge,
    cpu: Counter,
}

impl Default for ProcessMetrics {
    fn default() -> Self {
        let cpu = opts("cpu_seconds_total", "Processor time that the sidecar has used.");
        Self {
            memory: gauge("resident_memory_bytes", "Memory of the sidecar's process."),
            cpu: Counter::with_opts(cpu).expect(VALID),
        }
    }
}

impl ProcessMetrics {
    /// The collectors, for the caller to register once.
    pub fn families(&self) -> [Box<dyn Collector>; 2] {
        [Box::new(self.memory.clone()), Box::new(self.cpu.clone())]
    }

    /// Measures every 5 s until dropped.
    pub async fn run(self) {
        let (mut system, pid) = match (System::new(), get_current_pid()) {
            (Ok(system), Ok(pid)) => (system, pid),
            _ => {
                warn!("the sidecar cannot measure its own memory and processor time");
                return pending().await;
            }
        };
        loop {
            self.measure(&mut system, pid);
            sleep(INTERVAL).await;
        }
    }

    /// Reads two files of `/proc`, which takes microseconds.
    fn measure(&self, system: &mut System, pid: Pid) {
        let figures = ProcessRefreshKind::nothing().with_memory().with_cpu().without_tasks();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, figures);
        let Some(process) = system.process(pid) else { return };
        self.memory.set(process.memory() as f64);
        let used = Duration::from_millis(process.accumulated_cpu_time()).as_secs_f64();
        self.cpu.inc_by((used - self.cpu.get()).max(0.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_memory_and_time() {
        let mut system = System::new().unwrap();
        let pid = get_current_pid().unwrap();
        let metrics = ProcessMetrics::default();
        let mut sum = 0_u64;
        while metrics.cpu.get() <= 0.0 {
            sum = (0..1_000_000).fold(sum, |sum, number| std::hint::black_box(sum ^ number));
            metrics.measure(&mut system, pid);
        }
        let memory = metrics.memory.get();
        assert!((1e5..1e10).contains(&memory), "{memory} bytes");
        assert!(metrics.cpu.get() < 1e4, "{} s", metrics.cpu.get());
    }
}
