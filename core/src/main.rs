//! The program `metastore-core`: runs the command that its arguments name.

mod cli;

use std::process::ExitCode;

use crate::cli::arguments::{self, Command};
use crate::cli::{prestop, probe, root_password, serve};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match arguments::parse(std::env::args_os()) {
        Ok(None) => serve::execute(),
        Ok(Some(Command::Probe { probe })) => probe::execute(probe),
        Ok(Some(Command::Prestop { seconds, .. })) => prestop::execute(seconds.as_deref()),
        Ok(Some(Command::RootPassword { file })) => root_password::execute(file.as_deref()),
        Ok(Some(Command::Restore(command))) => command.execute(),
        Ok(Some(Command::Export(command))) => command.execute(),
        Ok(Some(Command::Verify(command))) => command.execute(),
        Err(error) => arguments::report(&error),
    }
}
