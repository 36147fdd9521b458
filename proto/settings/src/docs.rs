//! Generates `docs/reference/configuration.md` from the table of variables and the prose below. A
//! test checks that the committed page is up to date.

use super::table::TABLE;
use super::table::etcd::{self, Fate};
use super::table::flags::Flag;
use super::variable::{Process, Variable};

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from proto/settings/src/docs.rs by `cargo run -p metastore-settings --example configuration`. -->

Every setting is an optional environment variable. Settings that etcd also has can be given as
[etcd's flags, variables or YAML keys](#etcds-flags-variables-and-file) instead. Core and the sidecar both accept
all settings.

If a value is invalid, or a flag or `METASTORE_` variable is unknown, both programs exit with code 64 and list the
first 20 errors and the number of remaining ones. An invalid value causes only a warning in three cases: in
`METASTORE_METRICS`, in a tracing setting while tracing is off, and in `METASTORE_LISTEN_PEER_URLS` if the cluster has a
single member.

* `METASTORE_ENV_FILE` names a [settings file](#the-settings-file) with more variables. The process environment
  overrides the file.
* An empty value is the same as an unset variable, but an empty root password is an error.
* Durations require units: `500ms`, `10s`, `1h30m`, `1h 30m`, `0.5h`, `7d`. Sizes are in bytes unless they have a unit:
  `64MiB` and `1.5Gi` use powers of 1024; `2GB` and `2G` use powers of 1000.
* As in etcd, a number without a unit may be written `4_096` or `0x1000`, and a leading 0 makes it octal.
  The compaction retention is always decimal.
* A setting that etcd also has is named after etcd's flag and accepts the same values, except for IPv6 zones in URLs.
  etcd's other settings are [listed below](#settings-of-etcd-that-metastore-does-not-have).
* Variables that Kubernetes sets for a Service, such as `METASTORE_PORT` or `ETCD_PORT`, are ignored.
* ↻ marks a setting that is reloaded without a restart. The sidecar reloads the settings file when it changes, and
  forwards core's settings to core. On SIGHUP, each process reads the file itself. A variable that is removed from the
  file returns to its default, and a warning shows the old and the new value.
";

const ETCD_SOURCES_SECTION: &str = r#"
## etcd's flags, variables and file

The following commands are equivalent. Pass the same settings to core, the sidecar, `validate`, `probe`, `prestop` and
`root-password`.

```sh
metastore-core --name a --data-dir=/srv/a
ETCD_NAME=a ETCD_DATA_DIR=/srv/a metastore-core
metastore-core --config-file a.yml      # with the lines "name: a" and "data-dir: /srv/a"
```

The sources have the following precedence, highest first. An overridden value causes a warning.

1. A flag.
2. A `METASTORE_` variable in the environment, then in the settings file.
3. The YAML file, or an `ETCD_` variable in the environment, then in the settings file.
4. A `METASTORE_DEFAULT_` variable, which images and systemd units set.
5. The default.

As in etcd, a YAML file disables all other flags and `ETCD_` variables, and setting both a flag and its `ETCD_` variable is
an error. The exception is a pair in which only the flag or only the variable has the `experimental` prefix: the flag
then wins.

* **Flags** use Go's syntax: `-name` or `--name`, with `=` or a space before the value. A boolean flag stands alone or takes its
  value after `=`. If a flag is repeated, the last value wins. All flags of etcd 3.4 to 3.7 are recognized, and
  `--experimental-X` means `--X`.
* **Variables** include Bitnami's `ETCD_ROOT_PASSWORD` and `ETCD_ROOT_PASSWORD_FILE`. An unknown `ETCD_` variable causes a warning.
  The lines that `etcdctl member add` prints work in the environment and in the settings file.
* **The YAML file** uses flag names as keys, with the TLS settings in the `client-transport-security` and
  `peer-transport-security` blocks. A duration without a unit is in nanoseconds, except where the flag takes a plain number.
  An unknown key causes a warning, but `allowed-cn` in `client-transport-security` is an error. The file is limited to
  1 MiB, 16 levels of nesting, and about 8,000 keys and values after aliases are expanded. Each program reloads it on
  SIGHUP.
* **Encodings and pipes.** The YAML file and the settings file are UTF-8, or UTF-16 with a byte order mark. Either may be a pipe,
  as in `--config-file <(…)`. The pipe must not be empty, and its writer must close it within 10 s. A pipe can be read
  only once. If core restarts itself to repair its data, it therefore cannot read its settings again: it exits with code
  64, and you must start it again.
* **Pods of the Helm chart** ignore `ETCD_` variables; use
  [chart values](../deploy/bitnami.md#translate-bitnamis-values) instead. Each `ETCD_` variable causes a warning. If the
  variable configures TLS, a password or other members, and the corresponding `METASTORE_` variable is not set, it
  causes an error instead. Only `ETCD_AUTO_COMPACTION_RETENTION=0` takes effect there.

### etcd's defaults

etcd's defaults apply if a program is started with any flag, or if core is started under the name `etcd`. If
`METASTORE_DATA_DIR` is not set, they also apply when you use a YAML file, or an `ETCD_` variable that metastore does
not ignore.

| setting | etcd's default | otherwise |
|---|---|---|
| data directory | `NAME.etcd` | `./data` |
| log format | `json`; core uses etcd's keys, and the sidecar its own | `text` |
| initial cluster token | `etcd-cluster` | `metastore-cluster` |
| service name in traces | `etcd` | `metastore` |
| automatic compaction | only with a retention or a `METASTORE_KEEP_` variable | by the sidecar |

Adding one flag, such as `--log-level`, therefore turns automatic compaction off and changes the initial cluster token.
The log, `validate` and the status page warn about each change until you configure that setting explicitly. To keep all
history without the warning, set `--auto-compaction-retention 0`. The warning about the token appears only if there are
several members or `METASTORE_DATA_DIR` is set.

The quota, the corruption check and the advertised URLs never use etcd's defaults, but always those in the tables above.
Unlike in etcd, you can therefore set `--listen-client-urls` without `--advertise-client-urls`.

Where etcd's defaults do not apply, `ETCD_FORCE_NEW_CLUSTER` has no effect, so that a forgotten variable cannot split a
cluster.
"#;

const FIRST_START_SECTION: &str = "
## Settings for the first start

The following are errors for a member without data. A member with data ignores them with a warning.

* `METASTORE_INITIAL_CLUSTER` is malformed, does not contain this member's name, or has the same URL for two members. It
  is also an error if the member is listed with several URLs and does not advertise the same number of peer URLs. If the
  list has several entries, these errors also prevent the first start after a restore, although that member has data.
* A setting for etcd's discovery service is present, and no other setting lists the members.

When a member bootstraps a cluster, its entry in the list must match `METASTORE_INITIAL_ADVERTISE_PEER_URLS`. URLs match if they have
the same scheme and port, and their hosts resolve to a common address. Core waits up to 30 s for the names to resolve. A member
that was added under a host name can also join with the IP address of that name, and a member that was added under an IP
address can join with a name that resolves to it.

If you restore the data directory of one member of an etcd cluster, the other etcd members may still be serving clients.
Starting the restored member without them would then create a second cluster that also accepts writes. To prevent this,
if etcd had several members, the first start exits with code 64 unless `METASTORE_INITIAL_CLUSTER` lists at least two
members, and at least half as many as etcd had. Core compares only the number of members, not their names or URLs, and
does not count members in SRV records. To start with fewer members, list only those that will run, and set
`METASTORE_FORCE_NEW_CLUSTER=true` for that start.

The same check applies if you restore a copy of etcd's file `member/snap/db`. Core then counts the members that this
file lists, so the count omits the copied member itself if it had been removed from etcd's cluster. If you use a
restored directory as the source of another restore before it has ever been started, the check applies to the new
directory too. It does not apply to data that was restored from a snapshot (including one written by `export`) or from a
backup, or to pods with `METASTORE_MANAGE_MEMBERS`.

Apart from overriding that check, `METASTORE_FORCE_NEW_CLUSTER` has no effect if the data directory is empty or has just
been restored. Core still records the value as used, so it has no effect at later starts of that member either.

In two cases, core refuses to start (exit code 65) if the setting is on and the data directory is empty. The first is a
pod of a StatefulSet. The second is a member whose settings list other members, if the setting is given as
`METASTORE_FORCE_NEW_CLUSTER` in the process environment, and not as a flag, as an `ETCD_` variable or in a file.
";

const SETTINGS_FILE_SECTION: &str = r#"
## The settings file

The file is limited to 1 MiB. Its syntax is the subset that shells, systemd and `.env` tools have in common.

```sh
# A comment line begins with # or ;
export METASTORE_NAME=a                # export is optional
METASTORE_DATA_DIR="/srv/my store"     # after a value, a comment begins with a space and #
METASTORE_INITIAL_CLUSTER_TOKEN='$x#y' # single quotes preserve every character
```

* Lines end with LF, CRLF or CR. In double quotes, a backslash escapes `"`, `\`, `$` and `` ` ``.
* If a variable is set twice, the last line wins, with a warning.
* A variable for another program, such as `TZ=UTC`, has no effect and causes a warning.

Any other line is an error, which is reported with its line number:

| line | reason |
|---|---|
| `~/store`, `$HOME/store`, `"${HOSTNAME}"`, `{{ name }}` as a value | Nothing is expanded |
| a list that continues on the next line, with or without `\` or quotes | A value must be on one line |
| `"a`, `"a"b`, `it's`, `a\ b`, `a; b`, `<name>` as a value | Tools interpret it differently; quote the value |
| `metastore_name=a`, `NAME=a`, `--name=a`, `name: a`, `Environment="…"` | The syntax or the name is not recognized |

<a id="slips-that-would-begin-an-empty-store"></a>

## Settings that could create an empty store

The following are errors if the data directory contains no store, and warnings if it does:

* `ETCD_CONFIG_FILE` in a pod of the Helm chart.
* `METASTORE_DATA_DIR` is not set, and the settings file sets nothing, leaves that variable empty, or contains a line without effect.
* No data directory is set, and the YAML file sets nothing.
* A `METASTORE_` variable is written in lower case in the process environment.
* The name or the data directory contains a control character.
* In the process environment, the data directory contains quotes, a comment or a `$VARIABLE`. systemd and
  `docker run --env-file` pass these on literally. In the member's name or the cluster token, they normally cause only a
  warning. They are an error in the name if, as a result, the data directory is an empty `NAME.etcd` while another
  `.etcd` directory next to it contains a store.
* The data directory begins with `~`, `$` or `%`.

Core also refuses to create a store if it finds an existing store in another directory that you probably meant to use.
The error shows both paths:

| the settings select | a store exists in | what to do |
|---|---|---|
| an empty directory, through `ETCD_` variables, a YAML file or etcd's defaults | `./data` or `METASTORE_DEFAULT_DATA_DIR` | Set the data directory explicitly, or move the store |
| an empty `./data` | `NAME.etcd` | The same |

Core's first log line shows the absolute data directory, the member's name, the settings file and the revision. If opening the
data takes longer than 2 s, that line omits the revision, and a later line, `the data is open`, shows all four.
"#;

const VALIDATION_SECTION: &str = "
## Check the settings

`metastore-sidecar validate` takes the same flags and variables as core, checks them and the machine, and prints all errors
and warnings at once. Each message shows the setting as you wrote it, its value, the reason, and a remedy. The exit code is 0, or
64 if there is an error. The sidecar also checks the settings and the machine when it starts. In a pod it starts first, so core
never starts with invalid settings.

`metastore-core validate [--explain]` works without the sidecar. It checks the settings, the TLS files, the contents of the data
directory, and that the listen addresses and the directories of sockets and log files exist. It does not report ports that are in
use, so you can run it while etcd is still serving. Neither command looks up SRV records or checks resource limits.

Both commands read only the settings that they are given. On a host with [the package](../deploy/hosts.md#change-settings), they
warn if the systemd units would use other settings, credentials or permissions, and print a command that runs the check
as the units would. If you run `metastore-sidecar validate` on such a host without any setting, it does not check the
machine. Both commands also warn of paths that the units' sandbox hides, discards or makes read-only, such as a backup
directory below `/home` or `/var/tmp`. They list the units' drop-in files, but do not read them.

* `--explain` also prints every variable with its value and its source (`default`, `etcd's default`, `installation`,
  `environment`, `file`, `flag` or `config file`), the meaning of each size and duration, and the quota that applies if
  `METASTORE_QUOTA_BACKEND_BYTES` is 0. Values of unknown variables are omitted, and secrets are printed as `<hidden>`.
  `metastore-core validate --explain` then also prints
  [the steps that a start would take](commands.md#what-a-start-would-do).
* `--format json`, an option of the sidecar's command, prints one object with the keys `valid`, `errors`, `warnings` and `core`, and with `--explain` also `settings`.
  Later versions may add keys but will not remove any.
  * `errors` and `warnings` are lists of objects with `variable`, `value`, `reason` and `remedy`.
  * `core` contains core's own `warnings` and its `state`: `absent`, `silent`, `answers`, or `unknown` if the user may not access
    its socket.
  * `settings` is a list of objects with `variable`, `value`, `source`, `at_run_time` and, for sizes and durations, `meaning`.
  * List entries include `written_as` if the setting was given as a flag, an `ETCD_` variable or a YAML key. A value that is empty
    or secret is `null`.
* URLs that contain a user name or a password are refused, and printed as `http://…@host:port`. Control characters
  are printed as `\\u{1b}`.

An invalid setting is always an error. A problem with the machine is an error only while core is not running. Examples
of such problems are a directory that is not writable or contains another program's data, and a port that is in use.

Core checks the limits of its own container when it starts. It warns about a low limit on open files, too little memory for
`METASTORE_BLOCK_CACHE_BYTES`, less than one processor, and a disk that takes more than 10ms to sync a write. If the limit on open
files is below about 760, core exits with code 71.
";

const UNSUPPORTED_TABLE_HEAD: &str = "
## Settings of etcd that metastore does not have

These settings cause a warning, whether they are given as a flag, as a YAML key, or as a variable with the prefix
`ETCD_` or `METASTORE_`. Those marked **error** would be unsafe to ignore, and prevent the start unless they are set to
`false`.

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
        text.extend(TABLE.iter().filter(|row| row.process == process).map(variable_row));
    }
    text + ETCD_SOURCES_SECTION
        + FIRST_START_SECTION
        + SETTINGS_FILE_SECTION
        + VALIDATION_SECTION
        + UNSUPPORTED_TABLE_HEAD
        + &etcd::SETTINGS.iter().map(unsupported_row).collect::<String>()
}

/// Formats the row for a group of etcd's settings that metastore does not support. `names` is
/// separated by spaces.
fn unsupported_row((fate, names): &(Fate, &str)) -> String {
    let reason = match fate {
        Fate::Ignored(reason) => (*reason).to_owned(),
        Fate::Moved(to, reason) => format!("set `{to}` instead: {reason}"),
        Fate::Discovery => {
            let (reason, _remedy) = etcd::NO_DISCOVERY;
            format!(
                "**error** if the member has no data and no setting lists the members: {reason}"
            )
        }
        Fate::Refused(reason, remedy) => format!("**error**: {reason}; {remedy}"),
    };
    format!("| `{}` | {reason} |\n", names.replace(' ', "`, `"))
}

fn variable_row(row: &Variable) -> String {
    let default = if row.default.is_empty() { String::new() } else { format!("`{}`", row.default) };
    let mark = if row.is_reloadable() { " ↻" } else { "" };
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
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
        let page = std::fs::read_to_string(path).unwrap();
        assert!(
            page == markdown(),
            "run: cargo run -p metastore-settings --example configuration > docs/reference/configuration.md"
        );
    }
}
