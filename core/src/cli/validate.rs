//! `metastore-core validate`: what core checks before it opens its data. It needs no sidecar, whose
//! `validate` also looks at the disk and at ports in use. Here those are no error: etcd may still
//! be running.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use metastore_core::api::auth::Secrets;
use metastore_core::{server, tls};
use metastore_messages::data_dir;
use metastore_messages::words::counted;
use metastore_settings::{ConfigError, LogOutput, Process, Review, Settings, environment, listen};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::getuid;
use serde_json::json;

use crate::cli::admin_call;
use crate::cli::output::{EX_USAGE, print_line};

const CORE_DEADLINE: Duration = Duration::from_secs(2);

pub(crate) fn execute(explain: bool, json: bool) -> ExitCode {
    let Review { settings, mut errors, mut warnings } = environment::review(None);
    let explains_start = explain && errors.is_empty();
    if errors.is_empty() {
        warnings.extend(server::start_warnings(&settings));
        let of_follow = server::follow_warnings(&settings, || running_role(&settings));
        warnings.extend(of_follow.unwrap_or_default());
        errors.extend(missing_addresses(&settings));
        errors.extend(metastore_settings::predict_directory_error(&settings));
    }
    errors.extend(missing_directories(&settings));
    for Unwritable { finding, is_certain } in unwritable(&settings) {
        if is_certain {
            errors.push(finding);
        } else {
            warnings.push(finding);
        }
    }
    errors.extend(metastore_settings::peer_address_mismatch(&settings, Duration::ZERO));
    errors.extend(metastore_settings::data_dir_errors(&settings));
    match Secrets::load(&settings) {
        Ok(secrets) => warnings.extend(secrets.warnings),
        Err(found) => errors.extend(found.into_iter().map(|error| settings.respelled(error))),
    }
    let (tls_errors, tls_warnings) = tls::check(&settings);
    errors.extend(tls_errors);
    warnings.extend(tls_warnings);
    if let Ok(Some(foreign)) = data_dir::foreign(&settings.member.data_dir) {
        errors.push(settings.finding("METASTORE_DATA_DIR", foreign.reason, foreign.remedy));
    }
    warnings.extend(metastore_settings::unit_warnings(&settings, Process::Core));
    warnings.retain(|warning| !warning.is_among(&errors));

    let code = if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(EX_USAGE) };
    if json {
        let valid = errors.is_empty();
        print_line(&json!({ "valid": valid, "errors": errors, "warnings": warnings }).to_string());
        return code;
    }
    if explain {
        for effective in &settings.effective {
            let meaning = settings.meaning(effective).map(|it| format!(": {it}"));
            print_line(&format!("{effective}{}", meaning.unwrap_or_default()));
        }
        print_line("");
        if explains_start {
            for (number, step) in (1..).zip(server::explain_start(&settings)) {
                print_line(&format!("start, step {number}: {step}"));
            }
        }
    }
    errors.iter().for_each(|error| print_line(&format!("error: {error}")));
    warnings.iter().for_each(|warning| print_line(&format!("warning: {warning}")));
    let counts =
        [counted(errors.len(), "error", "errors"), counted(warnings.len(), "warning", "warnings")];
    print_line(&counts.join(", "));
    code
}

/// Returns `None` unless core runs, and has opened its store.
fn running_role(settings: &Settings) -> Option<server::DataRole> {
    let observed = admin_call::observe(&settings.admin.socket, CORE_DEADLINE, "validate").ok()?;
    observed.requests.as_ref()?;
    Some(server::DataRole {
        is_standby: observed.standby.is_some(),
        revision: observed.history?.revision,
    })
}

struct Unwritable {
    finding: ConfigError,
    /// It stops core, unless the data directory belongs to another user, as whom core may run.
    is_certain: bool,
}

/// The data directory, the log files and the Unix sockets to which this user cannot write.
fn unwritable(settings: &Settings) -> Vec<Unwritable> {
    let directory = settings.member.data_dir.as_path();
    let about = directory.metadata().ok().filter(Metadata::is_dir);
    let is_cores_user = about.as_ref().is_some_and(|about| about.uid() == getuid().as_raw());

    let mut paths = Vec::new();
    if about.is_some() {
        paths.push(("METASTORE_DATA_DIR", directory));
    }
    for (variable, url) in settings.listened() {
        if let Some(parent) = url.socket_path().and_then(Path::parent) {
            paths.push((variable, parent));
        }
    }
    for output in &settings.log.outputs {
        let LogOutput::File(file) = output else { continue };
        // A path such as /dev/stdout names a different file in each process.
        if file.starts_with("/dev") {
            continue;
        }
        paths.push(("METASTORE_LOG_OUTPUTS", file));
        let is_created = settings.log.rotation.is_some() || !file.exists();
        if is_created && let Some(parent) = file.parent() {
            paths.push(("METASTORE_LOG_OUTPUTS", parent));
        }
    }

    let check = |(variable, path): (&str, &Path)| {
        let search = if path.is_dir() { Access::EXEC_OK } else { Access::empty() };
        let error = access(path, Access::WRITE_OK | search).err()?;
        let remedy = match error {
            Errno::NOENT => return None,
            Errno::ROFS => "check the volume for errors, and mount it read-write",
            _ => "allow the user of core to write to it",
        };
        let what =
            if path == directory { "the directory".to_owned() } else { path.display().to_string() };
        let finding =
            settings.finding(variable, format!("{what} is not writable: {error}"), remedy);
        Some(Unwritable { finding, is_certain: error != Errno::ACCESS || is_cores_user })
    };
    paths.into_iter().filter_map(check).collect()
}

/// Listen URLs with an address that this machine does not have.
fn missing_addresses(settings: &Settings) -> impl Iterator<Item = ConfigError> {
    settings.listened().filter_map(|(variable, url)| {
        let error = listen::obstacle(url.addresses(), &settings.listen)?;
        let reason = format!("core cannot listen on {}: {error}", url.text);
        let remedy = "set an address of this machine (0.0.0.0 for all)";
        listen::is_address_missing(&error).then(|| settings.finding(variable, reason, remedy))
    })
}

/// Unix sockets and log files in a directory that does not exist.
fn missing_directories(settings: &Settings) -> impl Iterator<Item = ConfigError> {
    let sockets = settings.listened().filter_map(|(name, url)| Some((name, url.socket_path()?)));
    let logs = settings.log.outputs.iter().filter_map(|output| match output {
        LogOutput::File(path) if settings.log.rotation.is_none() => {
            Some(("METASTORE_LOG_OUTPUTS", path.as_path()))
        }
        _ => None,
    });
    sockets.chain(logs).filter_map(|(variable, path)| {
        let is_missing = |it: &&Path| *it != "" && it.try_exists().is_ok_and(|exists| !exists);
        let reason =
            format!("there is no directory {}", path.parent().filter(is_missing)?.display());
        Some(settings.finding(variable, reason, "create it, or write another path"))
    })
}
