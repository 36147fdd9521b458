//! Recovers from the loss of a majority: this member becomes the only member, with the data that it
//! has. `METASTORE_FORCE_NEW_CLUSTER` requests such a recovery, as in etcd, and so does
//! `pod/recover.rs`.
//!
//! The value of the variable is the number of the recovery, and `true` means 1. The file `FORCED`
//! records the highest number that was used, and core never removes that file. Each number works
//! only once, so a variable that was left set cannot remove the members that an operator has added
//! since. `domain/src/cluster/start/rules.rs` defines the order of the steps.

use std::time::Duration;

use metastore_backups::Repository;
use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::{Command, Fault};
use metastore_settings::Settings;

use crate::raft::LogStore;
use crate::replica::remain_alone;
use crate::server::log_commands::{Entries, commands_after};
use crate::server::open::{self, Opening};
use crate::store::Recovered;
use crate::store::directory::{Name, Record};

/// How long a recovery waits for the object store.
const BACKUPS_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the number of the last forced recovery, or 0 if there was none. If `FORCED` cannot be
/// read, the configured number counts as used, so that no recovery is repeated by accident.
pub(crate) fn highest_used_number(settings: &Settings) -> u32 {
    let member = &settings.member;
    Record::of(&member.data_dir, Name::Forced).number().unwrap_or(member.force_new_cluster)
}

/// Returns a warning if the backups contain a newer revision than this member's `revision`, or
/// cannot be read. This does not prevent the recovery, because the cluster is down, and the newer
/// backups remain restorable. This function blocks.
pub(crate) fn compare_with_backups(
    settings: &Settings,
    cluster_id: u64,
    revision: i64,
) -> Option<String> {
    let backup_url = settings.backup.url.as_ref()?;
    let repository = Repository::open(backup_url);
    let ask = move |repository: &Repository| repository.archive(cluster_id).newest();
    match repository.and_then(|it| it.run_with_timeout(BACKUPS_TIMEOUT, ask)) {
        Ok(Some(newest)) if newest.revision > revision => Some(format!(
            "this member's data has revision {revision}, and the object store has revision {}: a forced \
             recovery drops the writes in between, unless this member's log has them; to keep them, restore {}",
            newest.revision, newest.source
        )),
        Ok(_not_ahead) => None,
        Err(error) => Some(format!(
            "this member's data has revision {revision}, and that of the object store is unknown ({error}): \
             compare it with `metastore-sidecar backups`"
        )),
    }
}

/// Carries out a forced recovery: marks all other members as removed, including those that
/// unapplied log entries would add. It is safe to call this again after a crash. This function
/// blocks.
pub(crate) fn recover(opening: &Opening) -> Result<(), Fault> {
    let identity = opening.identity()?;
    let (store, mut log) = open::open_parts(opening)?;
    let Recovered { applied, machine, .. } = store.recover()?;
    let added = added_after(&mut log, applied.index)?;
    // The entries up to `last_index` are applied after the recovery, and may raise the revision.
    let last_index = log.load()?.terms.last().index;
    tracing::warn!(
        cluster = format!("{:x}", identity.cluster_id),
        applied_index = applied.index,
        revision = machine.revision,
        last_index,
        "a forced recovery begins; writes that only other members have are dropped"
    );
    let warning = compare_with_backups(&opening.settings, identity.cluster_id, machine.revision);
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    let removed = remain_alone(&store, identity.member_id, added)?;
    tracing::warn!(removed, "this member is the only one of its cluster now");
    Ok(())
}

/// The members that the entries after `applied` would add.
fn added_after(log: &mut dyn LogStore, applied: u64) -> Result<Vec<u64>, Fault> {
    commands_after(log, applied, Entries::OfMembers, |command| match command {
        Command::ChangeMember(MemberChange::Add(member)) => Some(member.id),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use metastore_domain::cluster::member::Member;

    use super::*;
    use crate::raft::log::memory::MemoryLog;
    use crate::raft::{HardState, LogEntry, LogWrite, payload};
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
        // Kind 2 is a membership change. Kind 0 is a normal entry, and is skipped.
        let entries = vec![entry(2, 2), entry(3, 0), entry(4, 2), entry(5, 0)];
        log.append(&LogWrite { entries, hard_state: HardState::default() }).unwrap();
        assert_eq!(added_after(&mut log, 2).unwrap(), [4]);
        assert!(added_after(&mut log, 5).unwrap().is_empty());
    }
}
