//! The program `metastore-sidecar`: runs the command that its arguments name.

use std::process::ExitCode;

use metastore_sidecar::cli::arguments::{self, Command};
use metastore_sidecar::cli::{serve, status, validate};

fn main() -> ExitCode {
    match arguments::parse(std::env::args_os()) {
        Ok(None) => serve::execute(),
        Ok(Some(Command::Validate { explain, format })) => validate::execute(explain, format),
        Ok(Some(Command::Status { watch, format })) => status::execute(watch, format),
        Err(error) => arguments::report(&error),
    }
}
