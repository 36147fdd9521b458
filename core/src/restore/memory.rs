//! Estimates the memory that a member needs for the leases and the users of some data, and refuses
//! data that cannot fit. A restore and a standby check this before they load the data, because the
//! kernel would end the process without an explanation.
//!
//! The limits that refuse clients (`api/worker/state_limits.rs`) do not apply here: data beyond
//! them is accepted if it fits.

use metastore_domain::Fault;
use metastore_messages::words;

use crate::cgroup;
use crate::store::etcd::read::{self, Bolt};
use crate::store::read::users;
use crate::store::{Column, Store};

const LEASE_BYTES: u64 = 100;
/// Users and roles take up to this many times the size that their limit counts.
const AUTH_FACTOR: u64 = 3;
/// What a busy member needs besides the state and its clients: 64 MiB for the block cache, 48 MiB
/// for the memtables, and 80 MiB for the program and the Raft log.
const OTHER_BYTES: u64 = 192 << 20;
/// The state may always take this fraction of the memory. A small store therefore opens with less
/// than [`OTHER_BYTES`], of which it uses only a part.
const SMALL_STATE_DIVISOR: u64 = 8;

/// The parts of the replicated state that every member keeps in memory, and that can be large.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StateSize {
    pub leases: usize,
    /// The size of the users and roles, as `RestoredSize` counts it.
    pub auth_bytes: usize,
}

impl StateSize {
    /// Measures a database of etcd, without loading it.
    pub(crate) fn of_etcd(bolt: &Bolt<'_>) -> Result<Self, Fault> {
        Ok(Self { leases: read::lease_count(bolt)?, auth_bytes: read::users_size(bolt)?.bytes() })
    }

    /// Measures a store, without loading it.
    pub(super) fn of_store(store: &Store) -> Result<Self, Fault> {
        let mut leases = 0;
        let mut cursor = store.engine().newest().cursor(Column::Lease, &[], None)?;
        while cursor.row().is_some() {
            leases += 1;
            cursor.advance()?;
        }
        Ok(Self { leases, auth_bytes: users::restored_size(store.engine().newest())?.bytes() })
    }

    /// Fails if this state cannot fit into the memory of this process.
    pub(super) fn check_fits_here(self) -> Result<(), Fault> {
        self.check_fits(cgroup::limits().memory_bytes.unwrap_or(0))
    }

    /// Fails if this state cannot fit into `limit_bytes`. 0 means the machine's memory.
    pub(crate) fn check_fits(self, limit_bytes: u64) -> Result<(), Fault> {
        let available = if limit_bytes == 0 { machine_bytes() } else { limit_bytes };
        let state_bytes = LEASE_BYTES * self.leases as u64 + AUTH_FACTOR * self.auth_bytes as u64;
        let needed = OTHER_BYTES + state_bytes;
        if needed <= available || state_bytes <= available / SMALL_STATE_DIVISOR {
            return Ok(());
        }
        let mut contents = Vec::new();
        if self.leases > 0 {
            contents.push(words::counted(self.leases, "lease", "leases"));
        }
        if self.auth_bytes > 0 {
            contents.push(format!("{} of users and roles", words::bytes(self.auth_bytes as u64)));
        }
        let fault = Fault::system(format!(
            "a member needs at least {} MiB of memory for the source's {}, and this process may \
             use {} MiB",
            needed.div_ceil(1 << 20),
            contents.join(" and "),
            available >> 20
        ));
        Err(fault.with_remedy("raise the memory limit of every member"))
    }
}

fn machine_bytes() -> u64 {
    let system = rustix::system::sysinfo();
    system.totalram.saturating_mul(system.mem_unit.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_limits_fit_into_512_mib() {
        StateSize { leases: 2_000_000, auth_bytes: 32 << 20 }.check_fits(512 << 20).unwrap();
    }

    #[test]
    fn a_refusal_names_the_memory_with_which_the_state_fits() {
        let size = StateSize { leases: 5_000_000, auth_bytes: 0 };
        let refusal = size.check_fits(512 << 20).unwrap_err().to_string();
        assert!(refusal.contains("669 MiB of memory for the source's 5,000,000 leases"));
        size.check_fits(669 << 20).unwrap();
    }

    #[test]
    fn a_small_state_fits_into_little_memory() {
        StateSize { leases: 10_000, auth_bytes: 100_000 }.check_fits(64 << 20).unwrap();
    }
}
