//! What the commands need of the process: exit codes, the standard streams and a runtime.

use std::io::{self, Write};
use std::process::ExitCode;

use tokio::runtime::Runtime;

/// `EX_USAGE`: the environment or the command line is wrong.
pub(super) const EXIT_CONFIGURATION: u8 = 64;
/// `EX_UNAVAILABLE`: the port is in use, or no sidecar answers.
pub(super) const EXIT_UNAVAILABLE: u8 = 69;
/// `EX_SOFTWARE`: the system refuses what the process needs.
pub(super) const EXIT_SOFTWARE: u8 = 70;

pub(super) fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

pub(super) fn output(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Prints to standard error. If that is closed, the exit code remains.
pub(super) fn refuse(text: &str) -> ExitCode {
    drop(io::stderr().write_all(text.as_bytes()));
    ExitCode::from(EXIT_CONFIGURATION)
}
