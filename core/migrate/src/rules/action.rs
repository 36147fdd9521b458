//! What a step does on its host.

use super::record::{Direction, Server, Stage};
use super::step::Refusal;

/// Each action can be repeated, also if it was interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Record(Stage),
    RecordHalt,
    /// Looks for all that would stop a later step, and then writes a new record.
    Rehearse(Direction),
    /// Fails unless the server's settings name the data that it uses.
    CheckDirectory(Server),
    /// Also keeps the server from starting.
    Stop(Server),
    Start(Server),
    /// Converts etcd's data to metastore's, or exports metastore's data as a snapshot.
    Convert(Direction),
    /// Restores the exported snapshot beside etcd's data, if the converter has the same one.
    RestoreExport,
    SetExportAside,
    /// Puts the target's data and configuration in place.
    Switch(Direction),
    /// Fails if the stopped etcd has had a quorum since its restore.
    RequireUnusedEtcd,
    /// Reverts the switch to etcd.
    SwitchBack,
    /// Sets metastore's data aside, and puts etcd's data and configuration back.
    Revert,
    StopApiServer,
    StartApiServer,
}

pub(super) type Decision = Result<Vec<Action>, Refusal>;
