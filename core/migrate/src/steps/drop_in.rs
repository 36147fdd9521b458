//! The command `leave-drop-in`. It moves a member of metastore that runs in `etcd.service`, through
//! a systemd drop-in, to metastore's own units and data directory. The other members keep serving.
//!
//! An interrupted command can be repeated. The files show where to continue: either the store is
//! still in the old directory, or a complete copy of it is in the new directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use metastore_core::disk::volume::check_space;

use super::checks::{lacks_store, require_existing_state, require_no_errors, require_no_store};
use super::switch::remove_drop_in;
use super::{health, settings};
use crate::failure::{Result, fail};
use crate::host::files::{self, OLD_MEMBER, has_store, is_data};
use crate::host::systemd::{self, CORE, DROP_IN, RETIRED};
use crate::host::{Host, SETTINGS_FILE, Service, programs, records};
use crate::output::say;
use crate::rules::{Record, Route, Server};

/// The subdirectory of the new data directory that contains the copy, once that is complete.
const COPY: &str = "metastore-migrate.copy";

pub(crate) fn leave() -> Result<()> {
    if records::load()?.as_ref().is_some_and(Record::is_in_outage) {
        fail!("the migration of this host has not finished; see `metastore-migrate status`");
    }
    systemd::systemctl(&["daemon-reload"])?;
    let own_units = Host::new(Route::OwnUnits, None);
    let new = own_units.service(Server::Metastore)?;
    if Path::new(DROP_IN).exists() {
        let etcds_unit = Host::new(Route::EtcdUnit, None);
        let old = etcds_unit.service(Server::Metastore)?;
        if has_store(&old.data) {
            prepare_new_units(&etcds_unit, old, new)?;
            // This stops and disables `etcd.service`, which runs metastore here.
            own_units.stop(Server::Etcd)?;
            copy_store(old, new)?;
        } else if !new.data.join(COPY).exists() && !is_moved(new) {
            return Err(lacks_store(old));
        }
        files::set_aside(&old.data, |name| is_data(name) || name == OLD_MEMBER)?;
        if new.data.join(COPY).exists() {
            files::move_store(&new.data.join(COPY), &new.data, is_data)?;
        }
        // The drop-in is removed last, because a repeated command resumes only while it exists.
        records::forget()?;
        remove_drop_in()?;
    } else if !is_moved(new) {
        fail!("etcd.service does not run metastore-core");
    }
    // `Host` caches the settings, which have changed, so read them again.
    let own_units = Host::new(Route::OwnUnits, None);
    own_units.start(Server::Metastore)?;
    health::wait_for_all_voters(&own_units, Server::Metastore)?;
    say("metastore runs in its own units, and every member votes.");
    Ok(())
}

/// Whether the store is in the new directory, and `etcd.service` is prevented from starting.
fn is_moved(new: &Service) -> bool {
    has_store(&new.data) && Path::new(RETIRED).exists()
}

/// Removes the remains of an earlier attempt, copies the settings, and creates the new data
/// directory. Fails if the cluster, the settings or the free space do not allow the move.
fn prepare_new_units(host: &Host, old: &Service, new: &Service) -> Result<()> {
    require_no_store(new)?;
    // Discard any earlier copy: the original is still in place, and may have changed since. The
    // copy is renamed first, so that a partly deleted copy cannot pass for a complete one.
    files::remove_scratch(&new.data)?;
    if new.data.join(COPY).exists() {
        files::rename(&new.data.join(COPY), &files::scratch(&new.data))?;
        files::remove_scratch(&new.data)?;
    }
    if health::serves(host, Server::Metastore) {
        health::require_all_voters(host, Server::Metastore)?;
    }
    settings::copy(old, new, BTreeMap::new())?;
    // The settings are read again, because the line above has changed them.
    let new = Service::of_unit(CORE)?;
    new.create_directory(&new.data)?;
    let validation = new.validate()?;
    let errors = validation.errors_of_settings().chain(validation.errors_of_data());
    require_no_errors(errors, SETTINGS_FILE)?;
    require_existing_state(&new)?;
    let mut bytes = 0;
    for path in files::chosen_entries(&old.data, is_data)? {
        bytes += files::tree(&path)?.iter().map(fs::Metadata::len).sum::<u64>();
    }
    Ok(check_space(&new.data, bytes)?)
}

fn copy_store(old: &Service, new: &Service) -> Result<()> {
    let complete = new.data.join(COPY);
    let scratch = files::new_scratch(&new.data)?;
    let entries = files::chosen_entries(&old.data, is_data)?;
    files::require_unused(&entries)?;
    programs::run(programs::command("cp", &["-a", "-t"])?.arg(&scratch).args(entries))?;
    new.take_ownership(&scratch)?;
    files::sync_volume(&scratch)?;
    files::rename(&scratch, &complete)
}
