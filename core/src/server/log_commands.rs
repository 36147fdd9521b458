//! Searches the raft log for commands while a member starts, before the replica has taken the log.

use metastore_domain::{Command, Fault};

use crate::raft::{LogEntry, LogStore, members, payload};

/// The most bytes of the log that the start reads at a time.
const READ_BYTES: u64 = 4 << 20;

/// Selects either the membership changes in the log, which have their own encoding, or all other
/// entries.
#[derive(Clone, Copy)]
pub(super) enum Entries {
    OfMembers,
    Others,
}

/// Decodes the `wanted` entries after `index`, calls `keep` with each command, and collects the
/// results that are `Some`.
pub(super) fn commands_after<T>(
    log: &mut dyn LogStore,
    index: u64,
    wanted: Entries,
    keep: impl Fn(Command) -> Option<T>,
) -> Result<Vec<T>, Fault> {
    let terms = log.load()?.terms;
    let mut next = index.max(terms.base().index) + 1;
    let mut kept = Vec::new();
    while next <= terms.last().index {
        let entries = log.read(next, terms.last().index + 1, READ_BYTES)?;
        next = entries.last().map_or(u64::MAX, |last| last.index + 1);
        for entry in entries {
            let changes_members = entry.changes_members();
            let LogEntry { index, data, .. } = entry;
            if data.is_empty() {
                continue;
            }
            let data = match wanted {
                Entries::OfMembers if changes_members => members::payload(index, &data)?,
                Entries::Others if !changes_members => data,
                _ => continue,
            };
            if let Some(value) = keep(payload::decode(data)?.command) {
                kept.push(value);
            }
        }
    }
    Ok(kept)
}

/// Whether the log contains a change of users after its commit index. The other members may have
/// committed it, although this member has applied no user yet.
pub(super) fn has_uncommitted_auth_change(log: &mut dyn LogStore) -> Result<bool, Fault> {
    let commit = log.load()?.hard_state.commit;
    let keep_auth_change = |command| matches!(command, Command::Auth(_)).then_some(());
    Ok(!commands_after(log, commit, Entries::Others, keep_auth_change)?.is_empty())
}
