//! The commands for scripts, each of which performs one part of a migration, such as `check-etcd`
//! or `restore` (docs/reference/metastore-migrate.md#commands-for-scripts). Unlike the steps of
//! `move-in` and `undo`, they do not record their progress, and do not check their order.
//!
//! The *route* says where core, metastore's server, runs: in its own systemd units
//! (`Route::OwnUnits`), or in `etcd.service` through a drop-in (`Route::EtcdUnit`).

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use metastore_messages::data_dir::Name;

use super::checks::{
    require_existing_state, require_no_errors, require_no_export, require_no_store, require_store,
};
use super::member_list::{actual_members, require_current_list, require_same_count};
use super::{etcd_data, members, settings};
use crate::failure::{OnPath, Result, fail};
use crate::host::files::{self, OLD_MEMBER};
use crate::host::systemd::{self, CORE, ETCD, Unit};
use crate::host::{Host, SETTINGS_FILE, Service, programs};
use crate::output::say;
use crate::rules::{Details, Member, Route, Server};

/// The file in which [`check_restore`] saves the member list, so that [`restore`] can verify that
/// it is given the same list.
const CHECKED_MEMBERS: &str = "/var/lib/metastore.members";
/// Data that is no longer used is set aside in `left.*/old`, below the data directory. A restored
/// snapshot is moved to this directory if etcd had no data to set aside.
const SET_ASIDE_SNAPSHOT: &str = "left.snapshot/old";

/// The host with the given route. These commands do not support kubeadm, so they need no image.
fn systemd_host(route: Route) -> Host {
    let image = None;
    Host::new(route, image)
}

fn require_core_installed() -> Result<()> {
    programs::find("metastore-core").map(drop)
}

/// Prints the data directory of etcd or of metastore.
pub(crate) fn data_dir(unit: &str) -> Result<()> {
    let server = match unit {
        "etcd" => Server::Etcd,
        "metastore" => Server::Metastore,
        _ => fail!("the unit is etcd or metastore, not {unit}"),
    };
    require_core_installed()?;
    say(&systemd_host(Route::OwnUnits).service(server)?.data.to_string_lossy());
    Ok(())
}

fn require_valid_settings(etcd: &Service) -> Result<()> {
    require_no_errors(etcd.validate()?.errors_of_settings(), "the settings of etcd.service")
}

/// Returns etcd's service. Fails if its settings are invalid, or if it does not run the program
/// that the route requires.
fn checked_etcd_service(host: &Host) -> Result<&Service> {
    let etcd = host.service(Server::Etcd)?;
    let runs_core = etcd.unit.as_ref().is_some_and(|unit| unit.program.ends_with("metastore-core"));
    match (host.route, runs_core) {
        (Route::EtcdUnit, false) => {
            fail!("{ETCD} does not run metastore-core; its drop-in is missing")
        }
        (Route::OwnUnits, true) => {
            fail!("{ETCD} runs metastore-core; these steps are for a unit that runs etcd")
        }
        _ => require_valid_settings(etcd).map(|()| etcd),
    }
}

/// Checks that etcd's settings and data can be converted. With `alone`, etcd must also be the only
/// member of its cluster.
pub(crate) fn check_etcd(route: Route, alone: bool) -> Result<()> {
    let host = systemd_host(route);
    let etcd = checked_etcd_service(&host)?;
    let is_running = systemd::property(ETCD, "MainPID")? != "0";
    etcd_data::require_convertible(etcd, is_running)?;
    // A separate `--wal-dir` is refused, because a script would stop etcd and then run the
    // conversion without that directory.
    if let Some(log) = etcd.wal_dir() {
        fail!(
            "etcd's log is in {}; use `metastore-migrate move-in prepare`, or `undo start`",
            log.display()
        );
    }
    let old = etcd.data.join(OLD_MEMBER);
    if route == Route::EtcdUnit && old.exists() {
        fail!("{} exists; move it away", old.display());
    }
    if alone {
        let actual = actual_members(&host)?.unwrap_or_default();
        if actual.len() != 1 || members::configured(etcd).len() != 1 {
            fail!("these steps require a single member that responds; follow those for a cluster");
        }
    } else if route == Route::EtcdUnit {
        // On this route, core uses etcd's list. In its own units it uses its own list, which
        // `check_metastore` checks.
        require_current_list(&host, etcd, "etcd's --initial-cluster")?;
    }
    Ok(())
}

/// Checks that metastore's own units are ready to receive etcd's data.
pub(crate) fn check_metastore() -> Result<()> {
    let host = systemd_host(Route::OwnUnits);
    let metastore = host.service(Server::Metastore)?;
    let validation = metastore.validate()?;
    // Errors in the data of an interrupted restore are ignored, because the next restore replaces
    // that data.
    let is_interrupted = metastore.data.join(Name::Restoring).exists();
    let mut errors: Vec<_> = validation.errors_of_settings().collect();
    if !is_interrupted {
        errors.extend(validation.errors_of_data());
    }
    require_no_errors(errors.into_iter(), SETTINGS_FILE)?;
    require_no_store(metastore)?;
    require_existing_state(metastore)?;
    require_current_list(&host, metastore, "METASTORE_INITIAL_CLUSTER")
}

/// Adds etcd's settings to metastore's settings file, without asking the cluster.
pub(crate) fn copy_settings() -> Result<()> {
    let host = systemd_host(Route::OwnUnits);
    let metastore = host.service(Server::Metastore)?;
    require_no_store(metastore)?;
    let etcd = host.service(Server::Etcd)?;
    require_valid_settings(etcd)?;
    settings::copy(etcd, metastore, BTreeMap::new())
}

/// Stops etcd, and prevents it from starting again.
pub(crate) fn retire_etcd() -> Result<()> {
    // This fails unless the unit and its program are installed.
    Unit::read(ETCD)?;
    systemd_host(Route::OwnUnits).stop(Server::Etcd)
}

/// Fails if the cluster has more members than etcd's settings list. After an undo, the members that
/// were added since the migration could keep a quorum of their own beside the old etcd.
pub(crate) fn check_undo() -> Result<()> {
    require_core_installed()?;
    let record = None;
    let host = Host::detect(record);
    let configured = members::configured(host.service(Server::Etcd)?);
    match actual_members(&host)? {
        Some(actual) if actual.len() > configured.len() => fail!(
            "the cluster has more members than etcd's --initial-cluster; first stop and disable all \
             of them:\n{}",
            members::format_list(&actual)
        ),
        _ => Ok(()),
    }
}

/// Checks that a snapshot can be restored for etcd with `new_members`. Returns the name of the
/// program that restores it.
fn checked_restore_tool(host: &Host, new_members: &[Member]) -> Result<&'static str> {
    let etcd = checked_etcd_service(host)?;
    // The details of a migration are read only to find the image of a kubeadm node's etcd.
    let tool = etcd_data::choose_tool(host, &Details::default())?;
    if let Some(obstacle) = etcd_data::obstacles(etcd, new_members).first() {
        fail!("{obstacle}");
    }
    Ok(tool)
}

/// Checks that [`restore`] can succeed with the members in `list`, and saves the list.
pub(crate) fn check_restore(route: Route, list: &str) -> Result<()> {
    let host = systemd_host(route);
    let new_members = members::parse(list)?;
    require_store(host.service(Server::Metastore)?)?;
    checked_restore_tool(&host, &new_members)?;
    if let Some(actual) = actual_members(&host)? {
        require_same_count(&actual, &new_members, "your list")?;
    }
    require_no_export()?;
    files::write(Path::new(CHECKED_MEMBERS), &format!("{list}\n"), 0o644)
}

/// Replaces etcd's data with the snapshot `file`, which was exported from metastore. `list`
/// contains the members of the new etcd cluster.
pub(crate) fn restore(route: Route, list: &str, file: &Path) -> Result<()> {
    let host = systemd_host(route);
    let new_members = members::parse(list)?;
    let metastore = host.service(Server::Metastore)?;
    if route == Route::OwnUnits && systemd::is_enabled(CORE)? {
        fail!("{CORE} would start after a reboot; disable it");
    }
    let tool = checked_restore_tool(&host, &new_members)?;
    // On this route both servers use one data directory, so the restore replaces metastore's store.
    if route == Route::EtcdUnit {
        require_store(metastore)?;
    }
    require_checked_list(list, Path::new(CHECKED_MEMBERS))?;
    require_final_snapshot(route, file, metastore)?;

    let etcd = host.service(Server::Etcd)?;
    etcd_data::restore(tool, file, etcd, &new_members)?;
    // etcd may be running, because Debian starts an empty etcd when its package is installed.
    systemd::systemctl(&["stop", ETCD])?;
    let previous_data = etcd_data::install(etcd)?;
    // The snapshot is moved next to etcd's previous data. If it stayed in place, a repeated restore
    // would overwrite newer data.
    let destination = previous_data.unwrap_or_else(|| etcd.data.join(SET_ASIDE_SNAPSHOT));
    move_into(&destination, file)?;
    files::remove(Path::new(CHECKED_MEMBERS)).map(drop)
}

/// Moves `file` into `directory`, and tells the operator. An earlier file of that name is kept.
fn move_into(directory: &Path, file: &Path) -> Result<()> {
    fs::create_dir_all(directory).on("create", directory)?;
    let mut command = programs::command("mv", &["--backup=numbered", "-t"])?;
    programs::run(command.arg(directory).arg(file))?;
    say(&format!("{} is now in {}.", file.display(), directory.display()));
    Ok(())
}

/// Fails if [`check_restore`] has saved a list other than `list` in the file `saved`.
fn require_checked_list(list: &str, saved: &Path) -> Result<()> {
    let checked = match fs::read_to_string(saved) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        read => read.on("read", saved)?,
    };
    if checked.trim_end() != list {
        fail!("the list differs from the one that was checked: {}", checked.trim_end());
    }
    Ok(())
}

/// Fails unless the snapshot `file` exists, and core is stopped and has not run since the export.
fn require_final_snapshot(route: Route, file: &Path, metastore: &Service) -> Result<()> {
    if !file.is_file() {
        fail!(
            "{} is missing; export the leader, and copy the file to this host. If the leader has \
             already restored it, the file is in left.*/old in etcd's data directory there",
            file.display()
        );
    }
    let core_unit = if route == Route::OwnUnits { CORE } else { ETCD };
    if systemd::is_running(core_unit)? {
        fail!("{core_unit} is running; stop it, and export the leader again");
    }
    require_newer_than_log(file, metastore)
}

/// Fails if metastore has written its Raft log after `file` was written, because the snapshot may
/// then lack writes.
fn require_newer_than_log(file: &Path, metastore: &Service) -> Result<()> {
    let written = file.metadata().and_then(|metadata| metadata.modified()).on("read", file)?;
    let log = files::tree(&metastore.data.join(Name::Log))?;
    let is_newer = |entry: &fs::Metadata| entry.modified().is_ok_and(|time| time > written);
    if log.iter().any(|entry| entry.is_file() && is_newer(entry)) {
        let file = file.display();
        fail!("metastore has run on this host since {file} was written; export the leader again");
    }
    Ok(())
}

/// Moves the contents of a metastore data directory into a new subdirectory `left.*/old`. The entry
/// `kept`, `lost+found` and earlier `left.*` directories stay in place.
pub(crate) fn set_aside(directory: &Path, kept: Option<&OsStr>) -> Result<()> {
    let signs_of_store = [Name::Identity.as_str(), Name::Restoring.as_str(), OLD_MEMBER];
    let contains_store = signs_of_store.iter().any(|name| directory.join(name).exists());
    if !contains_store && !files::is_setting_aside(directory) {
        fail!("{} contains no store of metastore", directory.display());
    }
    let is_moved = |name: &OsStr| {
        name != "lost+found" && !name.to_string_lossy().starts_with("left.") && Some(name) != kept
    };
    files::set_aside(directory, is_moved).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_file_means_that_no_list_was_checked() {
        let directory = tempfile::tempdir().unwrap();
        let saved = directory.path().join("members");
        require_checked_list("a=http://a", &saved).unwrap();

        fs::write(&saved, "a=http://a\n").unwrap();
        require_checked_list("a=http://a", &saved).unwrap();
        require_checked_list("b=http://b", &saved).unwrap_err();

        fs::write(&saved, b"\xff").unwrap();
        require_checked_list("a=http://a", &saved).unwrap_err();
    }
}
