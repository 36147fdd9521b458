//! Reads this process's limits on open files, memory and CPU, divides them between the store and
//! the clients, and warns if they are too low. Each container of a pod has its own limits, so core
//! reads them itself rather than leaving that to the sidecar. `open_files.rs` divides the open
//! files.
//!
//! The warning about a slow disk is here too.

use std::time::Duration;

use metastore_domain::Fault;
use metastore_settings::{Finding, Settings};
use rustix::process::{Resource, getrlimit};
use rustix::thread::transparent_huge_pages_are_disabled;

use super::open_files;
use crate::cgroup::{self, ONE_CPU};
use crate::replica::MemberStatus;
use crate::store::engine::budget::{Budget, MEMORY_BESIDES_CACHE};

/// Without a memory limit, core sizes itself as if it had a quarter of the machine.
const MACHINE_MEMORY_DIVISOR: u64 = 4;
/// A fifth of the memory that RocksDB leaves, and at least 80 MiB, is set aside for the program,
/// the Raft log's buffers and the allocators' spare memory.
const PROGRAM_MEMORY_DIVISOR: u64 = 5;
const PROGRAM_BYTES_MIN: u64 = 80 << 20;
/// The minimum memory budget for clients if there is a memory limit, however low that limit is.
const CLIENT_BYTES_MIN: u64 = 64 << 20;
/// The minimum memory budget for clients if there is no memory limit.
const CLIENT_BYTES_UNLIMITED_MIN: u64 = 320 << 20;
/// The number of processors for a [`Budget`] of which only the memory sizes are used. Those do not
/// depend on it.
const ANY_PROCESSORS: u64 = 1;
/// Core warns if the median synced write takes longer than this, which is etcd's advice for its
/// log.
const SYNC_SLOW: Duration = Duration::from_millis(10);

/// The limits of a process. A field is `None` if there is no limit, or if the limit is not known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Limits {
    open_files: Option<u64>,
    pub memory_bytes: Option<u64>,
    cpu_thousandths: Option<u64>,
}

impl Limits {
    /// Raises the limit of open files as far as allowed, and returns the limits of this process.
    /// Fails if the configured cache is larger than the machine's memory, and warns if transparent
    /// huge pages are still on.
    pub(super) fn raise_and_read(settings: &Settings) -> Result<Self, Fault> {
        check_cache(settings)?;
        // The process has tried to disable huge pages at its start. This reports a failure.
        if transparent_huge_pages_are_disabled() != Ok(true) {
            tracing::warn!("huge pages stay on, so core may need much more memory");
        }
        Ok(Self { open_files: open_files::raise_limit(), ..cgroup_limits() })
    }

    /// The memory by which core sizes itself.
    fn memory(&self, machine_bytes: u64) -> u64 {
        self.memory_bytes.unwrap_or(machine_bytes / MACHINE_MEMORY_DIVISOR).min(machine_bytes)
    }

    /// What the store may use within these limits, on a machine of this size.
    fn budget(&self, settings: &Settings, machine_bytes: u64, processors: u64) -> Budget {
        let memory = self.memory(machine_bytes);
        let Some(cache) = settings.store.block_cache_bytes else {
            return Budget::of_process(memory, processors);
        };
        // The memtables must not grow into the memory that was given to the cache.
        Budget::of_process(memory.saturating_sub(cache), processors).with_cache(cache)
    }

    /// Returns the memory that core may use on behalf of clients: what remains after the store and
    /// the program itself.
    fn client_memory(&self, settings: &Settings, machine_bytes: u64) -> u64 {
        let store = self.budget(settings, machine_bytes, ANY_PROCESSORS);
        let store_bytes = store.cache_bytes_max.saturating_add(store.memtable_bytes_max);
        let left = self.memory(machine_bytes).saturating_sub(store_bytes);
        let least =
            if self.memory_bytes.is_some() { CLIENT_BYTES_MIN } else { CLIENT_BYTES_UNLIMITED_MIN };
        let program_bytes = PROGRAM_BYTES_MIN.max(left / PROGRAM_MEMORY_DIVISOR);
        left.saturating_sub(program_bytes).max(least)
    }

    /// A warning for each limit that is too low.
    pub(super) fn warnings(&self, settings: &Settings) -> Vec<Finding> {
        let found = [
            self.open_files.and_then(open_files::warning),
            self.memory_warning(settings),
            self.cpu_warning(),
        ];
        found.into_iter().flatten().collect()
    }

    /// How many clients may be connected at once. Each needs an open file, and the store must
    /// always get those that it needs. `threads` is the number of serving threads.
    pub(super) fn connections_max(&self, threads: usize) -> Result<usize, Fault> {
        open_files::connections_max(self.open_files.unwrap_or(u64::MAX), threads)
    }

    fn memory_warning(&self, settings: &Settings) -> Option<Finding> {
        // Only the cgroup's limit matters here, so the machine counts as unlimited.
        let cache = self.budget(settings, u64::MAX, ANY_PROCESSORS).cache_bytes_max;
        let needed = cache.saturating_add(MEMORY_BESIDES_CACHE);
        let limit = self.memory_bytes.filter(|limit| *limit < needed)?;
        let limit = limit >> 20;
        let needed = needed >> 20;
        let reason = format!(
            "with this cache core may need {needed}MiB, and is killed or throttled beyond \
             {limit}MiB (the limit of its cgroup)"
        );
        let remedy = format!("set a smaller cache, or allow the container {needed}MiB or more");
        Some(settings.finding("METASTORE_BLOCK_CACHE_BYTES", reason, remedy))
    }

    fn cpu_warning(&self) -> Option<Finding> {
        let limit = self.cpu_thousandths.filter(|limit| *limit < ONE_CPU)?;
        let reason = format!("the CPU limit is {limit}m: core pauses each time it is used up");
        let remedy = "allow the container one processor or more, or set no limit";
        Some(Finding::of_name("cgroup CPU quota", reason, remedy))
    }
}

/// Returns the memory from which the size of the proposal queue is derived: core's memory, less the
/// block cache if its size is configured.
pub(super) fn queue_memory(settings: &Settings) -> u64 {
    let cache = settings.store.block_cache_bytes.unwrap_or(0);
    cgroup_limits().memory(machine_bytes()).saturating_sub(cache)
}

/// The memory budget for the clients of this process.
pub(super) fn client_memory(settings: &Settings) -> usize {
    usize::try_from(cgroup_limits().client_memory(settings, machine_bytes())).unwrap_or(usize::MAX)
}

/// What the store may use in this process.
pub(super) fn store_budget(settings: &Settings) -> Budget {
    // This count respects the cgroup's CPU quota.
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let budget = cgroup_limits().budget(settings, machine_bytes(), processors as u64);
    budget.with_open_files(open_files::table_files(files_max))
}

fn machine_bytes() -> u64 {
    let system = rustix::system::sysinfo();
    system.totalram.saturating_mul(system.mem_unit.into())
}

/// Refuses a cache that is larger than the memory of the machine. RocksDB maps a table for the
/// whole cache at once, and aborts if the system refuses that.
fn check_cache(settings: &Settings) -> Result<(), Fault> {
    let memory = machine_bytes();
    if settings.store.block_cache_bytes.is_none_or(|cache| cache <= memory) {
        return Ok(());
    }
    let reason = format!("this machine has only {}MiB of memory", memory >> 20);
    let finding = settings.finding("METASTORE_BLOCK_CACHE_BYTES", reason, "set a smaller cache");
    Err(Fault::system(finding.to_string()))
}

/// A warning if the median of the synced test writes is too long.
pub(super) fn slow_disk_warning(settings: &Settings, median: Duration) -> Option<Finding> {
    if median <= SYNC_SLOW {
        return None;
    }
    let reason = format!("a synced write of 4 KiB takes {median:.1?} there: every write waits");
    let remedy = "use a faster disk (a local SSD takes less than 2ms)";
    Some(settings.finding("METASTORE_DATA_DIR", reason, remedy))
}

fn cgroup_limits() -> Limits {
    let cgroup::Limits { memory_bytes, cpu_thousandths } = cgroup::limits();
    Limits { open_files: None, memory_bytes, cpu_thousandths }
}

/// Writes the warning to the log, and keeps it for the admin API.
pub(super) fn warn(status: &MemberStatus, warning: &Finding) {
    tracing::warn!("{warning}");
    status.warn(warning.to_string());
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use metastore_domain::FaultKind;
    use metastore_settings::read as read_environment;

    use super::*;

    fn settings(cache: &str) -> Settings {
        let vars = [("METASTORE_BLOCK_CACHE_BYTES", cache), ("METASTORE_DATA_DIR", "/data")];
        let vars = vars.map(|(name, text)| (OsString::from(name), OsString::from(text)));
        read_environment(vars, |_| unreachable!("no file is named")).unwrap().0
    }

    #[test]
    fn each_limit_that_is_too_low_is_named() {
        let enough = Limits {
            open_files: Some(open_files::OPEN_FILES_RECOMMENDED),
            memory_bytes: Some(MEMORY_BESIDES_CACHE + (64 << 20)),
            cpu_thousandths: Some(ONE_CPU),
        };
        for (limits, named, reason) in [
            (Limits { open_files: Some(8191), ..enough }, "RLIMIT_NOFILE", "8191 open files"),
            (
                Limits { memory_bytes: Some(319 << 20), ..enough },
                "METASTORE_BLOCK_CACHE_BYTES",
                "may need 320MiB, and is killed or throttled beyond 319MiB",
            ),
            (Limits { cpu_thousandths: Some(999), ..enough }, "cgroup CPU quota", "999m"),
        ] {
            let found = limits.warnings(&settings("64MiB"));
            let [warning] = &found[..] else { panic!("{named}: {found:?}") };
            assert_eq!(warning.variable, named);
            assert!(warning.reason.contains(reason), "{warning}");
        }
        assert_eq!(enough.warnings(&settings("64MiB")), []);
        assert_eq!(Limits::default().warnings(&settings("64GiB")), [], "without limits");
    }

    #[test]
    fn the_store_is_sized_by_the_limit_or_else_by_the_machine() {
        let most_mib = |limit_mib: Option<u64>, cache| {
            let memory_bytes = limit_mib.map(|mib| mib << 20);
            let limits = Limits { memory_bytes, ..Limits::default() };
            let budget = limits.budget(&settings(cache), 16 << 30, 8);
            (budget.cache_bytes_max >> 20, budget.memtable_bytes_max >> 20)
        };
        assert_eq!(most_mib(Some(512), ""), (64, 48));
        assert_eq!(most_mib(None, ""), (960, 192));
        assert_eq!(most_mib(Some(1 << 20), ""), (4032, 192), "a limit beyond the machine");
        assert_eq!(most_mib(Some(4096 + 256), "4GiB"), (4096, 48));
    }

    #[test]
    fn clients_get_what_the_store_and_the_program_leave() {
        let mib = |limit_mib: Option<u64>, cache| {
            let limits =
                Limits { memory_bytes: limit_mib.map(|mib| mib << 20), ..Limits::default() };
            limits.client_memory(&settings(cache), 16 << 30) >> 20
        };
        let limits = [128, 320, 512, 1024, 4096, 16_384];
        assert_eq!(limits.map(|limit| mib(Some(limit), "")), [64, 128, 320, 627, 2355, 9728]);
        assert_eq!(mib(Some(4096 + 256), "4GiB"), 128);
        assert_eq!([mib(None, ""), mib(None, "8GiB")], [2355, 320]);
    }

    #[test]
    fn the_store_has_its_open_files_before_any_client() {
        let clients = |limit, threads| {
            let limits = Limits { open_files: limit, ..Limits::default() };
            limits.connections_max(threads)
        };
        assert_eq!(clients(Some(8192), 2).unwrap(), 7491);
        assert_eq!(clients(Some(1024), 2).unwrap(), 707);
        assert_eq!(clients(Some(381), 2).unwrap(), 64);
        for (limit, threads) in [(54, 4), (380, 2), (381, 3)] {
            let fault = clients(Some(limit), threads).unwrap_err();
            assert_eq!(fault.kind, FaultKind::System);
            assert!(fault.detail.contains("RLIMIT_NOFILE"), "{fault}");
        }
        assert_eq!(clients(None, 2).unwrap(), usize::MAX - 16_573, "no limit");
        assert_eq!(clients(Some(65_536), 2).unwrap(), 61_251, "a sixteenth is for table files");
    }

    #[test]
    fn a_slow_disk_is_named_with_its_figure() {
        let ms = Duration::from_millis;
        assert_eq!(slow_disk_warning(&settings("64MiB"), ms(10)), None);
        let warning = slow_disk_warning(&settings("64MiB"), Duration::from_micros(12_340)).unwrap();
        let text = warning.to_string();
        assert!(text.starts_with("METASTORE_DATA_DIR=\"/data\": a synced write"), "{text}");
        assert!(text.contains("12.3ms"), "{text}");
    }

    #[test]
    fn all_open_files_that_are_allowed_are_taken() {
        let taken = open_files::raise_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, taken);
    }
}
