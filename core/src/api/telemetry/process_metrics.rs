//! The metrics that every process has: memory, open files, threads, start time, processor time.

use prometheus::core::{Collector, Desc};
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::MetricFamily;
use prometheus::{Counter, IntGauge, Opts};
use rustix::time::{ClockId, clock_gettime};

const CPU: &str = "process_cpu_seconds_total";

/// The process metrics of the Prometheus library, with two changes. CPU time is reported in
/// fractions of a second; the library counts whole seconds, so the rate of an idle process would be
/// 0 for a minute and then jump. The number of open files and its limit are also exported under the
/// additional names that etcd uses.
pub(super) struct ProcessMetrics {
    others: ProcessCollector,
    cpu: Counter,
    /// The name of a metric of the library, and the gauge that repeats it under etcd's name.
    files: [(&'static str, IntGauge); 2],
}

impl ProcessMetrics {
    pub(crate) fn new() -> Result<Self, prometheus::Error> {
        let help = "Total user and system CPU time spent in seconds.";
        let cpu = Counter::with_opts(Opts::new(CPU, help))?;
        let used = IntGauge::new("os_fd_used", "Open file descriptors.")?;
        let limit = IntGauge::new("os_fd_limit", "Most file descriptors that may be open.")?;
        let files = [("process_open_fds", used), ("process_max_fds", limit)];
        Ok(Self { others: ProcessCollector::for_self(), cpu, files })
    }
}

impl Collector for ProcessMetrics {
    fn desc(&self) -> Vec<&Desc> {
        let files = self.files.iter().flat_map(|(_, gauge)| gauge.desc());
        self.others.desc().into_iter().chain(files).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.others.collect();
        families.retain(|family| family.name() != CPU);
        let used = clock_gettime(ClockId::ProcessCPUTime);
        #[expect(clippy::cast_precision_loss, reason = "seconds, for people")]
        let seconds = used.tv_sec as f64 + used.tv_nsec as f64 / 1e9;
        self.cpu.inc_by((seconds - self.cpu.get()).max(0.0));
        families.extend(self.cpu.collect());
        for (name, gauge) in &self.files {
            let same = families.iter().find(|family| family.name() == *name);
            if let Some(metric) = same.and_then(|family| family.get_metric().first()) {
                gauge.set(metric.get_gauge().get_value() as i64);
                families.extend(gauge.collect());
            }
        }
        families
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cpu(metrics: &ProcessMetrics) -> f64 {
        let families = metrics.collect();
        let of_cpu: Vec<_> = families.iter().filter(|family| family.name() == CPU).collect();
        let [family] = of_cpu[..] else { panic!("{} families", of_cpu.len()) };
        family.get_metric()[0].get_counter().get_value()
    }

    #[test]
    fn processor_time_is_counted_in_fractions() {
        let metrics = ProcessMetrics::new().unwrap();
        let before = cpu(&metrics);
        let mut sum = 0u64;
        while cpu(&metrics) < before + 0.01 {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        let after = cpu(&metrics);
        assert!(after < before + 1.0, "{before} then {after}");
    }
}
