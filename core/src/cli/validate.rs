//! `metastore-core validate`: runs the checks that core makes before it opens its data, and prints
//! the errors and warnings.
//!
//! The sidecar has a `validate` command too, which also examines the disk and reports ports that
//! are in use. This command works without a sidecar. It accepts a port that is in use, because the
//! etcd that core will replace may still be running.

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

/// How long to wait for a running core to respond.
const CORE_DEADLINE: Duration = Duration::from_secs(2);

/// Runs the command. With `explain`, the text output also lists the effective settings and the
/// steps of the next start.
pub(crate) fn execute(explain: bool, json: bool) -> ExitCode {
    let mut review = environment::review(None);
    let are_settings_valid = review.errors.is_empty();
    if are_settings_valid {
        check_start(&mut review);
    }
    check_host(&mut review);
    let Review { settings, errors, mut warnings } = review;
    warnings.retain(|warning| !warning.is_among(&errors));

    let code = if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(EX_USAGE) };
    if json {
        let valid = errors.is_empty();
        print_line(&json!({ "valid": valid, "errors": errors, "warnings": warnings }).to_string());
        return code;
    }
    if explain {
        print_effective_settings(&settings);
        if are_settings_valid {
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

/// Adds the findings of the checks that run only if the settings themselves are valid.
fn check_start(review: &mut Review) {
    let Review { settings, errors, warnings } = review;
    warnings.extend(server::start_warnings(settings));
    let of_follow = server::follow_findings(settings, || running_role(settings));
    warnings.extend(of_follow.warnings);
    errors.extend(of_follow.errors);
    errors.extend(missing_addresses(settings));
    errors.extend(metastore_settings::predict_directory_error(settings));
}

/// Adds the findings about this host's directories, names, secrets and certificates. These checks
/// run even if some settings are invalid.
fn check_host(review: &mut Review) {
    let Review { settings, errors, warnings } = review;
    errors.extend(missing_directories(settings));
    for Unwritable { finding, is_certain } in unwritable(settings) {
        if is_certain {
            errors.push(finding);
        } else {
            warnings.push(finding);
        }
    }
    // A name that does not resolve is not retried.
    let retry_timeout = Duration::ZERO;
    errors.extend(metastore_settings::peer_address_mismatch(settings, retry_timeout));
    errors.extend(metastore_settings::data_dir_errors(settings));
    match Secrets::load(settings) {
        Ok(secrets) => warnings.extend(secrets.warnings),
        // Each error names the settings in the spelling that the operator has used.
        Err(found) => errors.extend(found.into_iter().map(|error| settings.respelled(error))),
    }
    let tls_findings = tls::check(settings);
    errors.extend(tls_findings.errors);
    warnings.extend(tls_findings.warnings);
    if let Ok(Some(foreign)) = data_dir::why_foreign(&settings.member.data_dir) {
        errors.push(settings.finding("METASTORE_DATA_DIR", foreign.reason, foreign.remedy));
    }
    warnings.extend(metastore_settings::unit_warnings(settings, Process::Core));
}

fn print_effective_settings(settings: &Settings) {
    for effective in &settings.effective {
        let meaning = settings.meaning(effective).map(|it| format!(": {it}"));
        print_line(&format!("{effective}{}", meaning.unwrap_or_default()));
    }
    print_line("");
}

/// Asks the running core whether it is a standby, and for its revision. Returns `None` if core is
/// not running or has not opened its store yet.
fn running_role(settings: &Settings) -> Option<server::DataRole> {
    let observed = admin_call::observe(&settings.admin.socket, CORE_DEADLINE, "validate").ok()?;
    // Core reports its requests only after it has opened the store.
    let is_store_open = observed.requests.is_some();
    let revision = observed.history?.revision;
    is_store_open.then_some(server::DataRole { is_standby: observed.standby.is_some(), revision })
}

/// A path that core needs, and to which the current user cannot write.
struct Unwritable {
    finding: ConfigError,
    /// Whether core is certain to fail too, which makes the finding an error. A denied permission
    /// is only a warning unless the current user owns the data directory, because core may run as
    /// another user.
    is_certain: bool,
}

/// Checks that the current user can write to the data directory, the log files and the directories
/// of the Unix sockets. Returns a finding for each path that fails.
fn unwritable(settings: &Settings) -> Vec<Unwritable> {
    let directory = settings.member.data_dir.as_path();
    let metadata = directory.metadata().ok().filter(Metadata::is_dir);
    let owns_data_dir =
        metadata.as_ref().is_some_and(|metadata| metadata.uid() == getuid().as_raw());

    let mut paths = Vec::new();
    if metadata.is_some() {
        paths.push(("METASTORE_DATA_DIR", directory));
    }
    paths.extend(socket_and_log_paths(settings));

    let mut found = Vec::new();
    for (variable, path) in paths {
        // Creating a file in a directory also requires the permission to search the directory.
        let search = if path.is_dir() { Access::EXEC_OK } else { Access::empty() };
        let Err(error) = access(path, Access::WRITE_OK | search) else { continue };
        let remedy = match error {
            // A path that does not exist is left to `missing_directories`, or is created by core.
            Errno::NOENT => continue,
            Errno::ROFS => "check the volume for errors, and mount it read-write",
            _ => "allow the user of core to write to it",
        };
        let what =
            if path == directory { "the directory".to_owned() } else { path.display().to_string() };
        let finding =
            settings.finding(variable, format!("{what} is not writable: {error}"), remedy);
        found.push(Unwritable { finding, is_certain: error != Errno::ACCESS || owns_data_dir });
    }
    found
}

/// The paths to which core writes for its Unix sockets and log files, each with its setting's name.
fn socket_and_log_paths(settings: &Settings) -> Vec<(&str, &Path)> {
    let mut paths = Vec::new();
    for (variable, url) in settings.bound_urls() {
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
        let creates_files = settings.log.rotation.is_some() || !file.exists();
        if creates_files && let Some(parent) = file.parent() {
            paths.push(("METASTORE_LOG_OUTPUTS", parent));
        }
    }
    paths
}

/// Returns an error for each listen URL with an address that this machine does not have.
fn missing_addresses(settings: &Settings) -> impl Iterator<Item = ConfigError> {
    settings.bound_urls().filter_map(|(variable, url)| {
        let error = listen::bind_error(url.addresses(), &settings.listen)?;
        if !listen::is_address_missing(&error) {
            return None;
        }
        let reason = format!("core cannot listen on {}: {error}", url.text);
        let remedy = "set an address of this machine (0.0.0.0 for all)";
        Some(settings.finding(variable, reason, remedy))
    })
}

/// Returns an error for each Unix socket, and each log file without rotation, whose directory does
/// not exist.
fn missing_directories(settings: &Settings) -> impl Iterator<Item = ConfigError> {
    let sockets = settings.bound_urls().filter_map(|(name, url)| Some((name, url.socket_path()?)));
    let logs = settings.log.outputs.iter().filter_map(|output| match output {
        LogOutput::File(path) if settings.log.rotation.is_none() => {
            Some(("METASTORE_LOG_OUTPUTS", path.as_path()))
        }
        _ => None,
    });
    sockets.chain(logs).filter_map(|(variable, path)| {
        let parent = path.parent()?;
        // The parent of a bare file name is empty, which means the current directory.
        let is_missing = !parent.is_empty() && parent.try_exists().is_ok_and(|exists| !exists);
        if !is_missing {
            return None;
        }
        let reason = format!("there is no directory {}", parent.display());
        Some(settings.finding(variable, reason, "create it, or write another path"))
    })
}
