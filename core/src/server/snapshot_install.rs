//! Gives a snapshot that was received from another member a matching raft log.
//!
//! A member that already has data keeps or resets its log. A joining member creates a new one.

use std::sync::Arc;

use metastore_domain::Fault;
use metastore_domain::cluster::member::Member;
use metastore_messages::failpoints::Failpoint;

use super::open::{Opening, read_applied_and_members};
use crate::raft::log::files::FileLog;
use crate::raft::{Continuation, LogPosition, LogStore};
use crate::store::Applied;
use crate::store::directory::{Identity, Name};

/// Makes the log continue after the applied index of the snapshot in `incoming`. Returns `false` if
/// the snapshot is older than the start of the log.
pub(super) fn continue_log_after_snapshot(opening: &Opening) -> Result<bool, Fault> {
    let Opening { settings, directory, ballast, .. } = opening;
    let incoming = opening.incoming();
    let has_diverged = incoming.stage.has(Name::Diverged);
    let (Applied { index, term }, _) = read_applied_and_members(settings, &incoming.state())?;
    let mut log = FileLog::open(&directory.log(), Arc::clone(ballast))?;
    let snapshot = LogPosition { index, term };
    match log.load()?.terms.continuation_after(snapshot, has_diverged) {
        Continuation::TooOld => return Ok(false),
        // The snapshot is durable, so the log must not end before it after a power failure. The
        // previous process may not have synced these entries.
        Continuation::Keep => log.sync()?,
        Continuation::Reset => log.reset(snapshot)?,
    }
    Ok(true)
}

/// Creates the data of a joining member from its snapshot. The log begins after the snapshot's
/// applied index. `applied_and_members` must have been read from that snapshot.
pub(super) fn create_from_snapshot(
    Opening { directory, ballast, .. }: &Opening,
    applied_and_members: (Applied, Vec<Member>),
    identity: &Identity,
) -> Result<(), Fault> {
    let (Applied { index, term }, members) = applied_and_members;
    if !members.iter().any(|member| member.id == identity.member_id) {
        return Err(Fault::corrupt("the data of the leader does not have this member yet"));
    }
    FileLog::create(&directory.log(), LogPosition { index, term }, Arc::clone(ballast))?;
    directory.stage(Name::Incoming).swap_in([Name::State])?;
    Failpoint::JoinBeforeIdentity.reach();
    directory.finish(identity)
}
