//! The command line. The doc comments of its types are the text of `--help`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{Parser, Subcommand};
use metastore_proto::config::{self, Process};

use crate::cli::output::EX_USAGE;
use crate::cli::probe::Probe;
use crate::cli::restore::{Export, Restore, Verify};

const SETTINGS_TIP: &str = "settings are environment variables, and --help lists them";
/// For these commands the tip would mislead.
const WITH_OPTIONS: [&str; 3] = ["restore", "export", "verify"];

/// Serves etcd's v3 API. The commands that call a running core need the same settings.
#[derive(Debug, Parser)]
#[command(name = "metastore-core", bin_name = "metastore-core", version)]
#[command(disable_help_subcommand = true, after_help = config::help(Process::Core))]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum Command {
    /// Probe the sidecar, or core if the sidecar does not respond; exit with code 0 or 1
    Probe {
        /// The probe to run
        probe: Probe,
    },
    /// Make core unready, and wait while it keeps serving; always exit with code 0
    Prestop {
        /// How long to wait, from 0 to 600; 5 if it is missing or invalid
        seconds: Option<OsString>,
        #[arg(hide = true)]
        ignored: Vec<OsString>,
    },
    /// Give the user root a new password, which is read from standard input
    RootPassword {
        /// Read the password from this file
        #[arg(long)]
        file: Option<PathBuf>,
    },
    /// Make the data directory of a new cluster's first member; the others start empty and join
    Restore(Restore),
    /// Write a snapshot file that etcd restores, of a stopped store or of backups
    Export(Export),
    /// Restore the newest backup and its log into scratch space, and compare the hash
    Verify(Verify),
}

/// Parses `words`, which begin with the program's name. `None`: no command, so core serves.
pub(crate) fn parse(
    words: impl IntoIterator<Item = OsString>,
) -> Result<Option<Command>, clap::Error> {
    let mut words: Vec<_> = words.into_iter().collect();
    // The commands that kubelet runs have no options but help, which counts in any position. All
    // else is a value, so that `prestop -1` does not fail.
    let is_for_kubelet = words.get(1).is_some_and(|it| it == "probe" || it == "prestop");
    if is_for_kubelet {
        let wants_help = words.iter().skip(2).any(|it| it == "--help" || it == "-h");
        words.insert(2, if wants_help { "--help" } else { "--" }.into());
    }
    let has_options = words.get(1).is_some_and(|it| WITH_OPTIONS.iter().any(|name| it == name));
    Arguments::try_parse_from(words).map(|it| it.command).map_err(|mut error| {
        if !is_for_kubelet && !has_options {
            let tips = ContextValue::StyledStrs(vec![SETTINGS_TIP.into()]);
            error.insert(ContextKind::Suggested, tips);
        }
        error
    })
}

/// Prints a usage error on standard error, or the help or the version on standard output.
pub(crate) fn report(error: &clap::Error) -> ExitCode {
    // A closed stream does not change the exit code.
    drop(error.print());
    if error.use_stderr() { ExitCode::from(EX_USAGE) } else { ExitCode::SUCCESS }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    fn parsed(line: &str) -> Result<Option<Command>, clap::Error> {
        parse(["core"].into_iter().chain(line.split_whitespace()).map(OsString::from))
    }

    #[test]
    fn without_a_command_core_serves() {
        assert_eq!(parsed("").unwrap(), None);
    }

    #[test]
    fn each_probe_has_a_name() {
        for (line, probe) in [
            ("probe startup", Probe::Startup),
            ("probe ready", Probe::Ready),
            ("probe live", Probe::Live),
        ] {
            assert_eq!(parsed(line).unwrap(), Some(Command::Probe { probe }));
        }
    }

    #[test]
    fn prestop_accepts_any_arguments() {
        let words = ["7", "-1", "5s", "", "-", "--", "--wrong", "--help=1", "-hx", "-V", "probe"];
        for word in words.map(OsString::from).into_iter().chain([OsString::from_vec(vec![0xff])]) {
            let line = ["core".into(), "prestop".into(), word.clone(), word.clone()];
            let expected = Command::Prestop { seconds: Some(word.clone()), ignored: vec![word] };
            assert_eq!(parse(line).unwrap(), Some(expected));
        }
        let bare = Command::Prestop { seconds: None, ignored: Vec::new() };
        assert_eq!(parsed("prestop").unwrap(), Some(bare));
    }

    #[test]
    fn help_and_version_go_to_standard_output() {
        let version = concat!("metastore-core ", env!("CARGO_PKG_VERSION"), "\n");
        for (line, expected) in [
            ("--help", "METASTORE_DATA_DIR="),
            ("-h wrong", "METASTORE_DATA_DIR="),
            ("probe dead --help", "Usage: metastore-core probe"),
            ("prestop 5 now -h", "Usage: metastore-core prestop"),
            ("--version", version),
            ("-V wrong", version),
        ] {
            let error = parsed(line).unwrap_err();
            assert!(!error.use_stderr() && error.to_string().contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn a_usage_error_says_what_is_expected() {
        for (line, expected) in [
            ("--data-dir=/data", SETTINGS_TIP),
            ("--wrong --help", SETTINGS_TIP),
            ("help", SETTINGS_TIP),
            ("probe", "Usage: metastore-core probe"),
            ("probe dead", "startup, ready, live"),
            ("probe live now", "Usage: metastore-core probe"),
        ] {
            let error = parsed(line).unwrap_err();
            assert!(error.use_stderr() && error.to_string().contains(expected), "{line}: {error}");
        }
    }
}
