//! The program `metastore-sidecar`: runs the command that its arguments name.

use std::process::ExitCode;

use metastore_settings::environment;
use metastore_sidecar::cli::arguments::{self, Command, Format, Invocation};
use metastore_sidecar::cli::{backup, backups, rollout, serve, status, usage, validate};

fn main() -> ExitCode {
    let Invocation { flags, command } = match arguments::parse(std::env::args_os()) {
        Ok(invocation) => invocation,
        Err(error) => return arguments::report(&error),
    };
    environment::keep_flags(flags);
    match command {
        None => serve::execute(),
        Some(Command::Validate { explain, format }) => validate::execute(explain, format),
        Some(Command::Status(options)) => status::execute(options),
        Some(Command::Usage(arguments)) => usage::execute(arguments),
        Some(Command::Backup { full }) => backup::execute(full),
        Some(Command::Backups { json, format }) => backups::execute(json || format == Format::Json),
        Some(Command::Rollout(arguments)) => rollout::execute(arguments),
        Some(Command::Completions { shell }) => arguments::completions(shell),
        Some(Command::Version) => arguments::version(),
    }
}
