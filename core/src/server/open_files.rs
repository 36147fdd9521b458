//! Divides the process's limit of open files. The store, the other members and the threads get
//! their files first, and each remaining file allows one connection of a client.

use metastore_domain::Fault;
use metastore_settings::Finding;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::store::engine::budget::{OPEN_TABLES_MAX, OPEN_TABLES_MIN};

/// Core warns if the limit of open files is lower than this, because each client needs an open
/// file.
pub(super) const OPEN_FILES_RECOMMENDED: u64 = 8192;
/// RocksDB's table files may use a sixteenth of the limit of open files, or up to an eighth if the
/// limit is low.
const TABLE_FILES_DIVISOR: u64 = 16;
/// RocksDB may keep this many table files open, however low the limit is.
const TABLE_FILES_AT_LOWEST_LIMIT: u64 = 128;
/// Open files of the log and of the store, besides its table files.
const LOG_FILES: u64 = 64;
/// Connections with other members, and pending connections (`api/transport/pending.rs`).
const PEER_FILES: u64 = 96;
/// Open files of a thread that waits for the network.
const THREAD_FILES: u64 = 4;
/// Besides the serving threads, these wait for the network: the main thread, `http`, `admin`,
/// `standby` and `traces`.
const OTHER_NETWORK_THREADS: u64 = 5;
/// The connection of the thread `traces` to its collector.
const TRACE_COLLECTOR_FILES: u64 = 1;
/// Core does not start if the limit of open files allows fewer clients.
const CLIENTS_MIN: u64 = 64;
/// The advice in the messages about a limit that is too low.
const REMEDY: &str =
    "raise it to 65536 (LimitNOFILE= of systemd, ulimits of the container runtime)";

/// Raises the soft limit of open files, which is usually low, to the hard limit. Returns the
/// resulting limit.
pub(super) fn raise_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    }
}

/// Returns how many clients may be connected at once, with `threads` serving threads. Fails if the
/// limit allows fewer than [`CLIENTS_MIN`].
pub(super) fn connections_max(limit: u64, threads: usize) -> Result<usize, Fault> {
    let thread_files = THREAD_FILES * (threads as u64 + OTHER_NETWORK_THREADS);
    let own_files = store_files(limit) + PEER_FILES + thread_files + TRACE_COLLECTOR_FILES;
    let clients = limit.saturating_sub(own_files);
    if clients < CLIENTS_MIN {
        let needed = own_files + CLIENTS_MIN;
        return Err(Fault::system(format!(
            "the limit of {limit} open files (RLIMIT_NOFILE) is too low, core needs {needed}; \
             {REMEDY}"
        )));
    }
    Ok(usize::try_from(clients).unwrap_or(usize::MAX))
}

/// Returns a warning if the limit is lower than recommended.
pub(super) fn warning(limit: u64) -> Option<Finding> {
    if limit >= OPEN_FILES_RECOMMENDED {
        return None;
    }
    let store = store_files(limit);
    let reason = format!("{limit} open files are few: each client needs one, the store {store}");
    Some(Finding::of_name("RLIMIT_NOFILE", reason, REMEDY))
}

/// The most table files that RocksDB keeps open. That is a sixteenth of the limit, or up to twice
/// as many if a sixteenth is less than [`OPEN_TABLES_MIN`].
pub(super) fn table_files(limit: u64) -> u16 {
    let share = limit / TABLE_FILES_DIVISOR;
    let files = if share >= u64::from(OPEN_TABLES_MIN) {
        share.min(OPEN_TABLES_MAX.into())
    } else {
        (2 * share).clamp(TABLE_FILES_AT_LOWEST_LIMIT, OPEN_TABLES_MIN.into())
    };
    files as u16
}

fn store_files(limit: u64) -> u64 {
    u64::from(table_files(limit)) + LOG_FILES
}
