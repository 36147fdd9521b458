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
use crate::host::systemd::{self, CORE, DROP_IN, ETCD};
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
        move_member(&own_units, new)?;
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

/// Stops the member in `etcd.service`, moves its store to `new`, and removes the drop-in. Steps
/// that an interrupted command has completed are skipped.
fn move_member(own_units: &Host, new: &Service) -> Result<()> {
    let etcds_unit = Host::new(Route::EtcdUnit, None);
    let old = etcds_unit.service(Server::Metastore)?;
    let copy = new.data.join(COPY);
    if has_store(&old.data) {
        prepare_new_units(&etcds_unit, old, new)?;
        // This stops and disables `etcd.service`, which runs metastore here.
        own_units.stop(Server::Etcd)?;
        copy_store(old, new)?;
    } else {
        let was_copied_earlier = copy.exists() || is_moved(new);
        if !was_copied_earlier {
            return Err(lacks_store(old));
        }
    }

    files::set_aside(&old.data, |name| is_data(name) || name == OLD_MEMBER)?;
    if copy.exists() {
        files::move_store(&copy, &new.data, is_data)?;
    }
    records::forget()?;
    // The drop-in is removed last, because a repeated command resumes only while it exists.
    remove_drop_in()?;
    Ok(())
}

/// Whether the store is in the new directory, and `etcd.service` cannot start.
fn is_moved(new: &Service) -> bool {
    has_store(&new.data) && systemd::is_blocked(ETCD)
}

/// Removes the remains of an earlier attempt, copies the settings, and creates the new data
/// directory. Fails if the cluster, the settings or the free space do not allow the move.
fn prepare_new_units(host: &Host, old: &Service, new: &Service) -> Result<()> {
    require_no_store(new)?;
    discard_earlier_copy(new)?;
    if health::serves(host, Server::Metastore) {
        health::require_all_voters(host, Server::Metastore)?;
    }

    let overrides = BTreeMap::new();
    settings::copy(old, new, overrides)?;
    // `new` contains the settings from before the copy, so they are read again.
    let configured = Service::of_unit(CORE)?;
    configured.create_directory(&configured.data)?;

    let validation = configured.validate()?;
    let errors = validation.errors_of_settings().chain(validation.errors_of_data());
    require_no_errors(errors, SETTINGS_FILE)?;
    require_existing_state(&configured)?;
    Ok(check_space(&configured.data, store_bytes(old)?)?)
}

/// Removes the copy of an earlier attempt. The original is still in place, and may have changed
/// since.
fn discard_earlier_copy(new: &Service) -> Result<()> {
    files::remove_scratch(&new.data)?;
    let copy = new.data.join(COPY);
    if copy.exists() {
        // The copy is renamed first, so that a partly deleted copy cannot pass for a complete one.
        files::rename(&copy, &files::scratch(&new.data))?;
        files::remove_scratch(&new.data)?;
    }
    Ok(())
}

/// The total size of the entries that [`copy_store`] copies.
fn store_bytes(service: &Service) -> Result<u64> {
    let mut bytes = 0;
    for path in files::chosen_entries(&service.data, is_data)? {
        bytes += files::tree(&path)?.iter().map(fs::Metadata::len).sum::<u64>();
    }
    Ok(bytes)
}

/// Copies the store to a scratch directory, and renames that to [`COPY`] once it is durable.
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
