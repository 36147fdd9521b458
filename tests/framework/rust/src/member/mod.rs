//! The real programs as processes of a test: started, paused, killed, started again.
//!
//! `METASTORE_CORE_BIN` and `METASTORE_SIDECAR_BIN` name the binaries; without them, the harness
//! compiles both. `METASTORE_` variables of the test's environment are not passed on.

mod admin;
mod binaries;
mod cgroup;
mod ports;
mod process;
mod programs;
mod shifted_clock;
mod systemd;
mod unread_log;

pub use admin::{admin, admin_channel};
pub use binaries::{core_binary, released_binary, shared_library, sidecar_binary};
pub use cgroup::Cgroup;
pub use ports::free_port;
pub use process::{Process, START_LIMIT, raise_file_limit};
pub use programs::{ANY_DISK, Core, Sidecar, copy_directory};
pub use shifted_clock::ShiftedClock;
pub use systemd::Systemd;
pub use unread_log::UnreadLog;
