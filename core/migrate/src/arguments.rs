//! Defines the command line, and converts a step's arguments to a [`Request`]. The doc comments of
//! the clap types are the text of `--help`.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

use crate::rules::{Direction, Route, Step};
use crate::steps::Request;

const AFTER_HELP: &str = "\
`metastore-migrate status` says what to run next. Every step can be repeated, and none deletes data.

Exit codes:
  0   the step is done
  1   the step was refused, or has failed
  64  wrong arguments";

/// Moves this host from etcd to metastore, and back. It requires root.
#[derive(Debug, Parser)]
#[command(name = "metastore-migrate", version, after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show how far this host has come, and what to run next
    Status,
    /// Replace etcd with metastore
    #[command(subcommand)]
    MoveIn(MoveIn),
    /// Replace metastore with etcd, and keep all writes
    #[command(subcommand)]
    MoveOut(MoveOut),
    /// Return to etcd's data as it was before the move in
    #[command(subcommand)]
    Undo(Undo),
    /// The additional steps on a control plane node of kubeadm
    #[command(subcommand)]
    Kubeadm(Kubeadm),
    /// Move a member from etcd's unit to metastore's own units
    LeaveDropIn,
    /// Check that purging Debian's etcd-server deletes none of metastore's files
    CheckPurge,
    /// After a take-over: stop and disable etcd, and prevent it from starting
    RetireEtcd,
    /// If metastore cannot start: replace etcd's data with the snapshot FILE
    Restore {
        #[command(flatten)]
        unit: UnitChoice,
        /// The names and peer URLs of etcd's members
        members: String,
        /// The snapshot
        file: PathBuf,
    },
    /// Print the completion script for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
}

impl Command {
    pub(crate) fn needs_root(&self) -> bool {
        !matches!(self, Self::Completions { .. })
    }

    /// Whether the command takes the lock that excludes other commands. The exceptions either
    /// change nothing, or must also work while another step is waiting.
    pub(crate) fn needs_lock(&self) -> bool {
        !matches!(
            self,
            Self::Status | Self::CheckPurge | Self::Completions { .. } | Self::Undo(Undo::Stop)
        )
    }
}

// What the operator vouches for where a step cannot check it.
#[derive(Debug, Default, Args)]
pub(crate) struct Assumptions {
    /// Count these members as stopped if they cannot be checked
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    assume_stopped: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MoveIn {
    /// Rehearse while etcd serves, and record the members
    Prepare {
        #[command(flatten)]
        unit: UnitChoice,
        /// Run metastore in kubeadm's static Pod, with this image
        #[arg(long, value_name = "IMAGE", conflicts_with = "in_place")]
        kubeadm: Option<String>,
    },
    /// Stop etcd, if it is this host's turn
    Stop(Assumptions),
    /// Convert etcd's data, on the one host that has every write
    Convert(Assumptions),
    /// Start metastore
    Start(Assumptions),
}

#[derive(Debug, Subcommand)]
pub(crate) enum MoveOut {
    /// Rehearse while metastore serves, and record the members
    Prepare {
        /// The names and peer URLs of etcd's members [default: those of metastore's]
        #[arg(long, value_name = "MEMBERS")]
        initial_cluster: Option<String>,
        /// kubeadm's --patches for etcd's manifest
        #[arg(long, value_name = "DIR")]
        patches: Option<PathBuf>,
    },
    /// Stop metastore, if it is this host's turn
    Stop(Assumptions),
    /// Write /var/lib/metastore.db, on the one host that has every write
    Export(Assumptions),
    /// Restore /var/lib/metastore.db, and start etcd
    Start(Assumptions),
    /// Start metastore again, unless etcd has started
    Cancel {
        /// Continue although etcd has served clients; its data is set aside
        #[arg(long)]
        discard_writes: bool,
        #[command(flatten)]
        assumptions: Assumptions,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Undo {
    /// Stop metastore; this is never refused
    Stop,
    /// Start etcd, unless a member of metastore runs
    Start {
        /// Continue although metastore has served clients; its data is set aside
        #[arg(long)]
        discard_writes: bool,
        #[command(flatten)]
        assumptions: Assumptions,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Kubeadm {
    /// Stop this node's API server
    StopApiServer,
    /// Start this node's API server, once all members of the store vote
    StartApiServer,
    /// Make kubeadm's configuration name the store that this node runs
    Configure,
    /// Restart this node's member with another image of core
    ChangeImage {
        /// The new image
        image: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct UnitChoice {
    /// metastore runs in etcd.service, and not in its own units
    #[arg(long)]
    in_place: bool,
}

impl UnitChoice {
    pub(crate) fn route(&self) -> Route {
        if self.in_place { Route::EtcdUnit } else { Route::OwnUnits }
    }
}

impl From<Step> for Request {
    fn from(step: Step) -> Self {
        Self {
            step,
            route: None,
            image: None,
            etcd_members: None,
            patches: None,
            assumed_stopped: Vec::new(),
            discards_writes: false,
        }
    }
}

impl Assumptions {
    fn for_step(self, step: Step) -> Request {
        Request { assumed_stopped: self.assume_stopped, ..step.into() }
    }
}

impl From<MoveIn> for Request {
    fn from(command: MoveIn) -> Self {
        match command {
            MoveIn::Prepare { unit, kubeadm } => Self {
                route: Some(if kubeadm.is_some() { Route::Kubeadm } else { unit.route() }),
                image: kubeadm,
                ..Step::Prepare(Direction::In).into()
            },
            MoveIn::Stop(assumptions) => assumptions.for_step(Step::Stop(Direction::In)),
            MoveIn::Convert(assumptions) => assumptions.for_step(Step::Convert(Direction::In)),
            MoveIn::Start(assumptions) => assumptions.for_step(Step::Start(Direction::In)),
        }
    }
}

impl From<MoveOut> for Request {
    fn from(command: MoveOut) -> Self {
        match command {
            MoveOut::Prepare { initial_cluster, patches } => Self {
                etcd_members: initial_cluster,
                patches,
                ..Step::Prepare(Direction::Out).into()
            },
            MoveOut::Stop(assumptions) => assumptions.for_step(Step::Stop(Direction::Out)),
            MoveOut::Export(assumptions) => assumptions.for_step(Step::Convert(Direction::Out)),
            MoveOut::Start(assumptions) => assumptions.for_step(Step::Start(Direction::Out)),
            MoveOut::Cancel { discard_writes, assumptions } => {
                Self { discards_writes: discard_writes, ..assumptions.for_step(Step::Cancel) }
            }
        }
    }
}

impl From<Undo> for Request {
    fn from(command: Undo) -> Self {
        match command {
            Undo::Stop => Step::UndoStop.into(),
            Undo::Start { discard_writes, assumptions } => {
                Self { discards_writes: discard_writes, ..assumptions.for_step(Step::UndoStart) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Command, clap::Error> {
        let words = ["metastore-migrate"].into_iter().chain(line.split_whitespace());
        Arguments::try_parse_from(words).map(|arguments| arguments.command)
    }

    #[test]
    fn the_command_that_a_message_names_runs_that_step() {
        let both = [Direction::In, Direction::Out];
        let steps = [Step::Prepare, Step::Stop, Step::Convert, Step::Start];
        let directed = steps.into_iter().flat_map(|step| both.map(step));
        for step in directed.chain([Step::Cancel, Step::UndoStop, Step::UndoStart]) {
            let request: Request = match parsed(step.command()).unwrap() {
                Command::MoveIn(command) => command.into(),
                Command::MoveOut(command) => command.into(),
                Command::Undo(command) => command.into(),
                other => unreachable!("{other:?}"),
            };
            assert_eq!(request.step, step);
        }
    }

    #[test]
    fn a_wrong_command_line_is_an_error() {
        for line in ["", "restore a", "move-in prepare --wrong", "wrong"] {
            assert!(parsed(line).unwrap_err().use_stderr(), "{line}");
        }
    }
}
