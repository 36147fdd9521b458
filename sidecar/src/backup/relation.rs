//! Compares a member's Raft log with the entries in the object store.
//!
//! A cluster that was restored or forcibly recovered reuses indexes and terms for different
//! entries. Entries are therefore compared by checksum, so that two histories are never mixed.

use metastore_backups::{Entry, Id, Position, Result};
use metastore_messages::admin::LogEntry;

use super::head::{Head, Tip};
use super::member::{Consistency, Log};

/// How a member's log relates to a stored entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Relation {
    /// The member has the same entry, so its later entries continue the stored ones.
    Continues,
    /// The member has not applied this index, and cannot tell whether its cluster has.
    Behind,
    /// The member has truncated its log past this index, or nothing is stored.
    #[default]
    Gone,
    /// The member has a different history: it has another entry at this index, or its cluster has
    /// not reached the index.
    Differs,
}

/// The result of [`read_after`].
#[derive(Debug, Default)]
pub(super) struct Following {
    pub relation: Relation,
    /// The next entries, if the log continues.
    pub entries: Vec<Entry>,
    pub applied_index: u64,
    /// `applied_index` includes every write that was acknowledged before the call.
    pub is_linearized: bool,
}

/// How the member's log relates to `head`, the newest stored objects.
///
/// The newest backup is compared as well as the end of the stored log, because that backup may be
/// ahead of the log and belong to another history. If the member has truncated the backup's entry,
/// the comparison with the log decides.
pub(super) fn relation(log: &dyn Log, head: &Head) -> Result<Relation> {
    let Some(tip) = head.tip else { return Ok(Relation::Gone) };
    let to_log = relation_to(log, tip)?;
    if to_log == Relation::Continues
        && let Some(backup_tip) = head.newest_backup_tip
        && backup_tip != tip
    {
        return Ok(match relation_to(log, backup_tip)? {
            Relation::Gone => Relation::Continues,
            to_backup => to_backup,
        });
    }
    Ok(to_log)
}

fn relation_to(log: &dyn Log, tip: Tip) -> Result<Relation> {
    let relation = read_after(log, tip.position, tip.term, Consistency::Local)?.relation;
    // Two histories may share an empty entry, so the last entry with data is compared too.
    if relation == Relation::Continues
        && let Some(with_data) = tip.last_with_data
        && read_after(log, with_data, None, Consistency::Local)?.relation == Relation::Differs
    {
        return Ok(Relation::Differs);
    }
    Ok(relation)
}

/// Compares the stored entry at `position` with the member's, and reads those after it. `term` is
/// the stored entry's term, if that is to be compared too.
pub(super) fn read_after(
    log: &dyn Log,
    position: Position,
    term: Option<u64>,
    consistency: Consistency,
) -> Result<Following> {
    let is_other_term = |term_of_member: u64| term.is_some_and(|term| term != term_of_member);
    let mut response = log.read_log(position.index, consistency)?;
    // Only a linearizable read can tell a member that lags from a cluster that lacks the entry.
    if response.applied_index < position.index && consistency == Consistency::Local {
        response = log.read_log(position.index, Consistency::Linearizable)?;
    }
    let applied_index = response.applied_index;
    let is_linearized = response.is_linearized();

    // The response begins with the entry at `position`, if the member has that entry.
    let entry_of_member =
        if response.entries.is_empty() { None } else { Some(entry(response.entries.remove(0))) };
    let relation = match &entry_of_member {
        Some(it) if is_other_term(it.term) || !position.agrees_with(it.position().checksum) => {
            Relation::Differs
        }
        Some(_) => Relation::Continues,
        // The stored entry was committed before this read began, so a linearized read in the same
        // history would have included it.
        None if applied_index < position.index && is_linearized => Relation::Differs,
        None if applied_index < position.index => Relation::Behind,
        // The position is that of a backup whose member's log began just after this entry, so the
        // checksum is unknown. Only the term can be compared, which is done below.
        None if position.checksum == Id::UNKNOWN_CHECKSUM => Relation::Continues,
        None => Relation::Gone,
    };

    let following =
        |relation, entries| Ok(Following { relation, entries, applied_index, is_linearized });
    if relation != Relation::Continues {
        return following(relation, Vec::new());
    }
    // Later entries exist, but the first response contained none of them.
    if response.entries.is_empty() && applied_index > position.index {
        response = log.read_log(position.index + 1, Consistency::Local)?;
        if response.entries.is_empty() {
            return following(Relation::Gone, Vec::new());
        } else if is_other_term(response.previous_term) {
            return following(Relation::Differs, Vec::new());
        }
    }
    following(relation, response.entries.into_iter().map(entry).collect())
}

/// Converts an entry of core's response. The data is copied, because a slice of the response would
/// keep its whole buffer in memory.
pub(super) fn entry(LogEntry { index, term, revision, unix_ms, payload }: LogEntry) -> Entry {
    Entry { index, term, unix_ms, revision, data: payload.to_vec().into() }
}
