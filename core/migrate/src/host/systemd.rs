//! Reads and controls systemd's units, and runs a program the way a unit would.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use metastore_settings::BLOCKING_DROP_IN;
pub(crate) use metastore_settings::ETCD_DROP_IN as DROP_IN;
use tempfile::NamedTempFile;

use super::programs::{self, output_of};
use super::{files, unit_files};
use crate::failure::{OnPath, Result, fail};
use crate::rules::Server;

pub(crate) const ETCD: &str = "etcd.service";
pub(crate) const CORE: &str = "metastore-core.service";
pub(crate) const SIDECAR: &str = "metastore-sidecar.service";
/// systemd loads a new unit from this directory on demand, and a reboot empties it.
const RUNTIME_UNITS: &str = "/run/systemd/system";
/// The directives that determine a unit's program, and the settings that it reads.
const INVOCATION: [&str; 7] = [
    "ExecStart",
    "User",
    "WorkingDirectory",
    "Environment",
    "EnvironmentFile",
    "PassEnvironment",
    "UnsetEnvironment",
];

pub(crate) fn systemctl(arguments: &[&str]) -> Result<()> {
    output_of("systemctl", arguments).map(drop)
}

pub(crate) fn property(unit: &str, name: &str) -> Result<String> {
    let value = output_of("systemctl", &["show", "--value", "--property", name, unit])?;
    Ok(value.trim_end().to_owned())
}

/// The strings in a property of a unit's `interface`. It is read over D-Bus, because
/// `systemctl show` does not delimit and quote them in a way that can be reversed.
fn strings(unit: &str, interface: &str, name: &str) -> Result<Vec<String>> {
    // In an object path, these characters are written as `_` and their hexadecimal code.
    let escaped = unit.replace('-', "_2d").replace('.', "_2e");
    let object = format!("/org/freedesktop/systemd1/unit/{escaped}");
    let bus = "org.freedesktop.systemd1";
    let query = ["get-property", bus, &object, &format!("{bus}.{interface}"), name];
    Ok(unit_files::quoted_words(&output_of("busctl", &query)?))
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

/// The drop-in that prevents `unit` from starting; see [`block`].
pub(crate) fn blocking_drop_in(unit: &str) -> PathBuf {
    Path::new("/etc/systemd/system").join(format!("{unit}.d")).join(BLOCKING_DROP_IN)
}

/// Whether systemd has loaded the condition of [`block`].
fn has_blocking_condition(unit: &str) -> Result<bool> {
    let path = blocking_drop_in(unit);
    Ok(strings(unit, "Unit", "Conditions")?.iter().any(|word| Path::new(word) == path))
}

/// Whether [`block`] is in effect. If systemd cannot be asked, the answer is no.
pub(crate) fn is_blocked(unit: &str) -> bool {
    // A unit that is not installed gets the drop-in when it is.
    let is_effective = || is_loaded(unit) == Ok(false) || has_blocking_condition(unit) == Ok(true);
    blocking_drop_in(unit).exists() && is_effective()
}

/// Prevents a unit from starting, with a drop-in whose condition always fails. Disabling the unit
/// is not enough, because it would still start as a dependency, or when its package is reinstalled.
/// Masking it would make its settings unreadable.
pub(crate) fn block(unit: &str) -> Result<()> {
    let path = blocking_drop_in(unit);
    let text = format!(
        "# Written by metastore-migrate. {unit} does not start while this file exists.\n\
         [Unit]\nConditionPathExists=!{}\n",
        path.display()
    );
    files::write(&path, &text, 0o644)?;
    systemctl(&["daemon-reload"])?;
    require_blockable(unit)
}

/// Reverts [`block`].
pub(crate) fn release(unit: &str) -> Result<()> {
    files::remove(&blocking_drop_in(unit))?;
    systemctl(&["daemon-reload"])
}

/// Completes a [`block`] or a [`release`] that was killed before its reload.
pub(crate) fn reload_changed_block(unit: &str) -> Result<()> {
    if is_loaded(unit)? && blocking_drop_in(unit).exists() != has_blocking_condition(unit)? {
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

/// Fails if another drop-in would cancel the effect of [`block`].
pub(crate) fn require_blockable(unit: &str) -> Result<()> {
    // An empty condition of any kind removes all earlier ones.
    require_last_word(unit, &blocking_drop_in(unit), "the conditions", |name, value| {
        name.starts_with("Condition") && value.is_empty()
    })
}

/// Fails if another drop-in would replace the command in [`DROP_IN`].
pub(crate) fn require_replaceable_command() -> Result<()> {
    require_last_word(ETCD, Path::new(DROP_IN), "the command", |name, _value| name == "ExecStart")
}

/// Fails if a drop-in that systemd applies after `own` has a directive that `overrides` it.
fn require_last_word(
    unit: &str,
    own: &Path,
    what: &str,
    overrides: impl Fn(&str, &str) -> bool,
) -> Result<()> {
    for path in drop_ins(unit)? {
        let name = path.file_name().unwrap_or_default();
        if Some(name) > own.file_name()
            && directives_of(&path)?.iter().any(|(name, value)| overrides(name, value))
        {
            fail!(
                "{} replaces {what} in {}, because drop-ins apply in the order of their names; \
                 rename it to 10-{}, and run `systemctl daemon-reload`",
                path.display(),
                own.display(),
                name.display()
            );
        }
    }
    Ok(())
}

/// The drop-ins of a unit, in the order in which they apply.
fn drop_ins(unit: &str) -> Result<Vec<PathBuf>> {
    Ok(strings(unit, "Unit", "DropInPaths")?.into_iter().map(PathBuf::from).collect())
}

fn directives_of(path: &Path) -> Result<Vec<(String, String)>> {
    Ok(unit_files::directives(&String::from_utf8_lossy(&fs::read(path).on("read", path)?)))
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
    /// The unit in which systemd has the command, the user and the variables. It differs from
    /// `name` if that unit does not have them yet.
    loaded_as: String,
    _temporary_file: Option<NamedTempFile>,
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

        Self::loaded(name, None)
    }

    /// The unit `name`, or what it will be if `file` is a temporary unit that describes that.
    fn loaded(name: &'static str, file: Option<NamedTempFile>) -> Result<Self> {
        let other = file.as_ref().and_then(|file| file.path().file_name()?.to_str());
        let loaded_as = other.unwrap_or(name).to_owned();
        // The strings are the path of the program, `argv[0]`, and then the arguments.
        let mut words = strings(&loaded_as, "Service", "ExecStart")?.into_iter();
        let configured = words.next().unwrap_or_default();
        let Ok(program) = programs::find(&configured) else {
            fail!("{name} runs {configured}, which is missing; install it");
        };

        let user = property(&loaded_as, "User")?;
        let user = if user.is_empty() { "root".to_owned() } else { user };
        if output_of("id", &[&user]).is_err() {
            fail!("{name} runs as the user {user}, who does not exist; reinstall its package");
        }
        let arguments = words.skip(1).collect();
        Ok(Self { name, program, arguments, user, loaded_as, _temporary_file: file })
    }

    /// `etcd.service` as it will be once [`DROP_IN`] is removed.
    pub(crate) fn etcd_without_drop_in() -> Result<Self> {
        let mut paths = vec![PathBuf::from(property(ETCD, "FragmentPath")?)];
        paths.extend(drop_ins(ETCD)?.into_iter().filter(|path| path != Path::new(DROP_IN)));
        let mut text = "[Service]\n".to_owned();
        for path in paths {
            for (name, value) in directives_of(&path)? {
                if INVOCATION.contains(&name.as_str()) {
                    text += &format!("{name}={}\n", unit_files::with_name(&value, ETCD));
                }
            }
        }
        // systemd itself merges and parses the lines, in a temporary unit that is never started.
        let mut builder = tempfile::Builder::new();
        builder.prefix("metastore-migrate-").suffix(".service");
        let mut file = builder.tempfile_in(RUNTIME_UNITS).on("write to", RUNTIME_UNITS)?;
        file.write_all(text.as_bytes()).on("write to", RUNTIME_UNITS)?;
        Self::loaded(ETCD, Some(file))
    }

    /// The server that the unit runs, or `None` for another program.
    pub(crate) fn server(&self) -> Option<Server> {
        match self.program.file_name()?.to_str()? {
            "etcd" => Some(Server::Etcd),
            "metastore-core" => Some(Server::Metastore),
            _ => None,
        }
    }

    /// Fails unless the unit runs `server`.
    pub(crate) fn require(&self, server: Server) -> Result<()> {
        if self.server() != Some(server) {
            let name = self.name;
            fail!(
                "{name} would run {} instead of {server}; correct the last ExecStart= that \
                 `systemctl cat {name}` shows",
                self.program.display()
            );
        }
        Ok(())
    }

    /// Builds a command that runs `program` with this unit's user, variables and working directory.
    pub(crate) fn command(&self, program: &Path, restrictions: Sandbox) -> Result<Command> {
        let mut properties = Vec::new();
        let directory = property(&self.loaded_as, "WorkingDirectory")?;
        if !directory.is_empty() {
            // `systemctl show` marks an optional directory with `!`, but the directive uses `-`.
            properties.push(format!("WorkingDirectory={}", directory.replacen('!', "-", 1)));
        }
        for line in property(&self.loaded_as, "EnvironmentFiles")?.lines() {
            let Some((file, rest)) = line.rsplit_once(" (ignore_errors=") else { continue };
            let optional = if rest.starts_with("yes") { "-" } else { "" };
            properties.push(format!("EnvironmentFile={optional}{file}"));
        }
        for name in ["PassEnvironment", "UnsetEnvironment"] {
            let words = strings(&self.loaded_as, "Service", name)?;
            properties.extend(words.iter().map(|it| format!("{name}={}", unit_files::quoted(it))));
        }
        if restrictions == Sandbox::OfUnit {
            let known = output_of("systemctl", &["show", "--all", self.name])?;
            let files = output_of("systemctl", &["cat", self.name])?;
            properties.extend(unit_files::sandbox_directives(&files, &known));
        }
        let mut command = programs::command("systemd-run", &["--quiet", "--pipe", "--wait"])?;
        command.args(["--collect", "--uid", &self.user]);
        command.args(properties.iter().map(|property| format!("--property={property}")));
        // Unlike the property `Environment=`, this option does not parse the value.
        let variables = strings(&self.loaded_as, "Service", "Environment")?;
        command.args(variables.iter().map(|variable| format!("--setenv={variable}")));
        command.arg(program);
        Ok(command)
    }

    /// The text of a drop-in that makes this unit run the program `core` with the same arguments.
    pub(crate) fn drop_in(&self, core: &Path) -> String {
        unit_files::drop_in(core, &self.arguments)
    }
}
