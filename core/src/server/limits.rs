//! Reads this process's limits on open files, memory and CPU, divides them between the store and
//! the clients, and warns if they are too low. Each container of a pod has its own limits, so core
//! reads them itself rather than leaving that to the sidecar.

use std::time::Duration;

use metastore_domain::Fault;
use metastore_settings::{Finding, Settings};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::transparent_huge_pages_are_disabled;

use crate::cgroup::{self, ONE_CPU};
use crate::replica::MemberStatus;
use crate::store::engine::budget::{
    Budget, MEMORY_BESIDES_CACHE, OPEN_TABLES_MAX, OPEN_TABLES_MIN,
};

/// Core warns if the limit of open files is lower than this, because each client needs an open
/// file.
const OPEN_FILES_RECOMMENDED: u64 = 8192;
/// RocksDB's table files may use a sixteenth of the limit of open files, or up to an eighth if the
/// limit is low.
const TABLE_FILES_DIVISOR: u64 = 16;
const TABLE_FILES_MIN: u64 = 128;
/// Open files of the log and of the store, besides its table files.
const LOG_FILES: u64 = 64;
/// Connections with other members, and pending connections (`api/transport/pending.rs`).
const PEER_FILES: u64 = 96;
/// Open files of a thread that waits for the network.
const THREAD_FILES: u64 = 4;
/// Core does not start if the limit of open files allows fewer clients.
const CLIENTS_MIN: u64 = 64;
const MORE_FILES: &str =
    "raise it to 65536 (LimitNOFILE= of systemd, ulimits of the container runtime)";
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
    /// Fails if the configured cache is larger than the machine's memory.
    pub(super) fn raise_and_read(settings: &Settings) -> Result<Self, Fault> {
        check_cache(settings)?;
        // The process has tried to disable huge pages at its start. This reports a failure.
        if transparent_huge_pages_are_disabled() != Ok(true) {
            tracing::warn!("huge pages stay on, so core may need much more memory");
        }
        Ok(Self { open_files: raise_open_files(), ..cgroup_limits() })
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
        let found = [self.open_files_warning(), self.memory_warning(settings), self.cpu_warning()];
        found.into_iter().flatten().collect()
    }

    /// How many clients may be connected at once. Each needs an open file, and the store must
    /// always get those that it needs. `threads` is the number of serving threads.
    pub(super) fn connections_max(&self, threads: usize) -> Result<usize, Fault> {
        let limit = self.open_files.unwrap_or(u64::MAX);
        // Five more threads wait for the network: the main thread, `http`, `admin`, `standby` and
        // `traces`. One further file is the connection of `traces` to its collector.
        let own_files = store_files(limit) + PEER_FILES + THREAD_FILES * (threads as u64 + 5) + 1;
        let clients = limit.saturating_sub(own_files);
        if clients < CLIENTS_MIN {
            let needed = own_files + CLIENTS_MIN;
            return Err(Fault::system(format!(
                "the limit of {limit} open files (RLIMIT_NOFILE) is too low, core needs {needed}; \
                 {MORE_FILES}"
            )));
        }
        Ok(usize::try_from(clients).unwrap_or(usize::MAX))
    }

    fn open_files_warning(&self) -> Option<Finding> {
        let limit = self.open_files.filter(|limit| *limit < OPEN_FILES_RECOMMENDED)?;
        let store = store_files(limit);
        let reason =
            format!("{limit} open files are few: each client needs one, the store {store}");
        Some(Finding::of_name("RLIMIT_NOFILE", reason, MORE_FILES))
    }

    fn memory_warning(&self, settings: &Settings) -> Option<Finding> {
        // Only the cgroup's limit matters here, so the machine counts as unlimited.
        let cache = self.budget(settings, u64::MAX, ANY_PROCESSORS).cache_bytes_max;
        let needed = cache.saturating_add(MEMORY_BESIDES_CACHE);
        let limit = self.memory_bytes.filter(|limit| *limit < needed)?;
        let limit = limit >> 20;
        let needed = needed >> 20;
        let reason = format!(
            "with this cache core may need {needed}MiB, and is killed beyond {limit}MiB (the limit of its \
             cgroup)"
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
    let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let budget = cgroup_limits().budget(settings, machine_bytes(), processors as u64);
    budget.with_open_files(table_files(open_files))
}

/// The most table files that stay open in a process with this limit of open files. That is a
/// sixteenth of the limit, up to [`OPEN_TABLES_MAX`]. If a sixteenth is less than
/// [`OPEN_TABLES_MIN`], it is an eighth, between [`TABLE_FILES_MIN`] and [`OPEN_TABLES_MIN`].
fn table_files(limit: u64) -> u16 {
    let sixteenth = limit / TABLE_FILES_DIVISOR;
    let eighth = 2 * sixteenth;
    let least = eighth.clamp(TABLE_FILES_MIN, OPEN_TABLES_MIN.into());
    sixteenth.clamp(least, OPEN_TABLES_MAX.into()) as u16
}

fn store_files(limit: u64) -> u64 {
    u64::from(table_files(limit)) + LOG_FILES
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
pub(super) fn slow_disk(settings: &Settings, median: Duration) -> Option<Finding> {
    if median <= SYNC_SLOW {
        return None;
    }
    let reason = format!("a synced write of 4 KiB takes {median:.1?} there: every write waits");
    let remedy = "use a faster disk (a local SSD takes less than 2ms)";
    Some(settings.finding("METASTORE_DATA_DIR", reason, remedy))
}

/// Raises the soft limit of open files, which is usually low, to the hard limit. Returns the
/// resulting limit.
fn raise_open_files() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    }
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
            open_files: Some(OPEN_FILES_RECOMMENDED),
            memory_bytes: Some(MEMORY_BESIDES_CACHE + (64 << 20)),
            cpu_thousandths: Some(ONE_CPU),
        };
        for (limits, named, reason) in [
            (Limits { open_files: Some(8191), ..enough }, "RLIMIT_NOFILE", "8191 open files"),
            (
                Limits { memory_bytes: Some(319 << 20), ..enough },
                "METASTORE_BLOCK_CACHE_BYTES",
                "may need 320MiB, and is killed beyond 319MiB",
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
        assert_eq!(slow_disk(&settings("64MiB"), ms(10)), None);
        let warning = slow_disk(&settings("64MiB"), Duration::from_micros(12_340)).unwrap();
        let text = warning.to_string();
        assert!(text.starts_with("METASTORE_DATA_DIR=\"/data\": a synced write"), "{text}");
        assert!(text.contains("12.3ms"), "{text}");
    }

    #[test]
    fn all_open_files_that_are_allowed_are_taken() {
        let taken = raise_open_files();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, taken);
    }
}
