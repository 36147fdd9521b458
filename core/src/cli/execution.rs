//! Runs a command that copies a store, such as `restore`, and prints the errors and warnings of
//! commands on standard error.

use std::io::{Write, stderr};
use std::process::ExitCode;

use metastore_backups::without_private_keys;
use metastore_domain::Fault;
use metastore_messages::file_modes;

use crate::cli::copying;

/// Prepares the process for a command that copies a store, runs it, and prints its fault.
pub(super) fn run_command(name: &str, run: impl FnOnce() -> Result<(), Fault>) -> ExitCode {
    copying::make_fast();
    file_modes::restrict_umask();
    let Err(fault) = run() else { return ExitCode::SUCCESS };
    print_error(name, &fault.to_string());
    u8::try_from(fault.kind.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Prints a message of the command `name` on standard error. The text is sanitised first: it may
/// contain a file name with control characters, or a private key that was given in place of a path.
/// A closed stream does not change the exit code.
pub(super) fn print_error(name: &str, text: &str) {
    let text = metastore_settings::escape_unprintable(&without_private_keys(text));
    drop(writeln!(stderr(), "metastore-core {name}: {text}"));
}

pub(super) fn warn(name: &str, warnings: &[String]) {
    warnings.iter().for_each(|warning| print_error(name, &format!("warning: {warning}")));
}

/// Replaces METASTORE_DATA_DIR in a fault's message with the command's `option`. Such messages are
/// worded for a core that serves, but a command ignores that variable.
pub(super) fn replace_data_dir_variable(fault: Fault, option: &str) -> Fault {
    Fault::new(fault.kind, fault.message().replace("METASTORE_DATA_DIR", option))
}
