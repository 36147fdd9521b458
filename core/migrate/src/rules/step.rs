//! The steps of a migration that an operator runs. If a step is not allowed yet, a [`Refusal`] says
//! why, and what to run instead.

use super::record::Direction;

/// The path, on every host, of the snapshot that carries the data from metastore back to etcd.
pub(crate) const EXPORT_FILE: &str = "/var/lib/metastore.db";
/// The path of a host's record of the migration.
pub(crate) const RECORD_FILE: &str = "/var/lib/metastore-migrate.json";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Prepare(Direction),
    StopApiServer,
    Stop(Direction),
    /// `move-in convert`, or `move-out export`.
    Convert(Direction),
    Start(Direction),
    StartApiServer,
    /// `move-out cancel`.
    Cancel,
    /// `undo stop`: stops metastore, as the first step of undoing a move from etcd.
    UndoStop,
    /// `undo start`: starts etcd again, as the second step.
    UndoStart,
}

impl Step {
    /// The step that abandons a migration, and starts the previous server again.
    pub(crate) fn abandon(direction: Direction) -> Self {
        match direction {
            Direction::In => Self::UndoStart,
            Direction::Out => Self::Cancel,
        }
    }

    /// The arguments of `metastore-migrate`.
    pub(crate) fn command(self) -> &'static str {
        match self {
            Self::Prepare(Direction::In) => "move-in prepare",
            Self::Stop(Direction::In) => "move-in stop",
            Self::Convert(Direction::In) => "move-in convert",
            Self::Start(Direction::In) => "move-in start",
            Self::Prepare(Direction::Out) => "move-out prepare",
            Self::Stop(Direction::Out) => "move-out stop",
            Self::Convert(Direction::Out) => "move-out export",
            Self::Start(Direction::Out) => "move-out start",
            Self::Cancel => "move-out cancel",
            Self::StopApiServer => "kubeadm stop-api-server",
            Self::StartApiServer => "kubeadm start-api-server",
            Self::UndoStop => "undo stop",
            Self::UndoStart => "undo start",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hosts {
    This,
    All,
    /// The hosts of the members with these names.
    Named(Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Run(Step),
    /// Copy the exported snapshot from the member with this name.
    CopyExport(String),
}

/// What the operator does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advice {
    pub hosts: Hosts,
    pub task: Task,
}

impl Advice {
    pub(crate) fn run(step: Step, hosts: Hosts) -> Self {
        Self { hosts, task: Task::Run(step) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub reason: String,
    /// What to do next, in order. It is empty if `reason` itself says how to continue.
    pub next: Vec<Advice>,
}

impl Refusal {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), next: Vec::new() }
    }

    /// Appends the advice to run `step` on `hosts`.
    pub(crate) fn then(mut self, step: Step, hosts: Hosts) -> Self {
        self.next.push(Advice::run(step, hosts));
        self
    }
}
