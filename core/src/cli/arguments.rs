//! Parses the command line of `metastore-core`. The program accepts etcd's flags, which are split
//! off here and parsed with the settings, and its own subcommands, which clap parses. The doc
//! comments of the types that derive clap's traits are the text of `--help`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use metastore_settings::Process;

use crate::cli::inspect::Inspect;
use crate::cli::output::{EX_USAGE, print_line};
use crate::cli::probe::Probe;
use crate::cli::restore::{Export, Restore, Verify};
use crate::cli::take_over::TakeOver;
use crate::cli::undo::Undo;

const PROGRAM: &str = "metastore-core";
const USAGE: &str = "metastore-core [ETCD FLAGS]\n       metastore-core <COMMAND>";
const EXAMPLES: &str = "\
Examples:
  METASTORE_DATA_DIR=/var/lib/metastore metastore-core
  metastore-core --name a --data-dir /var/lib/metastore --auto-compaction-retention 1h
  metastore-core --config-file /etc/etcd/etcd.yml
  metastore-core inspect snapshot.db
  metastore-core validate --explain --config-file /etc/etcd/etcd.yml

Exit codes:
  0   stopped by SIGTERM or SIGINT
  64  a wrong flag, variable or file
  65  the data is damaged or of another program, or the member was removed
  69  a port or the data directory is in use
  71  the limits of the process are too low
  74  the disk is full or fails
";

/// Serves etcd's v3 API. Commands that call a running core require its settings.
#[derive(Debug, Parser)]
#[command(name = PROGRAM, bin_name = PROGRAM, override_usage = USAGE)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum Command {
    /// Check the settings without serving
    #[command(after_help = "Exit code: 0 without errors, 64 with errors.")]
    #[command(override_usage = "metastore-core validate [--explain | --json] [ETCD FLAGS]")]
    Validate {
        /// Also print each setting with its value and source, and what a start would do
        #[arg(long)]
        explain: bool,
        /// Print the errors and the warnings as JSON
        #[arg(long, conflicts_with = "explain")]
        json: bool,
    },
    /// Probe the sidecar, or core if the sidecar does not respond
    #[command(after_help = "Exit code: 0 if the probe succeeds, otherwise 1.")]
    Probe {
        /// The probe to run
        probe: Probe,
    },
    /// Make core unready, and wait while it keeps serving
    #[command(after_help = "Exit code: always 0.")]
    Prestop {
        /// How long to wait, from 0 to 600; 5 if it is missing or invalid
        seconds: Option<OsString>,
        /// How many seconds a pod that a rollout replaces may wait for the quorum [default: 0]
        quorum_seconds: Option<OsString>,
        #[arg(hide = true)]
        ignored: Vec<OsString>,
    },
    /// Set root's password, which is read from standard input
    RootPassword {
        /// Read the password from this file
        #[arg(long)]
        file: Option<PathBuf>,
    },
    /// Delete the old data that this pod has set aside
    // This command is hidden because the help must fit on a screen. The finding that requires the
    // command names it.
    #[command(hide = true)]
    DeleteSetAside,
    /// Show what a stopped store, a backup or a snapshot contains
    Inspect(Inspect),
    /// Put the keys with a prefix back, in a running store
    Undo(Undo),
    /// Create the data directory of a new cluster's first member
    Restore(Restore),
    /// Make a running standby replace the cluster that it follows
    TakeOver(TakeOver),
    /// Write a stopped store or a backup as a snapshot for etcd
    Export(Export),
    /// Test that the newest backup and its log can be restored
    Verify(Verify),
    /// Print the completion script for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Print the version, the commit and the version of the etcd API
    // This command is hidden because the help already lists `--version`, and must fit on a screen.
    #[command(hide = true)]
    Version,
}

/// A command line: etcd's flags, and the command, if there is one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Invocation {
    pub(crate) flags: Vec<OsString>,
    /// `None`: the program serves.
    pub(crate) command: Option<Command>,
}

fn clap_command() -> clap::Command {
    static VERSION: LazyLock<String> = LazyLock::new(metastore_settings::version);
    let after_help = format!("{EXAMPLES}\n{}", metastore_settings::help(Process::Core));
    Arguments::command()
        .version(VERSION.as_str())
        .term_width(metastore_settings::HELP_WIDTH)
        .after_help(metastore_settings::MORE_HELP)
        .after_long_help(after_help)
}

/// Whether the flag `name`, which follows `subcommand`, is one of etcd's flags, and not an option
/// of that subcommand.
fn is_etcd_flag(subcommand: &str, name: &str) -> bool {
    match subcommand {
        "validate" => !["explain", "json", "help", "h"].contains(&name),
        "probe" | "prestop" | "root-password" | "delete-set-aside" | "take-over" | "undo" => {
            metastore_settings::is_flag(name)
        }
        _ => false,
    }
}

/// Parses `words`, which begin with the program's name.
pub(crate) fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Invocation, clap::Error> {
    let mut words = words.into_iter().peekable();
    let program = words.next().unwrap_or_default();
    // The program stands in for etcd if it is run through a link named `etcd`, or if its first
    // argument is `etcd`, as in a container whose command was written for etcd's image.
    let skipped_etcd_word = words.next_if(names_etcd).is_some();
    let stands_for_etcd = skipped_etcd_word || names_etcd(&program);

    let (mut flags, mut clap_words) =
        metastore_settings::split_arguments(words.collect(), is_etcd_flag);
    if stands_for_etcd && flags.is_empty() {
        // The settings use etcd's defaults only if `flags` is not empty. Adding `--` selects those
        // defaults without setting anything.
        flags.push("--".into());
    }
    disable_options_of_kubelet_commands(&mut clap_words);
    let matches = clap_command().try_get_matches_from([program].into_iter().chain(clap_words))?;
    Ok(Invocation { flags, command: Arguments::from_arg_matches(&matches)?.command })
}

fn names_etcd(word: &OsString) -> bool {
    Path::new(word).file_name().is_some_and(|it| it == "etcd")
}

/// Makes clap treat all arguments of `probe` and `prestop`, which kubelet runs, as values, so that
/// `prestop -1` does not fail. The exception is a request for help, which counts in any position.
fn disable_options_of_kubelet_commands(words: &mut Vec<OsString>) {
    if words.first().is_some_and(|it| it == "probe" || it == "prestop") {
        let wants_help = words.iter().any(|it| it == "--help" || it == "-h");
        let first_argument = if wants_help { "--help" } else { "--" };
        words.insert(1, first_argument.into());
    }
}

pub(crate) fn version() -> ExitCode {
    print_line(clap_command().render_version().trim_end());
    ExitCode::SUCCESS
}

/// The script that completes the commands, and etcd's flags, in a shell.
pub(crate) fn completions(shell: Shell) -> ExitCode {
    print_line(metastore_settings::completions(shell, clap_command(), PROGRAM).trim_end());
    ExitCode::SUCCESS
}

/// Prints a usage error on standard error, or the help or the version on standard output.
pub(crate) fn report(error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    // The error may quote a private key that was given as an argument, which must not be printed.
    let redacted = metastore_backups::without_private_keys(&text);
    // Errors in writing are ignored, so that a closed stream does not change the exit code.
    if redacted == text {
        drop(error.print());
    } else {
        drop(std::io::Write::write_all(&mut std::io::stderr(), redacted.as_bytes()));
    }
    if error.use_stderr() { ExitCode::from(EX_USAGE) } else { ExitCode::SUCCESS }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    fn parsed(line: &str) -> Result<Option<Command>, clap::Error> {
        parse(["core"].into_iter().chain(line.split_whitespace()).map(OsString::from))
            .map(|it| it.command)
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
            let line = ["core".into(), "prestop".into(), word.clone(), word.clone(), word.clone()];
            let seconds = Some(word.clone());
            let quorum_seconds = Some(word.clone());
            let expected = Command::Prestop { seconds, quorum_seconds, ignored: vec![word] };
            assert_eq!(parse(line).unwrap().command, Some(expected));
        }
        let bare = Command::Prestop { seconds: None, quorum_seconds: None, ignored: Vec::new() };
        assert_eq!(parsed("prestop").unwrap(), Some(bare));
    }

    #[test]
    fn help_and_version_go_to_standard_output() {
        let version = concat!("metastore-core ", env!("CARGO_PKG_VERSION"), "\n");
        for (line, expected) in [
            ("--help", "METASTORE_DATA_DIR="),
            ("help", "Exit codes:"),
            ("--name a -help", "Examples:"),
            ("-version", "\netcd Version: 3.7.5\n"),
            ("-h wrong", "Run with --help"),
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
            ("prob", "unrecognized subcommand 'prob'"),
            ("restor", "'restore'"),
            ("inspect a --values", "--key <KEY>"),
            ("restore --name a", "'--name'"),
            ("probe", "Usage: metastore-core probe"),
            ("probe dead", "startup, ready, live"),
            ("probe live now", "Usage: metastore-core probe"),
        ] {
            let error = parsed(line).unwrap_err();
            assert!(error.use_stderr() && error.to_string().contains(expected), "{line}: {error}");
        }
    }
}
