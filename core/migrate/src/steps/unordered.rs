//! The two commands for the cases in which no move can be prepared, because its source does not
//! serve: `retire-etcd` after a take-over, and `restore` if metastore cannot start. They do not
//! record their progress.
//!
//! The *route* says where core, metastore's server, runs: in its own systemd units
//! (`Route::OwnUnits`), or in `etcd.service` through a drop-in (`Route::EtcdUnit`).

use std::fs;
use std::path::Path;

use super::checks::{lacks_store, require_newer_than_log, require_no_errors};
use super::{etcd_data, members};
use crate::failure::{OnPath, Result, fail};
use crate::host::systemd::{self, CORE, ETCD, Unit};
use crate::host::{Host, Service, files, programs};
use crate::output::say;
use crate::rules::{Details, Member, Refusal, Route, Server};

/// Data that is no longer used is set aside in `left.*/old`, below the data directory. A restored
/// snapshot is moved to this directory if etcd had no data to set aside.
const SET_ASIDE_SNAPSHOT: &str = "left.snapshot/old";

/// The host with the given route. These commands do not support kubeadm, so they need no image.
fn systemd_host(route: Route) -> Host {
    let image = None;
    Host::new(route, image)
}

/// Returns etcd's service. Fails if its settings are invalid, or if it does not run the program
/// that the route requires.
fn checked_etcd_service(host: &Host) -> Result<&Service> {
    let etcd = host.service(Server::Etcd)?;
    let runs_core = etcd.unit.as_ref().is_some_and(|unit| unit.server() == Some(Server::Metastore));
    match (host.route, runs_core) {
        (Route::EtcdUnit, false) => {
            fail!("{ETCD} does not run metastore-core; its drop-in is missing")
        }
        (Route::OwnUnits, true) => {
            fail!("{ETCD} runs metastore-core; these steps are for a unit that runs etcd")
        }
        _ => {}
    }
    require_no_errors(etcd.validate()?.errors_of_settings(), "the settings of etcd.service")?;
    Ok(etcd)
}

/// Stops etcd, and prevents it from starting again.
pub(crate) fn retire_etcd() -> Result<()> {
    // This fails unless the unit and its program are installed.
    Unit::read(ETCD)?;
    systemd_host(Route::OwnUnits).stop(Server::Etcd)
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
    if route == Route::EtcdUnit && !files::has_store(&metastore.data) {
        return Err(lacks_store(metastore));
    }
    require_final_snapshot(route, file, metastore)?;

    let etcd = host.service(Server::Etcd)?;
    etcd_data::restore(tool, file, etcd, &new_members)?;
    if route == Route::OwnUnits {
        // A dependency could still start the disabled unit.
        host.stop(Server::Metastore)?;
    }
    // etcd may be running, because Debian starts an empty etcd when its package is installed.
    systemd::systemctl(&["stop", ETCD])?;
    let previous_data = etcd_data::install(etcd)?;
    // The snapshot is moved next to etcd's previous data. If it stayed in place, a repeated restore
    // would overwrite newer data.
    let destination = previous_data.unwrap_or_else(|| etcd.data.join(SET_ASIDE_SNAPSHOT));
    move_into(&destination, file)
}

/// Moves `file` into `directory`, and tells the operator. An earlier file of that name is kept.
fn move_into(directory: &Path, file: &Path) -> Result<()> {
    fs::create_dir_all(directory).on("create", directory)?;
    let mut command = programs::command("mv", &["--backup=numbered", "-t"])?;
    programs::run(command.arg(directory).arg(file))?;
    say(&format!("{} is now in {}.", file.display(), directory.display()));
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
        .map_err(|refusal| Refusal::new(format!("{}; export the leader again", refusal.reason)))
}
