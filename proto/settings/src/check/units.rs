//! The warnings of `validate` on a host where the package has installed systemd units for core and
//! the sidecar. There are two kinds:
//!
//! * The command ran with other settings or permissions than the units would, so its result may not
//!   apply to them.
//! * A setting names a path that the units' sandbox hides, discards or makes read-only.
//!
//! This module checks whether the units' files exist, but does not read them. It also keeps a
//! program in a unit from storing data in a directory that systemd discards.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::getuid;

use crate::effective::{Effective, ValueSource};
use crate::finding::{ConfigError, Warning};
use crate::settings::Settings;
use crate::settings::log::LogOutput;
use crate::table::{DATA_DIR, ENV_FILE};
use crate::variable::{Kind, Process};

/// The settings file of metastore's own units.
pub const SETTINGS_FILE: &str = "/etc/default/metastore";
const CREDENTIALS_FILE: &str = "/etc/default/metastore-backup";
const STATE_DIRECTORY: &str = "/var/lib/metastore";
/// The drop-in that makes `etcd.service` run core instead of etcd (docs/deploy/replace.md).
pub const ETCD_DROP_IN: &str = "/etc/systemd/system/etcd.service.d/metastore.conf";
/// The name of the drop-in with which `metastore-migrate` prevents a unit from starting.
pub const BLOCKING_DROP_IN: &str = "retired.conf";
/// The variables of Debian's unit for etcd.
const ETCD_SETTINGS_FILE: &str = "/etc/default/etcd";
const SYSTEMD_RUN: &str = "sudo systemd-run --pipe --wait --collect";

/// What a program does with a path. The variants are ordered: each one implies the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    Read,
    Write,
    /// The files must outlive a reboot.
    Keep,
}

/// What happens to the paths below some directories when the units run.
struct Restriction {
    /// The line of the units that causes it, if one does.
    directive: Option<&'static str>,
    directories: &'static [&'static str],
    /// The weakest use that fails. All stronger uses fail too.
    prevents: Use,
    /// The beginning of the warning, to which the directory is appended.
    effect: &'static str,
}

const RESTRICTIONS: [Restriction; 4] = [
    Restriction {
        directive: Some("ProtectHome=true"),
        directories: &["/home", "/root", "/run/user"],
        prevents: Use::Read,
        effect: "the systemd units cannot access",
    },
    Restriction {
        directive: Some("PrivateTmp=true"),
        directories: &["/tmp", "/var/tmp"],
        prevents: Use::Read,
        effect: "each systemd unit gets an empty directory, which is discarded when the unit \
                 stops, in place of",
    },
    Restriction {
        directive: Some("ProtectSystem=full"),
        directories: &["/usr", "/etc", "/boot", "/efi"],
        prevents: Use::Write,
        effect: "the systemd units cannot write to",
    },
    Restriction {
        directive: None,
        directories: &["/run", "/dev"],
        prevents: Use::Keep,
        effect: "a reboot discards the files in",
    },
];

/// A file or a directory that a setting names.
struct NamedPath {
    variable: &'static str,
    path: PathBuf,
    used_for: Use,
}

/// Whether this host has the settings file of the units, and this process was given no setting.
pub fn runs_without_unit_settings(settings: &Settings) -> bool {
    Path::new(SETTINGS_FILE).exists() && !settings.effective.iter().any(|it| it.source.is_given())
}

/// Returns the warnings for a run of `validate` by `program`. There are none on a host without the
/// package or the drop-in.
pub fn unit_warnings(settings: &Settings, program: Process) -> Vec<Warning> {
    let has_etcd_drop_in = Path::new(ETCD_DROP_IN).exists();
    let mut warnings = Vec::new();
    if has_etcd_drop_in && let Some(warning) = etcd_unit_warning(settings) {
        warnings.push(warning);
    }
    let has_metastore_units = Path::new(SETTINGS_FILE).exists();
    if !has_metastore_units {
        return warnings;
    }

    // Settings in etcd's form that do not come from metastore's settings file are meant for
    // `etcd.service`, which has no sandbox.
    let is_for_etcd = settings.is_like_etcd() && !reads_units_settings_file(settings);
    if !is_for_etcd {
        let paths = named_paths(settings);
        warnings.extend(different_run_warning(settings, program, &paths));
        let units = ["metastore-core", "metastore-sidecar"];
        warnings.extend(units.into_iter().filter_map(drop_in_warning));
        warnings.extend(paths.iter().filter_map(|named| sandbox_warning(settings, named)));
    } else if !has_etcd_drop_in {
        // Without the drop-in, `etcd.service` does not run core, so metastore's units would.
        warnings.extend(different_run_warning(settings, program, &named_paths(settings)));
    }
    warnings
}

/// Warns if this command ran with other settings or permissions than metastore's units would.
fn different_run_warning(
    settings: &Settings,
    program: Process,
    paths: &[NamedPath],
) -> Option<Warning> {
    let reason =
        why_settings_differ(settings, program).or_else(|| why_permissions_differ(paths))?;
    let remedy = format!("to check what the units use, run `{}`", validate_command(program));
    Some(Warning::of_name(ENV_FILE, reason, remedy))
}

fn reads_units_settings_file(settings: &Settings) -> bool {
    let file = settings.effective.iter().find(|it| it.variable.name == ENV_FILE);
    file.is_some_and(|it| is_same(it.text().as_ref(), SETTINGS_FILE.as_ref()))
}

/// Whether both paths exist and lead to the same file after symbolic links are resolved.
fn is_same(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// systemd sets `INVOCATION_ID` for every unit, including the `systemd-run` commands that the
/// warnings suggest.
fn is_run_by_systemd() -> bool {
    std::env::var_os("INVOCATION_ID").is_some()
}

/// Warns that the arguments and variables of `etcd.service` were not checked, unless this command
/// appears to have been given them.
fn etcd_unit_warning(settings: &Settings) -> Option<Warning> {
    let is_debian = Path::new(ETCD_SETTINGS_FILE).exists();
    // Debian's unit reads its variables from a file, which systemd must pass to this command too.
    let lacks_debian_variables = is_debian && !is_run_by_systemd();
    if settings.is_like_etcd() && !lacks_debian_variables {
        return None;
    }
    let remedy = if is_debian {
        format!(
            "to check them, run `{SYSTEMD_RUN} --uid=etcd \
             --property=\"Environment=$(systemctl show --value --property=Environment etcd)\" \
             --property=EnvironmentFile={ETCD_SETTINGS_FILE} metastore-core validate '$DAEMON_ARGS'`, \
             with any other arguments that `systemctl cat etcd` shows"
        )
    } else {
        "give this command the arguments and variables that `systemctl cat etcd` shows".to_owned()
    };
    let reason = "it runs core with its own arguments and variables, which were not checked";
    Some(Warning::of_name("etcd.service", reason, remedy))
}

/// Warns if `unit` has a drop-in file, which may change its settings.
fn drop_in_warning(unit: &str) -> Option<Warning> {
    let directory = PathBuf::from(format!("/etc/systemd/system/{unit}.service.d"));
    let files = directory.read_dir().ok()?.flatten().map(|entry| entry.path());
    let mut files = files.filter(|file| !file.ends_with(BLOCKING_DROP_IN));
    let file = files.find(|it| it.extension().is_some_and(|end| end == "conf"))?;
    let reason = format!("its drop-in {} was not checked", file.display());
    let remedy = format!("give this command any settings that `systemctl cat {unit}` adds");
    Some(Warning::of_name(format!("{unit}.service"), reason, remedy))
}

/// Why the settings of this command may differ from those of the units.
fn why_settings_differ(settings: &Settings, program: Process) -> Option<String> {
    let overrides = |setting: &&Effective| {
        matches!(setting.source, ValueSource::Process | ValueSource::Flag)
            && setting.variable.name != ENV_FILE
    };
    if runs_without_unit_settings(settings) {
        Some(format!(
            "the systemd units read {SETTINGS_FILE}, which was not checked, so this result says \
             nothing about them"
        ))
    } else if !reads_units_settings_file(settings) {
        Some(format!("the systemd units read {SETTINGS_FILE}, which was not checked"))
    } else if is_run_by_systemd() {
        None
    } else if let Some(given) = settings.effective.iter().find(overrides) {
        Some(format!("this command was given {}, which the systemd units are not", given.name()))
    } else if program == Process::Sidecar && Path::new(CREDENTIALS_FILE).exists() {
        Some(format!("the sidecar's unit also reads {CREDENTIALS_FILE}, which was not checked"))
    } else {
        None
    }
}

/// Why the permissions of this command may differ from those of the units.
fn why_permissions_differ(paths: &[NamedPath]) -> Option<String> {
    // systemd makes the units' user the owner of this directory.
    let state = Path::new(STATE_DIRECTORY);
    if getuid().is_root() {
        // The units' user can access its own directory, so only other paths need a warning.
        paths.iter().find(|it| it.path != state).map(|named| {
            let unchecked_path = named.path.display();
            format!(
                "this command ran as root, so the access of the user metastore to {unchecked_path} was not checked"
            )
        })
    } else {
        let is_other_user = state.metadata().is_ok_and(|it| it.uid() != getuid().as_raw());
        is_other_user
            .then(|| "this command did not run with the permissions of the units' user".into())
    }
}

/// Returns the shell command that runs `validate` with the user and the settings of the unit.
fn validate_command(program: Process) -> String {
    let (name, credentials) = match program {
        Process::Core => ("core", String::new()),
        _ => ("sidecar", format!(" --property=EnvironmentFile=-{CREDENTIALS_FILE}")),
    };
    format!(
        "{SYSTEMD_RUN} --uid=metastore{credentials} --setenv={ENV_FILE}={SETTINGS_FILE} \
         metastore-{name} validate"
    )
}

/// Every file and directory that a given setting names.
pub fn paths_in(settings: &Settings) -> Vec<PathBuf> {
    named_paths(settings).into_iter().map(|named| named.path).collect()
}

fn named_paths(settings: &Settings) -> Vec<NamedPath> {
    let named =
        |variable, path: &Path, used_for| NamedPath { variable, path: path.into(), used_for };
    let mut paths = Vec::new();
    for given in settings.effective.iter().filter(|it| it.source.is_given()) {
        let used_for = match given.variable.name {
            ENV_FILE => continue,
            DATA_DIR => Use::Keep,
            "METASTORE_ADMIN_SOCKET" => Use::Write,
            _ if given.variable.kind == Kind::Path => Use::Read,
            _ => continue,
        };
        paths.push(named(given.variable.name, given.text().as_ref(), used_for));
    }

    if let Some(path) = settings.backup.url.as_ref().and_then(|it| it.directory()) {
        paths.push(named("METASTORE_BACKUP_URL", &path, Use::Keep));
    }
    for (variable, url) in settings.bound_urls() {
        if let Some(path) = url.socket_path() {
            paths.push(named(variable, path, Use::Write));
        }
    }
    for output in &settings.log.outputs {
        if let LogOutput::File(path) = output {
            paths.push(named("METASTORE_LOG_OUTPUTS", path, Use::Write));
        }
    }
    let keys = settings.auth.jwt.iter().flat_map(|it| it.pub_key.iter().chain(&it.priv_key));
    paths.extend(keys.map(|path| named("METASTORE_AUTH_TOKEN", path, Use::Read)));
    paths
}

/// Warns if one of the [`RESTRICTIONS`] prevents the intended use of the path.
fn sandbox_warning(settings: &Settings, named: &NamedPath) -> Option<Warning> {
    // The working directory of the units is the root.
    let path = Path::new("/").join(&named.path);
    let target = without_links(&path);
    for restriction in RESTRICTIONS.iter().filter(|it| named.used_for >= it.prevents) {
        let Restriction { directive, directories, prevents, effect } = restriction;
        for directory in *directories {
            // The link's own location matters too if the units cannot read it, because they then
            // cannot follow the link.
            let is_link_hidden = *prevents == Use::Read && path.starts_with(directory);
            if target.starts_with(directory) || is_link_hidden {
                let cause = directive.map(|it| format!(" ({it})")).unwrap_or_default();
                let reason = format!("{effect} {directory}{cause}");
                let remedy = "use a path elsewhere, such as below /srv or /var/lib";
                return Some(settings.finding(named.variable, reason, remedy));
            }
        }
    }
    None
}

impl Settings {
    /// Returns an error if `program` runs in its unit, and would keep the data or the backups in
    /// the unit's private `/tmp` or `/var/tmp`. This inspects the machine.
    pub fn discarded_path_error(&self, program: Process) -> Option<ConfigError> {
        // A store that a test runner starts within its own unit may well be temporary.
        if !reads_units_settings_file(self) {
            return None;
        }
        let (variable, path) = match program {
            Process::Core => (DATA_DIR, self.member.absolute_data_dir()),
            _ => ("METASTORE_BACKUP_URL", self.backup.url.as_ref()?.directory()?),
        };
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").ok()?;
        is_in_private_tmp(&without_links(&path), &mounts).then(|| {
            let reason = "systemd discards this directory when the unit stops (PrivateTmp=true)";
            self.finding(variable, reason, "use a path elsewhere, such as below /srv or /var/lib")
        })
    }
}

/// Whether the mount that contains `path` is one that systemd has made for `PrivateTmp`. `mounts`
/// is the text of `/proc/self/mountinfo`, in which later lines cover earlier ones.
fn is_in_private_tmp(path: &Path, mounts: &str) -> bool {
    let containing = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let source = fields.next()?;
        let mount_point = fields.next()?.replace("\\040", " ");
        path.starts_with(&mount_point).then_some((mount_point.len(), source))
    });
    let innermost = containing.max_by_key(|(length, _)| *length);
    innermost.is_some_and(|(_, source)| source.contains("/systemd-private-"))
}

/// Resolves the symbolic links in the longest prefix of `path` that exists.
fn without_links(path: &Path) -> PathBuf {
    let resolve_prefix = |prefix: &Path| {
        let resolved = prefix.canonicalize().ok()?;
        let rest = path.strip_prefix(prefix).ok()?;
        Some(resolved.join(rest))
    };
    path.ancestors().find_map(resolve_prefix).unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_units_have_what_the_warnings_say() {
        let core = include_str!("../../../../core/packaging/systemd/metastore-core.service");
        let sidecar = include_str!("../../../../core/packaging/systemd/metastore-sidecar.service");
        let has = |unit: &str, line: &str| unit.lines().any(|it| it == line);
        for unit in [core, sidecar] {
            assert!(RESTRICTIONS.iter().filter_map(|it| it.directive).all(|it| has(unit, it)));
            assert!(has(unit, &format!("Environment={ENV_FILE}={SETTINGS_FILE}")));
            assert!(has(unit, "User=metastore") && has(unit, "StateDirectory=metastore"));
        }
        assert!(has(sidecar, &format!("EnvironmentFile=-{CREDENTIALS_FILE}")));
    }
}
