//! Applies log entries to a store that belongs to no running member, as a restore needs to. It uses
//! the same code as a running replica.

use std::sync::Arc;

use metastore_domain::cluster::membership::Roles;
use metastore_domain::{Fault, Machine};

use super::backlog::{Backlog, BacklogEntry, GROUP_MAX};
use super::groups::{decide, plan_prefetch};
use super::store_writer::{StoreWriter, WriteSizes};
use crate::raft::{Committed, Members};
use crate::replica::cluster::checksums::Checksums;
use crate::replica::status::MemberStatus;
use crate::store::{Applied, Store};

/// The state machine of a store that no member is running on. Its changes become durable when the
/// caller flushes the store.
#[derive(Debug)]
pub struct Replay {
    store: Store,
    machine: Machine,
    writer: StoreWriter,
    applied: Applied,
}

impl Replay {
    pub fn open(store: &Store) -> Result<Self, Fault> {
        Self::with_sizes(store, WriteSizes::USUAL)
    }

    pub fn with_sizes(store: &Store, sizes: WriteSizes) -> Result<Self, Fault> {
        let recovered = store.recover()?;
        let machine = recovered.machine;
        let applied = recovered.applied;
        // No other member compares checksums, so none are computed, and no section ever ends.
        let checksums = Checksums::new(u64::MAX, applied.index);
        let status = Arc::new(MemberStatus::new());
        let writer = StoreWriter::new(store.clone(), status, sizes, checksums);
        Ok(Self { store: store.clone(), machine, writer, applied })
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    pub fn applied(&self) -> Applied {
        self.applied
    }

    /// Applies committed entries. They must follow the last applied entry without a gap.
    pub fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault> {
        let mut indexes = (self.applied.index + 1..).zip(&entries);
        if let Some((due, entry)) = indexes.find(|(due, entry)| entry.index != *due) {
            let found = entry.index;
            return Err(Fault::corrupt(format!("the log has entry {found} in place of {due}")));
        }
        let mut backlog = Backlog::default();
        backlog.extend(entries);
        while !backlog.is_empty() {
            self.apply_group(backlog.next_group(GROUP_MAX)?)?;
        }
        Ok(())
    }

    fn apply_group(&mut self, group: Vec<BacklogEntry>) -> Result<(), Fault> {
        let Self { store, machine, writer, applied } = self;
        let mut remaining = group.into_iter();
        // `decide` runs the commands, and passes their changes to `writer`. It stops early if the
        // changes are large, so a group may take several writes.
        while remaining.len() > 0 {
            let roles_before = machine.membership.roles();
            let rows_to_prefetch = plan_prefetch(remaining.as_slice());
            decide(store, machine, writer, applied, &mut remaining, &rows_to_prefetch)?;
            let roles = machine.membership.roles();
            if roles != roles_before {
                let Roles { voters, learners } = roles;
                writer.set_configuration(&Members { voters, learners });
            }
            writer.write(machine, *applied)?;
        }
        Ok(())
    }
}
