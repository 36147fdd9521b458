//! The program `metastore-sidecar`: runs the command that its arguments name.

use std::process::ExitCode;

use metastore_sidecar::cli::arguments::{self, Command, Format};
use metastore_sidecar::cli::{backup, backups, serve, status, validate};

fn main() -> ExitCode {
    match arguments::parse(std::env::args_os()) {
        Ok(None) => serve::execute(),
        Ok(Some(Command::Validate { explain, format })) => validate::execute(explain, format),
        Ok(Some(Command::Status { watch, format })) => status::execute(watch, format),
        Ok(Some(Command::Backup { full })) => backup::execute(full),
        Ok(Some(Command::Backups { json, format })) => {
            backups::execute(json || format == Format::Json)
        }
        Err(error) => arguments::report(&error),
    }
}
