//! The command line.

use metastore_proto::config::{self, Process};

/// What the process is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Serve,
    Validate {
        /// Also print each variable with its value.
        explain: bool,
        format: Format,
    },
    Status {
        /// Repeat every 2 s.
        watch: bool,
        format: Format,
    },
    /// Print this text.
    Print(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    Json,
}

const USAGE: &str = "\
Usage: metastore-sidecar [--help | --version]
       metastore-sidecar validate [--explain] [--format text|json]
       metastore-sidecar status [--watch] [--format text|json]

Without arguments it serves: it answers probes for a metastore core, compacts
its history and shows its metrics. Settings are environment variables.
";

const VALIDATE: &str = "\
Usage: metastore-sidecar validate [--explain] [--format text|json]

Reads the environment, looks at this machine, and prints each error and warning
with what to do.

  --explain            also print each variable with its value and where that comes from
  --format text|json   the form of the output; text by default

Exit code: 0 without errors, 64 with errors.
";

const STATUS: &str = "\
Usage: metastore-sidecar status [--watch] [--format text|json]

Shows what the running sidecar knows: probes, alarms, warnings, the member, its
disk and its history. Asks the sidecar at METASTORE_SIDECAR_LISTEN.

  --watch              show it again every 2 s
  --format text|json   the form of the output; text by default

Exit code: 0 for a healthy core, 1 for one that is not healthy, 69 when no sidecar answers.
";

/// The error names the argument that is wrong, and shows the usage.
pub fn parse(arguments: &[String]) -> Result<Command, String> {
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    match arguments.as_slice() {
        [] => Ok(Command::Serve),
        ["--version" | "-V"] => {
            Ok(Command::Print(format!("metastore-sidecar {}\n", env!("CARGO_PKG_VERSION"))))
        }
        ["--help" | "-h", ..] => {
            Ok(Command::Print(format!("{USAGE}\n{}", config::help(Process::Sidecar))))
        }
        ["validate", rest @ ..] => {
            let make = |explain, format| Command::Validate { explain, format };
            subcommand(rest, VALIDATE, &["--explain"], make)
        }
        ["status", rest @ ..] => {
            let make = |watch, format| Command::Status { watch, format };
            subcommand(rest, STATUS, &["--watch", "-w"], make)
        }
        [other, ..] => Err(format!("unknown argument {other}\n\n{USAGE}")),
    }
}

/// Both subcommands have one flag and a format.
fn subcommand(
    arguments: &[&str],
    usage: &str,
    flag: &[&str],
    make: impl Fn(bool, Format) -> Command,
) -> Result<Command, String> {
    let (mut is_set, mut format) = (false, Format::Text);
    let mut rest = arguments.iter().copied();
    while let Some(argument) = rest.next() {
        let value = match argument {
            "--help" | "-h" => return Ok(Command::Print(usage.to_owned())),
            "--format" => rest.next().unwrap_or_default(),
            it if flag.contains(&it) => {
                is_set = true;
                continue;
            }
            it => match it.strip_prefix("--format=") {
                Some(value) => value,
                None => return Err(format!("unknown argument {it}\n\n{usage}")),
            },
        };
        format = match value {
            "text" => Format::Text,
            "json" => Format::Json,
            _ => return Err(format!("--format {value}: write text or json\n\n{usage}")),
        };
    }
    Ok(make(is_set, format))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Command, String> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn each_command_has_its_options() {
        use Format::{Json, Text};
        let validate = |explain, format| Command::Validate { explain, format };
        let status = |watch, format| Command::Status { watch, format };
        for (line, expected) in [
            ("", Command::Serve),
            ("validate", validate(false, Text)),
            ("validate --format json", validate(false, Json)),
            ("validate --format=json --explain", validate(true, Json)),
            ("status", status(false, Text)),
            ("status -w --format text", status(true, Text)),
            ("status --format=json --watch", status(true, Json)),
            ("status --help", Command::Print(STATUS.to_owned())),
            ("validate --explain -h", Command::Print(VALIDATE.to_owned())),
        ] {
            assert_eq!(parsed(line), Ok(expected), "{line}");
        }
    }

    #[test]
    fn the_first_line_of_an_error_names_the_argument() {
        for (line, expected) in [
            ("--wrong", "unknown argument --wrong"),
            ("status --explain", "unknown argument --explain"),
            ("validate now", "unknown argument now"),
            ("status --format yaml", "--format yaml: write text or json"),
            ("validate --format", "--format : write text or json"),
        ] {
            let error = parsed(line).unwrap_err();
            assert_eq!(error.lines().next(), Some(expected), "{line}");
            assert!(error.contains("Usage: metastore-sidecar"), "{error}");
        }
    }
}
