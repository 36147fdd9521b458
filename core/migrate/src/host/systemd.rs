//! Reads and controls systemd's units, and runs a program the way a unit would.

use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) use metastore_settings::ETCD_DROP_IN as DROP_IN;

use super::files;
use super::programs::{self, output_of};
use crate::failure::{Result, fail};

pub(crate) const ETCD: &str = "etcd.service";
pub(crate) const CORE: &str = "metastore-core.service";
pub(crate) const SIDECAR: &str = "metastore-sidecar.service";
/// The drop-in that prevents etcd's unit from starting; see [`retire_etcd`].
pub(crate) const RETIRED: &str = "/etc/systemd/system/etcd.service.d/retired.conf";

/// The name prefixes of the directives that restrict a unit's process. `LockPersonality` and
/// `RestrictSUIDSGID` are left out: RHEL 8's `systemd-run` refuses them, and no check needs them.
const SANDBOX_PREFIXES: [&str; 18] = [
    "AmbientCapabilities",
    "Bind",
    "CapabilityBoundingSet",
    "Group",
    "Inaccessible",
    "Limit",
    "LogsDirectory",
    "MemoryDenyWriteExecute",
    "NoNewPrivileges",
    "Private",
    "Protect",
    "Read",
    "RestrictAddressFamilies",
    "StateDirectory",
    "SupplementaryGroups",
    "SystemCall",
    "TemporaryFileSystem",
    "UMask",
];

pub(crate) fn systemctl(arguments: &[&str]) -> Result<()> {
    output_of("systemctl", arguments).map(drop)
}

pub(crate) fn property(unit: &str, name: &str) -> Result<String> {
    let value = output_of("systemctl", &["show", "--value", "--property", name, unit])?;
    Ok(value.trim_end().to_owned())
}

pub(crate) fn is_loaded(unit: &str) -> Result<bool> {
    Ok(property(unit, "LoadState")? == "loaded")
}

/// Whether the unit is active, or has a queued job that may start it.
pub(crate) fn is_running(unit: &str) -> Result<bool> {
    let state = property(unit, "ActiveState")?;
    let is_active = state != "inactive" && state != "failed";
    Ok(is_active || !property(unit, "Job")?.is_empty())
}

pub(crate) fn is_enabled(unit: &str) -> Result<bool> {
    Ok(property(unit, "UnitFileState")?.starts_with("enabled"))
}

/// Prevents `etcd.service` from starting, with a drop-in whose condition always fails. Disabling
/// the unit is not enough, because it would still start as a dependency, or when its package is
/// reinstalled. Masking it would make its settings unreadable.
pub(crate) fn retire_etcd() -> Result<()> {
    let text = format!(
        "# Written by metastore-migrate. etcd.service does not start while this file exists.\n\
         [Unit]\nConditionPathExists=!{RETIRED}\n"
    );
    files::write(Path::new(RETIRED), &text, 0o644)?;
    systemctl(&["daemon-reload"])
}

/// Whether a program runs with the restrictions of a unit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sandbox {
    OfUnit,
    Unrestricted,
}

/// A unit whose program and user exist.
#[derive(Debug)]
pub(crate) struct Unit {
    pub name: &'static str,
    pub program: PathBuf,
    /// The arguments of `ExecStart=`, with their variables not yet expanded.
    pub arguments: Vec<String>,
    pub user: String,
}

impl Unit {
    pub(crate) fn read(name: &'static str) -> Result<Self> {
        let state = property(name, "LoadState")?;
        if state != "loaded" {
            fail!("{name} is {state}; install or unmask it");
        }
        if property(name, "NeedDaemonReload")? != "no" {
            fail!("{name} has changed; run systemctl daemon-reload");
        }

        // Read `ExecStart=` over D-Bus, because `systemctl show` does not delimit the arguments.
        // In an object path, these characters are written as `_` and their hexadecimal code.
        let escaped = name.replace('-', "_2d").replace('.', "_2e");
        let object = format!("/org/freedesktop/systemd1/unit/{escaped}");
        let bus = "org.freedesktop.systemd1";
        let query = ["get-property", bus, &object, "org.freedesktop.systemd1.Service", "ExecStart"];
        let mut words = quoted_words(&output_of("busctl", &query)?).into_iter();
        // The strings are the path of the program, `argv[0]`, and then the arguments.
        let configured = words.next().unwrap_or_default();
        let Ok(program) = programs::find(&configured) else {
            fail!("{name} runs {configured}, which is missing; install it");
        };

        let user = property(name, "User")?;
        let user = if user.is_empty() { "root".to_owned() } else { user };
        if output_of("id", &[&user]).is_err() {
            fail!("{name} runs as the user {user}, who does not exist; reinstall its package");
        }
        Ok(Self { name, program, arguments: words.skip(1).collect(), user })
    }

    /// Builds a command that runs `program` with this unit's user, variables and working directory.
    pub(crate) fn command(&self, program: &Path, restrictions: Sandbox) -> Result<Command> {
        let mut properties = vec![format!("Environment={}", property(self.name, "Environment")?)];
        let directory = property(self.name, "WorkingDirectory")?;
        if !directory.is_empty() {
            // `systemctl show` marks an optional directory with `!`, but the directive uses `-`.
            properties.push(format!("WorkingDirectory={}", directory.replacen('!', "-", 1)));
        }
        for line in property(self.name, "EnvironmentFiles")?.lines() {
            let Some((file, rest)) = line.rsplit_once(" (ignore_errors=") else { continue };
            let optional = if rest.starts_with("yes") { "-" } else { "" };
            properties.push(format!("EnvironmentFile={optional}{file}"));
        }
        if restrictions == Sandbox::OfUnit {
            let known = output_of("systemctl", &["show", "--all", self.name])?;
            properties
                .extend(sandbox_directives(&output_of("systemctl", &["cat", self.name])?, &known));
        }
        let mut command = programs::command("systemd-run", &["--quiet", "--pipe", "--wait"])?;
        command.args(["--collect", "--uid", &self.user]);
        command.args(properties.iter().map(|property| format!("--property={property}")));
        command.arg(program);
        Ok(command)
    }

    /// The text of a drop-in that makes this unit run the program `core` with the same arguments.
    /// The exit codes 64 and 65 mean wrong settings and unusable data, which a restart cannot fix.
    pub(crate) fn drop_in(&self, core: &Path) -> String {
        let words = [core.display().to_string()].into_iter().chain(self.arguments.iter().cloned());
        let line = words.map(|word| unit_quoted(&word)).collect::<Vec<_>>().join(" ");
        format!(
            "[Service]\nExecStart=\nExecStart={line}\nRestartPreventExitStatus=64 65\n\
             TimeoutStartSec=infinity\n"
        )
    }
}

/// Extracts the sandbox directives from `files`, the output of `systemctl cat`. It skips those that
/// `systemd-run` cannot handle: values with `%` specifiers, and directives that are missing from
/// `known`, the output of `systemctl show`. A unit ignores an unknown directive, but `systemd-run`
/// fails.
fn sandbox_directives(files: &str, known: &str) -> Vec<String> {
    let is_known = |name: &str| {
        // systemd accepts old names such as `ReadWriteDirectories`, but lists only
        // `ReadWritePaths`.
        let start = format!("{}=", name.replace("Directories", "Paths"));
        known.lines().any(|line| line.starts_with(&start))
    };
    let joined = files.replace("\\\n", " ");
    let mut directives = Vec::new();
    for line in joined.lines() {
        let Some((name, value)) = line.split_once('=') else { continue };
        let name = name.trim();
        // `BindsTo` begins with `Bind`, but is a dependency and not a restriction.
        let restricts =
            SANDBOX_PREFIXES.iter().any(|start| name.starts_with(start)) && name != "BindsTo";
        if restricts && !value.contains('%') && is_known(name) {
            directives.push(format!("{name}={}", value.trim()));
        }
    }
    directives
}

/// The strings in the output of `busctl`, which quotes them as C does.
fn quoted_words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut bytes = text.bytes();
    // `any` consumes the bytes up to and including the next opening quote.
    while bytes.any(|byte| byte == b'"') {
        let mut word = Vec::new();
        while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
            word.push(if byte == b'\\' { unescaped(&mut bytes) } else { byte });
        }
        words.push(String::from_utf8_lossy(&word).into_owned());
    }
    words
}

/// Decodes the escape sequence that follows a backslash.
fn unescaped(rest: &mut impl Iterator<Item = u8>) -> u8 {
    match rest.next().unwrap_or(b'\\') {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        // Three octal digits.
        first @ b'0'..=b'3' => {
            rest.take(2).fold(first - b'0', |octal, digit| (octal << 3) | (digit & 7))
        }
        other => other,
    }
}

/// Quotes one argument for `ExecStart=`. `$` is not escaped, so systemd still expands variables.
fn unit_quoted(word: &str) -> String {
    let word = word.replace('%', "%%");
    let is_special = |letter: char| letter.is_whitespace() || "\"'\\;".contains(letter);
    if word.is_empty() || word.contains(is_special) {
        format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
    } else {
        word
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_keep_their_spaces_quotes_and_variables() {
        let printed =
            r#"a(sasbttttuii) 1 "/bin/etcd" 5 "etcd" "$ARGS" "" "{\"a\": 1}" "\303\244%" false 0"#;
        let words = quoted_words(printed);
        assert_eq!(words, ["/bin/etcd", "etcd", "$ARGS", "", "{\"a\": 1}", "ä%"]);
        let unit = Unit {
            name: ETCD,
            program: PathBuf::new(),
            arguments: words[2..].to_vec(),
            user: String::new(),
        };
        let line = r#"ExecStart=/bin/core $ARGS "" "{\"a\": 1}" ä%%"#;
        assert!(unit.drop_in(Path::new("/bin/core")).lines().any(|found| found == line));
    }

    #[test]
    fn the_sandbox_has_nothing_that_affects_the_running_unit() {
        let files = "[Unit]\nBindsTo=a\n[Service]\nRuntimeDirectory=etcd\nExecStopPost=/bin/rm\n\
                     # PrivateTmp=no\nProtectHome = yes\nReadWritePaths=/a \\\n/b\nStateDirectory=%p\n\
                     PrivateNovelty=yes\nReadWriteDirectories=/c\n";
        let known = "BindsTo=\nProtectHome=\nReadWritePaths=\nRuntimeDirectory=\nStateDirectory=";
        assert_eq!(
            sandbox_directives(files, known),
            ["ProtectHome=yes", "ReadWritePaths=/a  /b", "ReadWriteDirectories=/c"]
        );
    }
}
