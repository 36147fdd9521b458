//! What the commands need of the process: exit codes, the standard streams and a runtime.

use std::io::{self, Write};
use std::process::ExitCode;

use metastore_backups::{ErrorKind, Repository};
use metastore_settings::{Settings, environment, escape_unprintable};
use tokio::runtime::Runtime;

/// `EX_USAGE`: the environment or the command line is wrong.
pub(super) const EXIT_CONFIGURATION: u8 = 64;
/// `EX_DATAERR`: a backup or the store is damaged.
pub(super) const EXIT_DAMAGED: u8 = 65;
/// `EX_UNAVAILABLE`: the port is in use, or no sidecar answers.
pub(super) const EXIT_UNAVAILABLE: u8 = 69;
/// `EX_SOFTWARE`: the system refuses what the process needs.
pub(super) const EXIT_SOFTWARE: u8 = 70;
/// `EX_IOERR`: a disk fails, or is full.
const EXIT_DISK: u8 = 74;

pub(super) fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// Prints `text` on standard output. The exit code says whether that succeeded.
pub(super) fn output(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Prints `text` on standard error, and returns the exit code for wrong settings or arguments, even
/// if printing fails.
pub(super) fn refuse(text: &str) -> ExitCode {
    drop(io::stderr().write_all(text.as_bytes()));
    ExitCode::from(EXIT_CONFIGURATION)
}

/// Prints an error or a warning on standard error, with its control characters escaped.
pub(super) fn complain(level: &str, text: &str) {
    drop(writeln!(io::stderr(), "{level}: {}", escape_unprintable(text)));
}

/// Runs a command unless the settings have errors.
pub(super) fn with_settings(command: impl FnOnce(&Settings) -> ExitCode) -> ExitCode {
    match environment::review(None).into_result() {
        Ok((settings, _)) => command(&settings),
        Err(errors) => refuse(&errors.iter().map(|it| format!("{it}\n")).collect::<String>()),
    }
}

/// Runs a command on the object store of the settings, and prints its text or its error.
pub(super) fn with_repository(
    command: impl FnOnce(&Settings, &Repository) -> metastore_backups::Result<String>,
) -> ExitCode {
    with_settings(|settings| {
        let Some(location) = &settings.backup.url else {
            return refuse("METASTORE_BACKUP_URL is not set: set it to a bucket or a directory\n");
        };
        match Repository::open(location).and_then(|repository| command(settings, &repository)) {
            Ok(text) => output(&text),
            Err(error) => {
                complain("error", &error.message);
                ExitCode::from(match error.kind {
                    ErrorKind::Usage | ErrorKind::Encrypted | ErrorKind::Ambiguous => {
                        EXIT_CONFIGURATION
                    }
                    ErrorKind::Damaged | ErrorKind::Missing | ErrorKind::NoBackup => EXIT_DAMAGED,
                    ErrorKind::Unavailable | ErrorKind::Refused | ErrorKind::BadListing => {
                        EXIT_UNAVAILABLE
                    }
                    ErrorKind::NoSpace | ErrorKind::Local => EXIT_DISK,
                })
            }
        }
    })
}
