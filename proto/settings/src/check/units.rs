//! What `validate` says on a host with the package: that it has not checked what the systemd units
//! would use, and which paths their sandbox takes away. It looks for the units' files, and reads
//! none of them.

use std::path::{Path, PathBuf};

use super::stores::is_same;
use crate::effective::{Effective, Source};
use crate::finding::Warning;
use crate::settings::Settings;
use crate::settings::log::LogOutput;
use crate::table::{DATA_DIR, ENV_FILE};
use crate::variable::{Kind, Process};

const SETTINGS_FILE: &str = "/etc/default/metastore";
const CREDENTIALS_FILE: &str = "/etc/default/metastore-backup";
const STATE_DIRECTORY: &str = "/var/lib/metastore";
/// Makes etcd's unit run core (docs/deploy/replace.md).
const DROP_IN: &str = "/etc/systemd/system/etcd.service.d/metastore.conf";
const BACKUP_URL: &str = "METASTORE_BACKUP_URL";

/// The process that runs `validate`.
#[derive(Clone, Copy, Debug)]
pub struct Validator {
    pub program: Process,
    pub is_root: bool,
    /// systemd has started it, as the command in the warnings does.
    pub is_unit: bool,
}

/// What the sandbox of the units does to the paths below some directories.
struct Restriction {
    directive: &'static str,
    directories: &'static [&'static str],
    allows_reading: bool,
    effect: &'static str,
}

const SANDBOX: [Restriction; 3] = [
    Restriction {
        directive: "ProtectHome=true",
        directories: &["/home", "/root", "/run/user"],
        allows_reading: false,
        effect: "cannot access",
    },
    Restriction {
        directive: "PrivateTmp=true",
        directories: &["/tmp", "/var/tmp"],
        allows_reading: false,
        effect: "discard their files when they stop, and do not see the host's files in",
    },
    Restriction {
        directive: "ProtectSystem=full",
        directories: &["/usr", "/etc", "/boot", "/efi"],
        allows_reading: true,
        effect: "cannot write to",
    },
];

/// A file or a directory that a setting names.
struct Named {
    variable: &'static str,
    path: PathBuf,
    is_written: bool,
}

/// Whether this host has the settings file of the units, and these settings do not come from it.
pub fn lacks_unit_file(settings: &Settings) -> bool {
    let unit_file = Path::new(SETTINGS_FILE);
    let is_read =
        |it: &Effective| it.variable.name == ENV_FILE && is_same(it.text().as_ref(), unit_file);
    unit_file.exists() && !settings.effective.iter().any(is_read)
}

/// There are none on a host without the package or the drop-in.
pub fn unit_warnings(settings: &Settings, validator: Validator) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if Path::new(DROP_IN).exists() && !settings.is_like_etcd() {
        let reason = "it runs core with etcd's arguments and variables, which were not checked";
        let remedy =
            "give this command the arguments and variables that `systemctl cat etcd` shows";
        warnings.push(Warning::of_name("etcd.service", reason, remedy));
    }
    if !Path::new(SETTINGS_FILE).exists() {
        return warnings;
    }
    let paths = named_paths(settings);
    if let Some(reason) = unchecked(settings, &paths, validator) {
        let remedy = format!("to check what the units use, run `{}`", command(validator.program));
        warnings.push(Warning::of_name(ENV_FILE, reason, remedy));
    }
    // etcd's arguments without the units' file are for etcd's unit, which has no sandbox.
    if !(settings.is_like_etcd() && lacks_unit_file(settings)) {
        warnings.extend(paths.iter().filter_map(|named| restricted(settings, named)));
    }
    warnings
}

/// Why the result of this command may differ from a start of the units.
fn unchecked(settings: &Settings, paths: &[Named], validator: Validator) -> Option<String> {
    if lacks_unit_file(settings) {
        return Some(format!("the systemd units read {SETTINGS_FILE}, which was not checked"));
    }
    if validator.is_unit {
        return None;
    }
    let overrides = |it: &&Effective| {
        matches!(it.source, Source::Process | Source::Flag) && it.variable.name != ENV_FILE
    };
    let is_remote = settings.backup.url.as_ref().is_some_and(|it| it.directory().is_none());
    let uses_credentials = validator.program == Process::Sidecar && is_remote;
    if let Some(given) = settings.effective.iter().find(overrides) {
        Some(format!("this command was given {}, which the systemd units are not", given.name()))
    } else if uses_credentials && Path::new(CREDENTIALS_FILE).exists() {
        Some(format!("the sidecar's unit also reads {CREDENTIALS_FILE}, which was not checked"))
    } else {
        // systemd gives the state directory to the units' user.
        let other = paths.iter().find(|it| it.path != Path::new(STATE_DIRECTORY));
        other.filter(|_| validator.is_root).map(|Named { path, .. }| {
            format!(
                "this command ran as root, so the access of the user metastore to {} was not checked",
                path.display()
            )
        })
    }
}

fn command(program: Process) -> String {
    let name = if program == Process::Core { "core" } else { "sidecar" };
    format!(
        "sudo systemd-run --pipe --wait --collect --uid=metastore \
         --property=EnvironmentFile=-{CREDENTIALS_FILE} --setenv={ENV_FILE}={SETTINGS_FILE} \
         metastore-{name} validate"
    )
}

fn named_paths(settings: &Settings) -> Vec<Named> {
    let named =
        |variable, path: &Path, is_written| Named { variable, path: path.to_owned(), is_written };
    let mut paths = Vec::new();
    for given in settings.effective.iter().filter(|it| it.source.is_given()) {
        let name = given.variable.name;
        if given.variable.kind == Kind::Path && name != ENV_FILE {
            let is_written = [DATA_DIR, "METASTORE_ADMIN_SOCKET"].contains(&name);
            paths.push(named(name, given.text().as_ref(), is_written));
        }
    }
    let backups = settings.backup.url.as_ref().and_then(|it| it.directory());
    paths.extend(backups.map(|path| named(BACKUP_URL, &path, true)));
    for (variable, url) in settings.listened() {
        paths.extend(url.socket_path().map(|path| named(variable, path, true)));
    }
    for output in &settings.log.outputs {
        if let LogOutput::File(path) = output {
            paths.push(named("METASTORE_LOG_OUTPUTS", path, true));
        }
    }
    let keys = settings.auth.jwt.iter().flat_map(|it| it.pub_key.iter().chain(&it.priv_key));
    paths.extend(keys.map(|path| named("METASTORE_AUTH_TOKEN", path, false)));
    paths
}

fn restricted(settings: &Settings, named: &Named) -> Option<Warning> {
    // The working directory of the units is the root.
    let written = Path::new("/").join(&named.path);
    let target = without_links(&written);
    SANDBOX.iter().find_map(|Restriction { directive, directories, allows_reading, effect }| {
        // A link in a read-only directory can be followed, but a hidden one cannot.
        let applies = |directory: &&&str| match allows_reading {
            true => named.is_written && target.starts_with(directory),
            false => written.starts_with(directory) || target.starts_with(directory),
        };
        let directory = directories.iter().find(applies)?;
        let reason = format!("the systemd units {effect} {directory} ({directive})");
        let remedy = "use a path elsewhere, such as below /srv or /var/lib";
        Some(settings.finding(named.variable, reason, remedy))
    })
}

/// The path with its existing part resolved.
fn without_links(path: &Path) -> PathBuf {
    let resolved = |it: &Path| Some(it.canonicalize().ok()?.join(path.strip_prefix(it).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_units_have_what_the_warnings_say() {
        let core = include_str!("../../../../.ci/dist/metastore-core.service");
        let sidecar = include_str!("../../../../.ci/dist/metastore-sidecar.service");
        let has = |unit: &str, line: &str| unit.lines().any(|it| it == line);
        for unit in [core, sidecar] {
            assert!(SANDBOX.iter().all(|it| has(unit, it.directive)));
            assert!(has(unit, &format!("Environment={ENV_FILE}={SETTINGS_FILE}")));
            assert!(has(unit, "User=metastore") && has(unit, "StateDirectory=metastore"));
        }
        assert!(has(sidecar, &format!("EnvironmentFile=-{CREDENTIALS_FILE}")));
    }
}
