//! The actions of which a migration step consists. The rules choose them, and `steps` performs
//! them.
//!
//! The *source* is the server that is being replaced, and the *target* replaces it. The *converter*
//! is the one member whose data is converted or exported.

use super::record::{Direction, Server, Stage};
use super::step::Refusal;

/// Each action can be repeated, even after it was interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Saves the stage in this host's record of the migration.
    Record(Stage),
    /// Saves in the record that `undo stop` has run.
    RecordHalt,
    /// Checks for anything that would make a later step fail, and then writes a new record.
    Rehearse(Direction),
    /// Fails unless the server really uses the data directory that its settings name.
    CheckDirectory(Server),
    /// Notes the revision and the hash of the running source, which the target must have later.
    NoteContents,
    /// The same for a member that has lost its quorum. If it cannot be read, nothing changes.
    NoteLocalContents,
    /// Stops the server. Nothing starts it again, except for `Start`.
    Stop(Server),
    /// Notes the state of the stopped source's files, to detect whether it runs again.
    NoteStoppedData,
    /// Fails if the target's data directory contains another store than the one that was moved.
    CheckMovedData,
    Start(Server),
    /// Converts etcd's data to metastore's, or exports metastore's data as a snapshot.
    Convert(Direction),
    /// Restores the exported snapshot beside etcd's data. Fails if it differs from the converter's.
    RestoreExport,
    SetExportAside,
    /// Puts the target's data and configuration in place.
    Switch(Direction),
    /// Fails if the stopped etcd has had a quorum since its restore.
    RequireUnusedEtcd,
    /// Reverts the switch to etcd.
    UndoSwitchOut,
    /// Sets metastore's data aside, and puts etcd's data and configuration back.
    UndoSwitchIn,
    /// Waits until every member votes, and fails unless the target serves the data that was moved.
    Verify,
    StopApiServer,
    StartApiServer,
}

/// The actions of a step in order, or the reason why the step is refused.
pub(super) type Decision = Result<Vec<Action>, Refusal>;
