//! The command line. The doc comments of its types are the text of `--help`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use metastore_messages::usage::LIMIT_MAX;
use metastore_settings::{Process, USAGE_DEPTH_MAX};

use crate::cli::process::{output, refuse};

const PROGRAM: &str = "metastore-sidecar";
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const USAGE: &str = "metastore-sidecar [COMMAND] [ETCD FLAGS]";
const EXAMPLES: &str = "\
Examples:
  METASTORE_DATA_DIR=/var/lib/metastore metastore-sidecar
  metastore-sidecar --config-file /etc/etcd/etcd.yml
  metastore-sidecar validate --explain --name a --data-dir /var/lib/metastore
  metastore-sidecar status --check
  metastore-sidecar usage /registry/ --limit 50

Exit codes:
  0   stopped by SIGTERM or SIGINT
  64  a wrong flag, variable or file
  69  the port is in use
  70  the system refuses threads or signal handlers
";

/// Serves the probes and metrics of a core, compacts its history, and backs it up.
/// Pass it the flags, variables or file of that core.
#[derive(Debug, Parser)]
#[command(name = PROGRAM, bin_name = PROGRAM, override_usage = USAGE)]
// An option may be repeated, and its last value counts.
#[command(args_override_self = true, verbatim_doc_comment)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum Command {
    /// Check the settings and this machine
    #[command(after_help = "Exit code: 0 without errors, 64 with errors.")]
    Validate {
        /// Also print each variable with its value and source
        #[arg(long)]
        explain: bool,
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Print the status page of the running sidecar
    #[command(
        after_help = "Exit code: 0 if core is healthy, 1 if not, 69 if no sidecar responds. \
        With --check, 1 if any member has a problem. With --may-stop, 1 if the member must not stop."
    )]
    Status(StatusOptions),
    /// Show the key prefixes that occupy the most space
    #[command(
        after_help = "Exit code: 0, 64 with wrong settings, 65 if the data is damaged, 69 if \
        core is unavailable or has no result yet."
    )]
    Usage(Usage),
    /// Store a backup at METASTORE_BACKUP_URL now
    #[command(after_help = "Exit code: 0 if it is stored, 64 with wrong settings, 69 if core or \
        the object store is unavailable, 74 if a disk fails or is full.")]
    Backup {
        /// Also upload the files that the object store has, to replace damaged ones
        #[arg(long)]
        full: bool,
    },
    /// List the backups, and the times that can be restored
    #[command(
        after_help = "Exit code: 0, also without backups; 64 with wrong settings, 69 if the \
        object store is unavailable."
    )]
    Backups {
        /// The same as --format json
        #[arg(long)]
        json: bool,
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Replace outdated pods in an order that keeps the quorum
    #[command(after_help = "The chart runs this command. Exit code: 0 after SIGTERM, 64 outside \
        Kubernetes, 69 if the port is in use.")]
    Rollout(Rollout),
    /// Print the completion script for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Print the version, the commit and the version of the etcd API
    Version,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args)]
pub struct StatusOptions {
    /// Print only the findings: what is wrong at any member, and what to do
    #[arg(long)]
    pub check: bool,
    /// Print whether the cluster keeps its quorum if this member stops now
    #[arg(long, conflicts_with_all = ["check", "watch"])]
    pub may_stop: bool,
    /// Print it again every 2 s
    #[arg(short, long)]
    pub watch: bool,
    /// The output format
    #[arg(long, value_enum, default_value_t)]
    pub format: Format,
}

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Usage {
    /// Show only what is below this prefix; \xNN is a byte, and \\ a backslash
    pub prefix: Option<OsString>,
    /// The number of prefixes on each level, and of the largest keys, to show [default: 20
    /// prefixes and 5 keys]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(LIMIT_MAX)))]
    pub limit: Option<u32>,
    /// The levels of prefixes to show
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=i64::from(USAGE_DEPTH_MAX)))]
    pub depth: u32,
    /// How long to wait for a new scan; 0 shows the last result [default: 10; with a prefix or
    /// a limit 3600]
    #[arg(long, value_name = "SECONDS")]
    #[arg(value_parser = clap::value_parser!(u64).range(0..=3600))]
    pub wait: Option<u64>,
    /// The same as --format json
    #[arg(long)]
    pub json: bool,
    /// The output format
    #[arg(long, value_enum, default_value_t)]
    pub format: Format,
}

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Rollout {
    /// The StatefulSet. With the update strategy OnDelete, this command replaces all outdated
    /// pods. With RollingUpdate, it replaces only those that are not ready or that the other pods
    /// cannot join, and Kubernetes replaces the rest
    #[arg(long, value_name = "NAME")]
    pub stateful_set: String,
    /// The port of the probes
    #[arg(long, default_value_t = 2381)]
    pub port: u16,
    /// Act only while the StatefulSet has this annotation metastore/template
    #[arg(long, value_name = "HASH")]
    pub template: Option<String>,
    /// The API server, if not that of the pod's cluster
    #[arg(long, value_name = "URL")]
    pub kubernetes_url: Option<String>,
    /// The directory with the files token, ca.crt and namespace
    #[arg(long, value_name = "PATH", default_value = SERVICE_ACCOUNT_DIR)]
    pub service_account_dir: PathBuf,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    #[default]
    Text,
    Json,
}

/// A command line: etcd's flags, and the command, if there is one.
#[derive(Debug, PartialEq, Eq)]
pub struct Invocation {
    pub flags: Vec<OsString>,
    /// `None`: the program serves.
    pub command: Option<Command>,
}

/// The definition of the whole command line, with its help.
fn clap_definition() -> clap::Command {
    static VERSION: LazyLock<String> = LazyLock::new(metastore_settings::version);
    let after_help = format!("{EXAMPLES}\n{}", metastore_settings::help(Process::Sidecar));
    Arguments::command()
        .version(VERSION.as_str())
        .term_width(metastore_settings::HELP_WIDTH)
        .after_help(metastore_settings::MORE_HELP)
        .after_long_help(after_help)
}

/// Whether the flag `name` is one of etcd's, which clap must not see. For `validate` every flag is,
/// except for that command's own options.
fn is_etcd_flag(command: &str, name: &str) -> bool {
    match command {
        "validate" => !["explain", "format", "help", "h"].contains(&name),
        _ => metastore_settings::is_flag(name),
    }
}

/// Parses `words`, which begin with the program's name.
pub fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Invocation, clap::Error> {
    let mut words = words.into_iter();
    let program = words.next().unwrap_or_default();
    let (flags, own_words) = metastore_settings::split_arguments(words.collect(), is_etcd_flag);
    let matches = clap_definition().try_get_matches_from([program].into_iter().chain(own_words))?;
    Ok(Invocation { flags, command: Arguments::from_arg_matches(&matches)?.command })
}

pub fn version() -> ExitCode {
    output(&clap_definition().render_version())
}

/// The script that completes the commands, and etcd's flags, in a shell.
pub fn completions(shell: Shell) -> ExitCode {
    output(&metastore_settings::completions(shell, clap_definition(), PROGRAM))
}

/// Prints a usage error on standard error, or the help or the version on standard output.
pub fn report(error: &clap::Error) -> ExitCode {
    let text = error.to_string();
    if error.use_stderr() { refuse(&text) } else { output(&text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Option<Command>, clap::Error> {
        parse(["sidecar"].into_iter().chain(line.split_whitespace()).map(OsString::from))
            .map(|it| it.command)
    }

    #[test]
    fn each_command_has_its_options() {
        use Format::{Json, Text};
        let validate = |explain, format| Some(Command::Validate { explain, format });
        let status = |watch, format| {
            Some(Command::Status(StatusOptions { watch, format, ..StatusOptions::default() }))
        };
        for (line, expected) in [
            ("", None),
            ("validate", validate(false, Text)),
            ("validate --format json", validate(false, Json)),
            ("validate --format=json --explain", validate(true, Json)),
            ("validate --explain --format json --explain --format=text", validate(true, Text)),
            ("validate --name --format --auto-tls --explain", validate(true, Text)),
            ("status --data-dir x -w", status(true, Text)),
            ("backup --full", Some(Command::Backup { full: true })),
            ("backups --json", Some(Command::Backups { json: true, format: Text })),
            ("status", status(false, Text)),
            ("status -w --format text", status(true, Text)),
            ("status --format=json --watch", status(true, Json)),
            ("status -w --watch -w", status(true, Text)),
        ] {
            assert_eq!(parsed(line).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn help_and_version_go_to_standard_output() {
        let version = concat!("metastore-sidecar ", env!("CARGO_PKG_VERSION"), "\n");
        for (line, expected) in [
            ("--help", "METASTORE_SIDECAR_LISTEN="),
            ("-h wrong", "Run with --help"),
            ("status --help wrong", "Usage: metastore-sidecar status"),
            ("validate --explain -h", "Usage: metastore-sidecar validate"),
            ("--version", version),
            ("-V", version),
        ] {
            let error = parsed(line).unwrap_err();
            assert!(!error.use_stderr() && error.to_string().contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn the_first_line_of_an_error_names_the_argument() {
        for (line, expected) in [
            ("wrong", "'wrong'"),
            ("status --explain", "'--explain'"),
            ("status --may-stop --check", "'--check'"),
            ("validate now", "'now'"),
            ("status --format yaml", "'yaml'"),
            ("validate --format", "'--format <FORMAT>'"),
        ] {
            let error = parsed(line).unwrap_err();
            let text = error.to_string();
            assert!(
                error.use_stderr() && text.lines().next().unwrap().contains(expected),
                "{text}"
            );
        }
    }
}
