//! Recovers from the loss of a majority: this member becomes the only member, with the data that it
//! has. `METASTORE_FORCE_NEW_CLUSTER` asks for it, as in etcd.
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | all other members count as removed, also those that the log would still add | the next start repeats this |
//! | the file `FORCED` is written | later starts change nothing while the variable is set |
//!
//! Without the file, a restart would remove the members that an operator has added since.

use std::fs;
use std::io::ErrorKind;
use std::sync::Arc;

use metastore_proto::environment::Settings;

use super::open;
use crate::disk::ballast::Ballast;
use crate::disk::faults::io_fault;
use crate::domain::membership::MemberChange;
use crate::domain::{Command, Fault};
use crate::raft::{LogStore, members, payload};
use crate::replica::remain_alone;
use crate::store::directory::{Directory, make_mark};

const DONE: &str = "FORCED";
/// Bytes of the log that are read at once.
const READ_BYTES: u64 = 16 << 20;

/// Refuses a start without data: a member that is new would join the survivor, and then leave it for a cluster of its
/// own.
pub(super) fn check(settings: &Settings, directory: &Directory) -> Result<(), Fault> {
    if settings.member.force_new_cluster && directory.identity()?.is_none() {
        return Err(Fault::corrupt(format!(
            "{}: it is empty, and METASTORE_FORCE_NEW_CLUSTER is only for a member that has data: remove the variable",
            directory.path().display()
        )));
    }
    Ok(())
}

/// Removes all other members, once, if `METASTORE_FORCE_NEW_CLUSTER` is set. To be called before
/// the data is opened.
pub(super) fn new_cluster(
    settings: &Settings,
    directory: &Directory,
    ballast: &Arc<Ballast>,
) -> Result<(), Fault> {
    let done = directory.path().join(DONE);
    if !settings.member.force_new_cluster {
        return match fs::remove_file(&done) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(io_fault(&done, "remove", &error))
            }
            _ => Ok(()),
        };
    }
    if done.exists() {
        tracing::warn!(
            "the new cluster exists, so METASTORE_FORCE_NEW_CLUSTER has no effect now: remove it"
        );
        return Ok(());
    }
    let Some(identity) = directory.identity()? else { return Ok(()) };
    let (store, mut log) = open::open_parts(settings, directory, false, ballast)?;
    let added = added_by(&mut log, store.recover()?.applied.index)?;
    let removed = remain_alone(&store, identity.member_id, added)?;
    tracing::warn!(removed, "this member is the only one of its cluster now");
    make_mark(directory.path(), DONE)
}

/// The ids of the members that the entries after `applied` would add.
fn added_by(log: &mut dyn LogStore, applied: u64) -> Result<Vec<u64>, Fault> {
    let terms = log.load()?.terms;
    let mut next = applied.max(terms.base().index) + 1;
    let mut added = Vec::new();
    while next <= terms.last().index {
        let entries = log.read(next, terms.last().index + 1, READ_BYTES)?;
        for entry in entries.iter().filter(|entry| entry.kind != 0) {
            let command = payload::decode(members::payload(entry.index, &entry.data)?)?.command;
            if let Command::ChangeMember(MemberChange::Add(member)) = command {
                added.push(member.id);
            }
        }
        next = entries.last().map_or(u64::MAX, |last| last.index + 1);
    }
    Ok(added)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::member::Member;
    use crate::raft::log_memory::MemoryLog;
    use crate::raft::{HardState, LogEntry, LogWrite};
    use crate::replica::Proposer;

    #[test]
    fn members_that_the_log_would_add_are_found() {
        let mut log = MemoryLog::starting_at(1, 1);
        let change = |id| {
            let added = Member { id, ..Member::default() };
            let command = Command::ChangeMember(MemberChange::Add(added));
            payload::entry(&Proposer { member: 1, boot: 1 }.proposal(1, command)).payload
        };
        let entry = |index, kind| LogEntry { index, term: 1, kind, data: change(index) };
        let entries = vec![entry(2, 2), entry(3, 0), entry(4, 2), entry(5, 0)];
        log.append(&LogWrite { entries, hard_state: HardState::default() }).unwrap();
        assert_eq!(added_by(&mut log, 2).unwrap(), [4]);
        assert!(added_by(&mut log, 5).unwrap().is_empty());
    }
}
