//! The table as people read it: `docs/reference/configuration.md`.

use super::table::TABLE;
use super::table::etcd::{self, Fate};
use super::table::flags::Flag;
use super::table::retired::RETIRED;
use super::variable::{Process, Variable};

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from proto/src/config/docs.rs by `cargo run -p metastore-proto --example configuration`. -->

Each setting is an environment variable, and all are optional. Those that etcd has are also
[its flags, its variables and keys of its YAML file](#etcds-flags-variables-and-file). Core and the sidecar accept the
whole table. Both refuse to start, with exit code 64 and a list of the errors (the first 20, and a
count), if they cannot read a value or do not know a flag or a `METASTORE_` variable. An invalid `METASTORE_METRICS`,
an invalid tracing setting while tracing is off, and invalid `METASTORE_LISTEN_PEER_URLS` of a single
member are only warnings.

* `METASTORE_ENV_FILE` names a [file](#the-settings-file) with more variables. The process environment
  overrides the file.
* An empty value counts as not set.
* Durations have units: `500ms`, `10s`, `1h30m`, `1h 30m`, `0.5h`, `7d`. Sizes are bytes, or have units:
  `64MiB` and `1.5Gi` count in powers of 1024, `2GB` and `2G` in powers of 1000.
* As in etcd, a number without a unit may be written `4_096` or `0x1000`, and a leading 0 makes it octal.
  Only the retention is always decimal.
* A setting that etcd also has is named after etcd's flag, and takes the same values.
  Core takes no IPv6 zone in a URL.
  [Below](#settings-of-etcd-that-metastore-does-not-have) are the settings that metastore does not have.
* Kubernetes sets variables such as `METASTORE_PORT` or `ETCD_PORT` for a Service of that name. They are ignored.
* ↻: core and the sidecar reload the value without a restart. The sidecar reloads the file when
  it changes, and sends core its part. On SIGHUP each process reads the file itself. A
  variable that is removed from the file returns to its default, and a warning names both values.
";

const WAYS_OF_ETCD: &str = r#"
## etcd's flags, variables and file

These three mean the same. Give the sidecar, `validate`, `probe`, `prestop` and `root-password` what core has.

```sh
metastore-core --name a --data-dir=/srv/a
ETCD_NAME=a ETCD_DATA_DIR=/srv/a metastore-core
metastore-core --config-file a.yml      # with the lines "name: a" and "data-dir: /srv/a"
```

The first source that has a setting decides it. An overridden value is a warning.

1. A flag.
2. A `METASTORE_` variable: in the environment, then in the settings file.
3. The YAML file, or an `ETCD_` variable: in the environment, then in the settings file.
4. A `METASTORE_DEFAULT_` variable, which images and units set.
5. The default.

As in etcd, a YAML file silences all other flags and `ETCD_` variables, and a flag beside its own `ETCD_` variable is an error.

* **Flags** are written as for Go: `-name` or `--name`, with `=` or a space before the value. A boolean stands alone, or has its
  value behind `=`. Of a repeated flag the last counts. All flags of etcd 3.4 to 3.7 are known, and `--experimental-X` means `--X`.
* **Variables** include Bitnami's `ETCD_ROOT_PASSWORD` and `ETCD_ROOT_PASSWORD_FILE`. An unknown one is a warning. The lines that
  `etcdctl member add` prints work in the environment and in the settings file.
* **The YAML file** has the names of flags as keys, and TLS in the blocks `client-transport-security` and `peer-transport-security`.
  A number for a duration counts nanoseconds, except where the flag takes a plain number. An unknown key is a warning.
  `allowed-cn` for clients is an error. The file has at most 1 MiB, 16 levels, and about 8,000 keys and values with its aliases
  expanded. Each program reads it again on SIGHUP.
* **A pod of the chart** reads no `ETCD_` variable: the chart has [values](../operations/bitnami.md) in their place. Each is a warning,
  or an error where it asks for TLS, a password or other members and ours is not set.

### etcd's defaults

They apply if a program has a flag, or if core is started under the name `etcd`. With a YAML file or an `ETCD_` variable alone, they
apply unless `METASTORE_DATA_DIR` is set. A variable without effect does not bring them.

| setting | etcd's default | otherwise |
|---|---|---|
| data directory | `NAME.etcd` | `./data` |
| log format | `json`, with etcd's keys | `text` |
| initial cluster token | `etcd-cluster` | `metastore-cluster` |
| service name in traces | `etcd` | `metastore` |
| automatic compaction | only with a retention or a `METASTORE_KEEP_` variable | by the sidecar |

Members that bootstrap together need the same token. The quota, the corruption check and the advertised URLs keep the defaults
of the table, so `--listen-client-urls` needs no `--advertise-client-urls`. Where etcd's defaults do not apply,
`ETCD_FORCE_NEW_CLUSTER` has no effect: older releases ignore it, so it may have been forgotten there.
"#;

const FILE: &str = r#"
## The settings file

The file is UTF-8 text of at most 1 MiB. Its syntax is what shells, systemd and `.env` tools agree on.

```sh
# A comment line begins with # or ;
export METASTORE_NAME=a                # export is optional
METASTORE_DATA_DIR="/srv/my store"     # after a value, a comment begins with a space and #
METASTORE_INITIAL_CLUSTER_TOKEN='$x#y' # single quotes keep each character
```

* LF, CRLF and CR end a line. In double quotes, a backslash escapes `"`, `\`, `$` and `` ` ``.
* Of two lines for one variable the last counts, with a warning.
* A variable of another program, such as `TZ=UTC`, has no effect and is a warning.

Any other line is an error that names its number:

| line | why |
|---|---|
| `~/store`, `$HOME/store`, `"${HOSTNAME}"`, `{{ name }}` as a value | nothing is expanded |
| a list that continues on the next line, with or without `\` or quotes | a value must be on one line |
| `"a`, `"a"b`, `it's`, `a\ b`, `a; b`, `<name>` as a value | tools read it differently: put the value in quotes |
| `metastore_name=a`, `NAME=a`, `--name=a`, `name: a`, `Environment="…"` | it is not understood |

<a id="slips-that-would-begin-an-empty-store"></a>

## Settings that could create an empty store

These are errors while the data directory has no store, and warnings when it has one:

* `ETCD_CONFIG_FILE` in a pod of the chart.
* `METASTORE_DATA_DIR` is not set, and the file sets nothing, leaves it empty, or has a line without effect.
* One of our variables in lower case in the process environment.
* A control character in the name, the data directory or the token. In the process environment also quotes,
  a comment or a `$VARIABLE` there: systemd and `docker run --env-file` pass these on.
* A data directory that begins with `~`, `$` or `%`.

Older releases ignore `ETCD_` variables and YAML files. If those, or etcd's defaults, name an empty directory while there is a
store in `./data` or in `METASTORE_DEFAULT_DATA_DIR`, core does not start, and names both. The same holds for an empty `./data`
beside a store in `NAME.etcd`. Set the data directory to the one that you mean, or move the store.

An older release keeps comments, `~` and `$` in a value, and so may have created a store in a directory such as
`/srv/store  # on the SSD` or `./~/store`. Core does not start beside such a store. It names both directories:
move the store, or write its path in single quotes.

Core's first log line has the absolute data directory, the member's name, the settings file and the revision.
If the data is not open within 2 s, that line has no revision, and the line `the data is open` has all four.
"#;

const OF_RELEASES: &str = "
## Variables without effect

These variables of older releases are accepted with a warning.

| variable | what applies instead |
|---|---|
";

const VALIDATION: &str = "
## Check the settings

`metastore-sidecar validate` takes the same flags and variables as core, looks at the machine, and prints all errors
and warnings at once. Each has the variable, its value, the reason, and what to do. It exits with 0, or
with 64 if there is an error. The sidecar does the same when it starts. In a pod it starts first, so core
does not start with wrong settings. `metastore-core validate [--explain]` needs no sidecar: it checks the settings, the
files of TLS and whose data the directory has, but not ports or limits. A message names a setting as you wrote it.

* `--explain` also prints every variable, its value, and where that comes from (`default`, `etcd's default`,
  `installation`, `environment`, `file`, `flag` or `config file`), what each size and duration means, and how large the quota is if its variable is 0.
  Values of unknown variables are not printed, and a secret is printed as `<hidden>`.
* `--format json` prints one object: `valid`, `errors` and `warnings` (lists of `variable`, `value`,
  `reason`, `remedy`), `core` (its `state`: `absent`, `silent`, `answers`, or `unknown` if this user may
  not use its socket; and its own `warnings`), and with `--explain` the list `settings` (`variable`,
  `value`, `source`, `at_run_time`, and for sizes and durations their `meaning`). Both kinds of lists have
  `written_as` for a flag, an `ETCD_` variable or a key. A value that is empty, or must not
  be printed, is `null`. Later versions may add keys, and remove none.
* URLs with a user or a password are refused, and printed as `http://…@host:port`. Control characters
  are printed as `\\u{1b}`.

A wrong setting is always an error. A problem of the machine (for example a directory that core cannot
write, or that has the data of another program, or a port in use) is an error only while core does
not run. Core checks the limits of its own container when it starts, and warns about too few open files,
too little memory for `METASTORE_BLOCK_CACHE_BYTES`, less than one processor, and a disk that needs more
than 10ms to sync a write. With fewer than about 760 open files it does not start (exit code 71).
";

const OF_ETCD: &str = "
## Settings of etcd that metastore does not have

Each is a warning with this reason: as a flag, as a key, and with either prefix. Those marked **error** are errors, unless they
are set to `false`: it would be unsafe to ignore them.

| setting | reason |
|---|---|
";

/// The text of `docs/reference/configuration.md`.
pub fn markdown() -> String {
    let sections = [
        (Process::Both, "Core and sidecar"),
        (Process::Core, "Core"),
        (Process::Sidecar, "Sidecar"),
    ];
    let mut text = INTRODUCTION.to_owned();
    for (process, title) in sections {
        text += &format!(
            "\n## {title}\n\n| variable | type | default | meaning | flag |\n|---|---|---|---|---|\n"
        );
        text.extend(TABLE.iter().filter(|row| row.process == process).map(markdown_row));
    }
    let retired = RETIRED.iter().map(|(name, instead)| format!("| `{name}` | {instead} |\n"));
    text + WAYS_OF_ETCD
        + FILE
        + VALIDATION
        + OF_RELEASES
        + &retired.collect::<String>()
        + OF_ETCD
        + &etcd::SETTINGS.iter().map(markdown_row_of_etcd).collect::<String>()
}

fn markdown_row_of_etcd((fate, names): &(Fate, &str)) -> String {
    let reason = match fate {
        Fate::Ignored(reason) => (*reason).to_owned(),
        Fate::Moved(to, reason) => format!("set `{to}` instead: {reason}"),
        Fate::Missing(reason, remedy) => format!("**error**: {reason}; {remedy}"),
    };
    format!("| `{}` | {reason} |\n", names.replace(' ', "`, `"))
}

fn markdown_row(row: &Variable) -> String {
    let default = if row.default.is_empty() { String::new() } else { format!("`{}`", row.default) };
    let mark = if row.is_at_run_time() { " ↻" } else { "" };
    let flag = Flag::of_variable(row).map(|flag| format!("`--{}`", flag.name)).unwrap_or_default();
    format!(
        "| `{}`{mark} | {} | {default} | {} | {flag} |\n",
        row.name,
        row.kind.words(),
        row.sentence
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_page_is_the_table() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration.md");
        let page = std::fs::read_to_string(path).unwrap();
        assert!(
            page == markdown(),
            "run: cargo run -p metastore-proto --example configuration > docs/reference/configuration.md"
        );
    }
}
