//! The table as people read it: `docs/configuration.md` and `--help`.

use std::fmt::Write;

use super::etcd::{self, Fate};
use super::table::TABLE;
use super::variable::{Kind, Process, Variable};

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from proto/src/environment/table.rs by `cargo run -p metastore-proto --example configuration`. -->

All settings are environment variables, and all of them are optional. Core and the sidecar accept the
whole table. Both refuse to start, with exit code 64 and a list of every mistake, if they cannot read a
value or do not know a `METASTORE_` variable. As etcd ignores them, a wrong `METASTORE_METRICS`, and a
wrong setting of traces while tracing is off, are only warnings.

* `METASTORE_ENV_FILE` names a file of `NAME=VALUE` lines (`#` begins a comment line, quotes around
  a value are optional). The process environment overrides the file.
* An empty value counts as not set.
* Durations have units: `500ms`, `10s`, `1h30m`, `0.5h`. Sizes are bytes, or have units: `64MiB`, `2GB`.
* As in etcd, a number without a unit may be written `4_096` or `0x1000`, and a leading 0 makes it octal.
  Only the retention is always decimal.
* A setting that etcd has, too, has the name of etcd's flag behind the prefix, and takes the same values.
  The exception are URLs: core takes no Unix socket and no IPv6 zone.
  [Below](#settings-of-etcd-that-metastore-does-not-have) are the settings that metastore does not have.
* Variables that begin with `ETCD_` are not read. Each is a warning that names ours.
* Kubernetes sets variables such as `METASTORE_PORT` for a Service named `metastore`. They are ignored.
* ↻: core and the sidecar take a new value over while they run. The sidecar reads the file again when
  it has changed, and gives core its part. On SIGHUP each of the two reads the file itself.
";

const VALIDATION: &str = "
## Check the settings

`metastore-sidecar validate` reads the same environment, looks at the machine, and prints all errors
and warnings at once. Each has the variable, its value, the reason, and what to do. It exits with 0, or
with 64 if there is an error. The sidecar does the same when it starts. In a pod it starts first, so core
does not start with wrong settings.

* `--explain` also prints every variable, its value, and where that comes from (`default`, `environment`
  or `file`), and how large the quota is if its variable is 0. Values of unknown variables are not printed.
* `--format json` prints one object: `valid`, `errors` and `warnings` (lists of `variable`, `value`,
  `reason`, `remedy`), `core` (its `state`: `absent`, `silent`, `answers`, or `unknown` if this user may
  not use its socket; and its own `warnings`), and with `--explain` the list `settings` (`variable`,
  `value`, `source`, `at_run_time`, and for a quota of 0 its `meaning`). A value that is empty, or must not
  be printed, is `null`. Later versions may add keys, and remove none.
* URLs with a user or a password are refused, and printed as `http://…@host:port`. Control characters
  are printed as `\\u{1b}`.

A wrong setting is always an error. A problem of the machine (for example a directory that core cannot
write, or that has the data of another program, or a port that is taken) is an error only while core does
not run. Core checks the limits of its own container when it starts, and warns about too few open files,
too little memory for `METASTORE_BLOCK_CACHE_BYTES`, less than one processor, and a disk that needs more
than 10ms to sync a write. With fewer than about 760 open files it does not start (exit code 71).
";

const OF_ETCD: &str = "
## Settings of etcd that metastore does not have

Each is a warning with this reason, with either prefix. Those marked **error** are errors, unless they
are set to `false`: it would be unsafe to go on without them.

| setting | reason |
|---|---|
";

/// The text of `docs/configuration.md`.
pub fn markdown() -> String {
    let sections = [
        (Process::Both, "Core and sidecar"),
        (Process::Core, "Core"),
        (Process::Sidecar, "Sidecar"),
    ];
    let mut text = INTRODUCTION.to_owned();
    for (process, title) in sections {
        text += &format!(
            "\n## {title}\n\n| variable | type | default | meaning |\n|---|---|---|---|\n"
        );
        text.extend(TABLE.iter().filter(|row| row.process == process).map(markdown_row));
    }
    text + VALIDATION
        + OF_ETCD
        + &etcd::SETTINGS.iter().map(markdown_row_of_etcd).collect::<String>()
}

fn markdown_row_of_etcd((fate, names): &(Fate, &str)) -> String {
    let reason = match fate {
        Fate::Ignored(reason) => (*reason).to_owned(),
        Fate::Moved(to, reason) => format!("set `{to}` instead: {reason}"),
        Fate::Refused(reason) => format!("**error**: {reason}"),
        Fate::Missing(reason, remedy) => format!("**error**: {reason}; {remedy}"),
        Fate::RefusedWithPeers(reason) => {
            format!("**error** if `METASTORE_INITIAL_CLUSTER` lists other members: {reason}")
        }
    };
    format!("| `{}` | {reason} |\n", names.replace(' ', "`, `"))
}

fn markdown_row(row: &Variable) -> String {
    let default = if row.default.is_empty() { String::new() } else { format!("`{}`", row.default) };
    let mark = if row.is_at_run_time() { " ↻" } else { "" };
    format!("| `{}`{mark} | {} | {default} | {} |\n", row.name, row.kind.words(), row.sentence)
}

/// The variables of a process, as `--help` shows them.
pub fn help(process: Process) -> String {
    let mut text = "Environment variables (all optional):\n".to_owned();
    for row in TABLE.iter().filter(|row| row.process.concerns(process)) {
        let (name, default) = (row.name, row.default);
        let (words, sentence) = (row.kind.words(), row.sentence.replace('`', ""));
        writeln!(text, "\n  {name}={default}\n      {sentence} ({words})")
            .expect("writing to a string cannot fail");
    }
    text
}

impl Kind {
    /// How a value is written, in a few words.
    fn words(self) -> String {
        match self {
            Self::Text => "text".to_owned(),
            Self::Path => "path".to_owned(),
            Self::Urls => "URLs, separated by commas".to_owned(),
            Self::Members => "name=URL pairs, separated by commas".to_owned(),
            Self::Address => "IP address:port".to_owned(),
            Self::Endpoint => "host:port, or URL".to_owned(),
            Self::Rates => "limits, separated by commas".to_owned(),
            Self::Networks => "IP addresses and networks, separated by commas".to_owned(),
            Self::Part => "number in a million, percentage or fraction".to_owned(),
            Self::Bytes => "size".to_owned(),
            Self::Share => "percentage or size".to_owned(),
            Self::Duration => "duration".to_owned(),
            Self::Milliseconds => "duration, or milliseconds".to_owned(),
            Self::Count(what) => format!("number of {what}"),
            Self::Bool => "true or false".to_owned(),
            Self::Choice(names) => names.join(", "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_page_is_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md");
        let page = std::fs::read_to_string(path).unwrap();
        assert!(
            page == markdown(),
            "run: cargo run -p metastore-proto --example configuration > docs/configuration.md"
        );
    }

    #[test]
    fn help_shows_what_concerns_the_process() {
        let core = help(Process::Core);
        assert!(core.contains("METASTORE_NAME=default\n"));
        assert!(core.contains("METASTORE_ELECTION_TIMEOUT=1000ms\n"));
        assert!(!core.contains("METASTORE_KEEP_REVISIONS"));
        assert!(help(Process::Sidecar).contains("METASTORE_KEEP_REVISIONS=100000\n"));
    }

    #[test]
    fn help_is_plain_text() {
        let text = help(Process::Both);
        assert!(!text.contains('`') && !text.contains("]("), "{text}");
        assert!(text.contains("docs/operations.md#limits has more. (limits"), "{text}");
    }
}
