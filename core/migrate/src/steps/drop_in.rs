//! Moves a member from etcd's unit to metastore's own units, while the other members serve.
//!
//! The files tell a repeated command where to continue: the store is in the old directory, or its
//! complete copy is in the new one.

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
            check(&etcds_unit, old, new)?;
            own_units.stop(Server::Etcd)?;
            copy(old, new)?;
        } else if !new.data.join(COPY).exists() && !is_moved(new) {
            return Err(lacks_store(old));
        }
        files::set_aside(&old.data, |name| is_data(name) || name == OLD_MEMBER)?;
        if new.data.join(COPY).exists() {
            files::move_store(&new.data.join(COPY), &new.data, is_data)?;
        }
        records::forget()?;
        remove_drop_in()?;
    } else if !is_moved(new) {
        fail!("etcd.service does not run metastore-core");
    }
    // Its settings have changed.
    let own_units = Host::new(Route::OwnUnits, None);
    own_units.start(Server::Metastore)?;
    health::wait_for_all_voters(&own_units, Server::Metastore)?;
    say("metastore runs in its own units, and every member votes.");
    Ok(())
}

fn is_moved(new: &Service) -> bool {
    has_store(&new.data) && Path::new(RETIRED).exists()
}

fn check(host: &Host, old: &Service, new: &Service) -> Result<()> {
    require_no_store(new)?;
    // The original is still in place, and may have changed since an interrupted attempt.
    files::remove_scratch(&new.data)?;
    if new.data.join(COPY).exists() {
        files::rename(&new.data.join(COPY), &files::scratch(&new.data))?;
        files::remove_scratch(&new.data)?;
    }
    if health::serves(host, Server::Metastore) {
        health::require_all_voters(host, Server::Metastore)?;
    }
    settings::copy(old, new, BTreeMap::new())?;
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

fn copy(old: &Service, new: &Service) -> Result<()> {
    let complete = new.data.join(COPY);
    let scratch = files::new_scratch(&new.data)?;
    let entries = files::chosen_entries(&old.data, is_data)?;
    files::require_unused(&entries)?;
    programs::run(programs::command("cp", &["-a", "-t"])?.arg(&scratch).args(entries))?;
    new.give(&scratch)?;
    files::sync_volume(&scratch)?;
    files::rename(&scratch, &complete)
}
