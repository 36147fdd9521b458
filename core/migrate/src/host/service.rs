//! Reads the settings of etcd or of metastore's server (*core*) from its systemd unit or its Pod
//! manifest, and runs core in the same environment.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use metastore_messages::data_dir::Name;
use metastore_settings::{Finding, Input, Review, Settings, TlsFile, read_file};
use serde::{Deserialize, Serialize};

use super::manifest::Manifest;
use super::programs::{self, output, output_of};
use super::systemd::{Sandbox, Unit};
use crate::failure::{OnPath, Result, fail};
use crate::rules::Server;

const DATA_DIR: &str = "METASTORE_DATA_DIR";

/// The arguments, environment and working directory of a process. It does not implement `Debug`,
/// because a value may be a secret.
#[derive(Serialize, Deserialize)]
pub(crate) struct Invocation {
    arguments: Vec<OsString>,
    variables: Vec<(OsString, OsString)>,
    directory: PathBuf,
}

impl Invocation {
    /// A hidden subcommand that prints its own invocation as JSON. This program runs it with the
    /// settings of a unit, so that systemd itself expands the unit's arguments and variables.
    pub(crate) const COMMAND: &str = "print-invocation";

    pub(crate) fn of_this_process() -> Self {
        Self {
            // The first two words are the program and `COMMAND`.
            arguments: std::env::args_os().skip(2).collect(),
            variables: std::env::vars_os().collect(),
            directory: std::env::current_dir().unwrap_or_else(|_gone| "/".into()),
        }
    }

    /// Removes the values of the variables from findings. Any of them may be a secret.
    fn hide_values(&self, errors: &mut [Finding], warnings: &mut [Finding]) {
        for finding in errors.iter_mut().chain(warnings) {
            let name = finding.written_as.as_ref().unwrap_or(&finding.variable);
            if self.variables.iter().any(|(variable, _value)| variable == name.as_str()) {
                finding.value = None;
            }
        }
    }
}

/// What `metastore-core validate` finds.
#[derive(Debug, Deserialize)]
pub(crate) struct Validation {
    pub errors: Vec<Finding>,
    pub warnings: Vec<Finding>,
}

impl Validation {
    /// The errors in the settings alone. Errors that depend on the contents of the data directory
    /// are left out, because the data may not be in place yet.
    pub(crate) fn errors_of_settings(&self) -> impl Iterator<Item = &Finding> {
        // The cluster state is blamed if the data directory is empty and there is no member to
        // join.
        const DEPEND_ON_DATA: [&str; 2] = [DATA_DIR, "METASTORE_INITIAL_CLUSTER_STATE"];
        self.errors
            .iter()
            .filter(|error| !DEPEND_ON_DATA.iter().any(|name| error.variable == *name))
    }

    pub(crate) fn errors_of_data(&self) -> impl Iterator<Item = &Finding> {
        self.errors.iter().filter(|error| error.variable == DATA_DIR)
    }
}

/// A server's configuration on this host.
pub(crate) struct Service {
    /// The name of the unit, or the path of the manifest.
    pub label: String,
    pub unit: Option<Unit>,
    pub settings: Settings,
    /// The errors and the warnings from parsing the settings.
    pub errors: Vec<Finding>,
    pub warnings: Vec<Finding>,
    /// The absolute path of the data directory.
    pub data: PathBuf,
    invocation: Invocation,
}

impl Service {
    pub(crate) fn of_unit(name: &'static str) -> Result<Self> {
        Self::of(Unit::read(name)?)
    }

    pub(crate) fn of(unit: Unit) -> Result<Self> {
        let name = unit.name;
        if unit.server().is_none() {
            let program = unit.program.display();
            fail!(
                "{name} runs {program}, whose settings are unknown; make its ExecStart= name etcd"
            );
        }
        let this_program = std::env::current_exe().on("find", "metastore-migrate")?;
        let mut command = unit.command(&this_program, Sandbox::Unrestricted)?;
        let printed = output(command.arg(Invocation::COMMAND).args(&unit.arguments))?;
        let invocation = serde_json::from_str(&printed).on("read the settings of", name)?;
        Self::new(name.to_owned(), Some(unit), invocation)
    }

    pub(crate) fn of_manifest(manifest: &Manifest) -> Result<Self> {
        let variables = manifest.container.env.iter();
        let invocation = Invocation {
            arguments: manifest.arguments().into_iter().map(OsString::from).collect(),
            variables: variables
                .map(|entry| ((&entry.name).into(), (&entry.value).into()))
                .collect(),
            directory: "/".into(),
        };
        Self::new(manifest.path.display().to_string(), None, invocation)
    }

    fn new(label: String, unit: Option<Unit>, invocation: Invocation) -> Result<Self> {
        let input = Input {
            flags: invocation.arguments.clone(),
            vars: invocation.variables.clone(),
            lines: None,
        };
        let Review { settings, mut errors, mut warnings } =
            input.review(|path| read_file(&invocation.directory.join(path)));
        invocation.hide_values(&mut errors, &mut warnings);
        let affects_data_dir = |error: &&Finding| {
            ["METASTORE_CONFIG_FILE", "METASTORE_ENV_FILE", DATA_DIR]
                .iter()
                .any(|name| error.variable == *name)
        };
        if let Some(error) = errors.iter().find(affects_data_dir) {
            fail!("cannot determine the data directory of {label}: {error}");
        }
        let data = invocation.directory.join(&settings.member.data_dir);
        let data = data.canonicalize().unwrap_or(data);
        Ok(Self { label, unit, settings, errors, warnings, data, invocation })
    }

    /// Whether the service has a value for the variable `name`.
    pub(crate) fn has_variable(&self, name: &str) -> bool {
        self.invocation.variables.iter().any(|(given, value)| given == name && !value.is_empty())
    }

    /// Resolves a path from the settings against the service's working directory.
    pub(crate) fn absolute(&self, path: impl AsRef<Path>) -> PathBuf {
        self.invocation.directory.join(path)
    }

    pub(crate) fn absolute_tls_file(&self, file: Option<&TlsFile>) -> Option<TlsFile> {
        file.map(|file| TlsFile { path: self.absolute(&file.path), ..*file })
    }

    pub(crate) fn member_directory(&self) -> PathBuf {
        self.data.join(Name::EtcdMember)
    }

    /// etcd's `--wal-dir`, or `None` if the log is in its default place, `member/wal`.
    pub(crate) fn wal_dir(&self) -> Option<PathBuf> {
        let path = self.absolute(self.settings.etcd_wal_dir.as_ref()?);
        // An explicit `member/wal` counts as the default, because it moves together with `member`.
        // Only the data directory is resolved, since `member` may already have been renamed.
        let above_member = path.parent().and_then(Path::parent);
        let data = above_member.and_then(|data| data.canonicalize().ok());
        let is_usual = path.ends_with("member/wal") && data.as_ref() == Some(&self.data);
        (!is_usual).then_some(path)
    }

    /// Fails unless this etcd, which will take the place of `core`, has the same name and
    /// directories. A move out restores the data with core's settings.
    pub(crate) fn require_place_of(&self, core: &Self, remedy: &str) -> Result<()> {
        let place = |service: &Self| {
            let log = service.wal_dir().map(|path| format!(" with --wal-dir {}", path.display()));
            let name = &service.settings.member.name;
            format!("the member {name} in {}{}", service.data.display(), log.unwrap_or_default())
        };
        if place(self) != place(core) {
            fail!("{} runs {}, but core runs {}; {remedy}", self.label, place(self), place(core));
        }
        Ok(())
    }

    /// Builds a command that runs core with this service's user, variables and sandbox.
    pub(crate) fn core(&self) -> Result<Command> {
        let installed = || programs::find("metastore-core");
        if let Some(unit) = &self.unit {
            let runs_core = unit.server() == Some(Server::Metastore);
            let core = if runs_core { unit.program.clone() } else { installed()? };
            return unit.command(&core, Sandbox::OfUnit);
        }
        let mut command = Command::new(installed()?);
        command.env_clear().envs(self.invocation.variables.iter().cloned());
        command.current_dir(&self.invocation.directory);
        Ok(command)
    }

    /// Runs `metastore-core validate` with this service's settings.
    pub(crate) fn validate(&self) -> Result<Validation> {
        let mut command = self.core()?;
        command.args(["validate", "--json"]);
        match &self.unit {
            Some(unit) => command.args(&unit.arguments),
            None => command.args(&self.invocation.arguments),
        };
        // The exit code is ignored, because errors about the data are expected before the
        // migration. Only a missing report is a failure.
        let ended = command.output().on("run", "metastore-core")?;
        let Ok(mut validation) = serde_json::from_slice::<Validation>(&ended.stdout) else {
            let errors = String::from_utf8_lossy(&ended.stderr);
            fail!("core does not run in {} ({}): {}", self.label, ended.status, errors.trim());
        };
        self.invocation.hide_values(&mut validation.errors, &mut validation.warnings);
        Ok(validation)
    }

    /// Creates a directory that only this service's user can access, unless it already exists.
    pub(crate) fn create_directory(&self, path: &Path) -> Result<()> {
        if !path.is_dir() {
            output(programs::command("install", &["-d", "-m", "700"])?.arg(path))?;
            self.take_ownership(path)?;
        }
        Ok(())
    }

    /// Makes this service's user the owner of `path`, and of all below it. For a Pod, that is the
    /// owner of the data directory.
    pub(crate) fn take_ownership(&self, path: &Path) -> Result<()> {
        let owner_argument = match &self.unit {
            Some(unit) => format!("{}:{}", unit.user, output_of("id", &["-g", &unit.user])?.trim()),
            None => format!("--reference={}", self.data.display()),
        };
        output(programs::command("chown", &["-R", &owner_argument])?.arg(path)).map(drop)
    }
}
