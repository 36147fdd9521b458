//! The parts of a migration as separate commands, for scripts. Unlike the regular steps, they do
//! not record their progress, and do not check that they are run in the right order.
//!
//! The *route* says where core, metastore's server, runs: in its own systemd units
//! (`Route::OwnUnits`), or in `etcd.service` through a drop-in (`Route::EtcdUnit`).

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use metastore_messages::data_dir::Name;

use super::checks::{
    require_existing_state, require_no_errors, require_no_export, require_no_store, require_store,
};
use super::{etcd_data, health, members, settings};
use crate::cluster::{Client, look_at_members};
use crate::failure::{OnPath, Result, fail};
use crate::host::files::{self, OLD_MEMBER};
use crate::host::systemd::{self, CORE, ETCD, Unit};
use crate::host::{Host, SETTINGS_FILE, Service, programs};
use crate::output::say;
use crate::rules::{Details, Member, Route, Seen, Server, quorum};

/// The file in which [`check_restore`] saves the member list, so that [`restore`] can verify that
/// it is given the same list.
const CHECKED_MEMBERS: &str = "/var/lib/metastore.members";

fn own_units() -> Host {
    Host::new(Route::OwnUnits, None)
}

/// Prints the data directory of etcd or of metastore.
pub(crate) fn data_dir(unit: &str) -> Result<()> {
    let server = match unit {
        "etcd" => Server::Etcd,
        "metastore" => Server::Metastore,
        _ => fail!("the unit is etcd or metastore, not {unit}"),
    };
    programs::find("metastore-core")?;
    say(&own_units().service(server)?.data.to_string_lossy());
    Ok(())
}

fn require_valid(etcd: &Service) -> Result<()> {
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
        _ => require_valid(etcd).map(|()| etcd),
    }
}

/// Asks the server that runs on this host for the members of its cluster.
///
/// Returns `None` if no answer can be expected: the unit is stopped, its member refuses
/// connections, or too few of the configured members run to form a quorum. Any other failure is an
/// error.
fn actual_members(host: &Host) -> Result<Option<Vec<Member>>> {
    let Some(server) = host.running_server()? else { return Ok(None) };
    let service = host.service(server)?;
    match Client::connect(service).and_then(|client| client.members()) {
        Ok(view) => Ok(Some(view.members)),
        Err(_failure) if cannot_respond(host, server, service) => Ok(None),
        Err(failure) => fail!(
            "cannot list the members: {}.\nTo continue without this check, first stop {server} on \
             all of its members, including this one",
            failure.reason
        ),
    }
}

/// Whether too few of the configured members may be running to form a quorum, or this host's member
/// does not serve.
fn cannot_respond(host: &Host, server: Server, service: &Service) -> bool {
    let all = members::configured(service);
    let others = members::without(&all, &service.settings.member.name);
    let may_be_running =
        |seen: &Seen| *seen == Seen::Runs(server) || matches!(seen, Seen::Unknown(_));
    let probed = look_at_members(&others, &host.services());
    let others_up = probed.iter().filter(|other| may_be_running(&other.seen)).count();
    // This host's member runs, and counts too.
    let lacks_quorum = others_up + 1 < quorum(all.len());
    lacks_quorum || !health::serves(host, server)
}

/// Fails unless both lists have the same length, because a list that omits members would create a
/// second cluster. `place` says, for the error, where `listed` comes from.
fn require_as_many(actual: &[Member], listed: &[Member], place: &str) -> Result<()> {
    if actual.len() != listed.len() {
        let all = members::listed(actual);
        let listed = listed.len();
        fail!(
            "the cluster has {} members, but {place} names {listed}; list these:\n{all}",
            actual.len()
        );
    }
    Ok(())
}

/// Fails unless the service's settings list the members that the cluster has now. An equal number
/// is not enough: if a listed member has been replaced, core would wait for it.
fn require_current_list(host: &Host, service: &Service, place: &str) -> Result<()> {
    let Some(actual) = actual_members(host)? else { return Ok(()) };
    let listed = members::configured(service);
    require_as_many(&actual, &listed, place)?;
    let is_listed = |member: &Member| {
        listed.iter().any(|other| other.name == member.name || other.peer_urls == member.peer_urls)
    };
    if actual.len() > 1 && !actual.iter().all(is_listed) {
        fail!(
            "{place} names other members than the cluster has; list these:\n{}",
            members::listed(&actual)
        );
    }
    Ok(())
}

/// Checks that etcd's settings and data can be converted. With `alone`, etcd must also be the only
/// member of its cluster.
pub(crate) fn check_etcd(route: Route, alone: bool) -> Result<()> {
    let host = Host::new(route, None);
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
        require_current_list(&host, etcd, "etcd's --initial-cluster")?;
    }
    Ok(())
}

/// Checks that metastore's own units are ready to receive etcd's data.
pub(crate) fn check_metastore() -> Result<()> {
    let host = own_units();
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

pub(crate) fn copy_settings() -> Result<()> {
    let host = own_units();
    let metastore = host.service(Server::Metastore)?;
    require_no_store(metastore)?;
    let etcd = host.service(Server::Etcd)?;
    require_valid(etcd)?;
    settings::copy(etcd, metastore, BTreeMap::new())
}

pub(crate) fn retire_etcd() -> Result<()> {
    Unit::read(ETCD)?;
    own_units().stop(Server::Etcd)
}

/// Fails if the cluster has more members than etcd's settings list. After an undo, the members that
/// were added since the migration could keep a quorum of their own beside the old etcd.
pub(crate) fn check_undo() -> Result<()> {
    programs::find("metastore-core")?;
    let host = Host::detect(None);
    let configured = members::configured(host.service(Server::Etcd)?);
    match actual_members(&host)? {
        Some(actual) if actual.len() > configured.len() => fail!(
            "the cluster has more members than etcd's --initial-cluster; first stop and disable all \
             of them:\n{}",
            members::listed(&actual)
        ),
        _ => Ok(()),
    }
}

/// Checks that a snapshot can be restored for etcd with the members `all`. Returns the name of the
/// program that restores it.
fn plan_restore(host: &Host, all: &[Member]) -> Result<&'static str> {
    let etcd = checked_etcd_service(host)?;
    let tool = etcd_data::tool(host, &Details::default())?;
    if let Some(obstacle) = etcd_data::obstacles(etcd, all).first() {
        fail!("{obstacle}");
    }
    Ok(tool)
}

/// Checks that [`restore`] can succeed with the members in `list`, and saves the list.
pub(crate) fn check_restore(route: Route, list: &str) -> Result<()> {
    let host = Host::new(route, None);
    let all = members::parse(list)?;
    require_store(host.service(Server::Metastore)?)?;
    plan_restore(&host, &all)?;
    if let Some(actual) = actual_members(&host)? {
        require_as_many(&actual, &all, "your list")?;
    }
    require_no_export()?;
    files::write(Path::new(CHECKED_MEMBERS), &format!("{list}\n"), 0o644)
}

/// Replaces etcd's data with the snapshot `file`, which was exported from metastore. `list`
/// contains the members of the new etcd cluster.
pub(crate) fn restore(route: Route, list: &str, file: &Path) -> Result<()> {
    let host = Host::new(route, None);
    let all = members::parse(list)?;
    let metastore = host.service(Server::Metastore)?;
    let source = if route == Route::OwnUnits { CORE } else { ETCD };
    if route == Route::OwnUnits && systemd::is_enabled(CORE)? {
        fail!("{CORE} would start after a reboot; disable it");
    }
    let tool = plan_restore(&host, &all)?;
    if route == Route::EtcdUnit {
        require_store(metastore)?;
    }
    // If no list was saved, there is nothing to compare.
    let checked = fs::read_to_string(CHECKED_MEMBERS).unwrap_or_else(|_missing| list.to_owned());
    if checked.trim_end() != list {
        fail!("the list differs from the one that was checked: {}", checked.trim_end());
    }
    if !file.is_file() {
        fail!(
            "{} is missing; export the leader, and copy the file to this host. If the leader has \
             already restored it, the file is in left.*/old in etcd's data directory there",
            file.display()
        );
    }
    if systemd::is_running(source)? {
        fail!("{source} is running; stop it, and export the leader again");
    }
    require_newer_than_log(file, metastore)?;

    let etcd = host.service(Server::Etcd)?;
    etcd_data::restore(tool, file, etcd, &all)?;
    // etcd may be running, because Debian starts an empty etcd when its package is installed.
    systemd::systemctl(&["stop", ETCD])?;
    let previous_data = etcd_data::install(etcd)?;
    let aside = previous_data.unwrap_or_else(|| etcd.data.join("left.snapshot/old"));
    // Move the snapshot next to etcd's previous data. If it stayed in place, a repeated restore
    // would overwrite newer data.
    fs::create_dir_all(&aside).on("create", &aside)?;
    programs::run(programs::command("mv", &["--backup=numbered", "-t"])?.arg(&aside).arg(file))?;
    say(&format!("{} is now in {}.", file.display(), aside.display()));
    files::remove(Path::new(CHECKED_MEMBERS)).map(drop)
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
    let marks = [Name::Identity.as_str(), Name::Restoring.as_str(), OLD_MEMBER];
    let contains_store = marks.iter().any(|name| directory.join(name).exists());
    if !contains_store && !files::is_setting_aside(directory) {
        fail!("{} contains no store of metastore", directory.display());
    }
    let is_chosen = |name: &OsStr| {
        name != "lost+found" && !name.to_string_lossy().starts_with("left.") && Some(name) != kept
    };
    files::set_aside(directory, is_chosen).map(drop)
}
