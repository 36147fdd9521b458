//! `metastore-migrate` moves a host from etcd to metastore, and back
//! (docs/reference/metastore-migrate.md). The operator runs a series of steps on each host.
//!
//! For each step, [`steps`] gathers facts from [`host`] and [`cluster`], lets the pure functions of
//! [`rules`] decide, and performs the resulting actions. [`steps`] also contains the commands that
//! are not part of that series.

mod arguments;
mod cluster;
mod failure;
mod host;
mod output;
mod rules;
mod steps;

use std::io::{Write, stdout};
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use crate::arguments::{Arguments, Command, Kubeadm};
use crate::failure::{Result, fail};
use crate::host::{Invocation, records};
use crate::steps::{control_plane, drop_in, purge, unordered};

/// sysexits.h: the command line is wrong.
const EX_USAGE: u8 = 64;

fn main() -> ExitCode {
    // The program runs itself with this hidden command to read a systemd unit's expanded settings.
    if std::env::args_os().nth(1).is_some_and(|word| word == Invocation::COMMAND) {
        let written = serde_json::to_writer(stdout(), &Invocation::of_this_process());
        return if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let command = match Arguments::try_parse() {
        Ok(arguments) => arguments.command,
        Err(error) => {
            drop(error.print());
            return if error.use_stderr() { ExitCode::from(EX_USAGE) } else { ExitCode::SUCCESS };
        }
    };
    let Err(refusal) = execute(command) else { return ExitCode::SUCCESS };
    // The record only adds options to the suggested commands, so an unreadable record is ignored.
    output::complain(&refusal, records::load().unwrap_or_default().as_ref());
    ExitCode::FAILURE
}

fn execute(command: Command) -> Result<()> {
    if command.needs_root() && !rustix::process::geteuid().is_root() {
        fail!("run this command as root");
    }
    let _lock = if command.needs_lock() { Some(records::lock()?) } else { None };
    match command {
        Command::Status => steps::status(),
        Command::MoveIn(step) => steps::run(&step.into()),
        Command::MoveOut(step) => steps::run(&step.into()),
        Command::Undo(step) => steps::run(&step.into()),
        Command::Kubeadm(Kubeadm::StopApiServer) => steps::run(&rules::Step::StopApiServer.into()),
        Command::Kubeadm(Kubeadm::StartApiServer) => {
            steps::run(&rules::Step::StartApiServer.into())
        }
        Command::Kubeadm(Kubeadm::Configure) => control_plane::configure(),
        Command::Kubeadm(Kubeadm::ChangeImage { image }) => control_plane::change_image(&image),
        Command::LeaveDropIn => drop_in::leave(),
        Command::CheckPurge => purge::check(),
        Command::RetireEtcd => unordered::retire_etcd(),
        Command::Restore { unit, members, file } => {
            unordered::restore(unit.route(), &members, &file)
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(
                shell,
                &mut Arguments::command(),
                "metastore-migrate",
                &mut script,
            );
            drop(stdout().write_all(&script));
            Ok(())
        }
    }
}
