//! The program `metastore-core`: runs the command that its arguments name.

mod cli;

use std::process::ExitCode;

use metastore_settings::environment;

use crate::cli::arguments::{self, Command, Invocation};
use crate::cli::{delete_set_aside, log, prestop, probe, root_password, serve, validate};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let Invocation { flags, command } = match arguments::parse(std::env::args_os()) {
        Ok(invocation) => invocation,
        Err(error) => return arguments::report(&error),
    };
    environment::keep_flags(flags);
    if command.is_some() {
        log::init_for_command();
    }
    match command {
        None => serve::execute(),
        Some(Command::Validate { explain, json }) => validate::execute(explain, json),
        Some(Command::Probe { probe }) => probe::execute(probe),
        Some(Command::Prestop { seconds, quorum_seconds, .. }) => {
            prestop::execute(seconds.as_deref(), quorum_seconds.as_deref())
        }
        Some(Command::RootPassword { file }) => root_password::execute(file.as_deref()),
        Some(Command::DeleteSetAside) => delete_set_aside::execute(),
        Some(Command::Inspect(command)) => command.execute(),
        Some(Command::Undo(command)) => command.execute(),
        Some(Command::Restore(command)) => command.execute(),
        Some(Command::TakeOver(command)) => command.execute(),
        Some(Command::Export(command)) => command.execute(),
        Some(Command::Verify(command)) => command.execute(),
        Some(Command::Completions { shell }) => arguments::completions(shell),
        Some(Command::Version) => arguments::version(),
    }
}
