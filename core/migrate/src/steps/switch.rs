//! Switches a host between etcd and metastore while both are stopped, by putting one server's data
//! and configuration in place of the other's.
//!
//! No store is deleted: it is *set aside*, which means moved into a subdirectory `left.*/old`.
//! Unless metastore has its own systemd units, both servers use the same data directory, and a
//! drop-in for `etcd.service` or kubeadm's manifest decides which of them runs. While metastore
//! runs in etcd's place, etcd's directory `member` is kept as `member.old` ([`OLD_MEMBER`]).

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use metastore_messages::data_dir::Name;

use super::{etcd_data, kubeadm};
use crate::failure::{Result, fail};
use crate::host::files::{self, OLD_MEMBER, has_database, has_store, is_data};
use crate::host::systemd::{DROP_IN, systemctl};
use crate::host::{Host, Service, manifest, programs};
use crate::rules::{Record, Route, Server};

/// Makes etcd's unit or static Pod run metastore. With its own units, metastore needs no switch.
pub(super) fn to_metastore(host: &Host, record: &Record) -> Result<()> {
    if host.route == Route::OwnUnits {
        return Ok(());
    }
    let etcd = host.service(Server::Etcd)?;
    rename_member(etcd)?;
    let Some(unit) = &etcd.unit else {
        // Without a unit, etcd runs in kubeadm's static Pod.
        let changed = kubeadm::core_manifest(record)?;
        return files::write(&changed.path, &changed.text, 0o600);
    };
    write_drop_in(&unit.drop_in(&programs::find("metastore-core")?))
}

/// Installs the data that was restored for etcd, and takes metastore's store or drop-in out of use.
pub(super) fn to_etcd(host: &Host) -> Result<()> {
    etcd_data::install(host.service(Server::Etcd)?)?;
    match host.route {
        Route::OwnUnits => set_own_store_aside(host.service(Server::Metastore)?),
        Route::EtcdUnit => remove_drop_in(),
        Route::Kubeadm => Ok(()),
    }
}

/// Returns the inode of the store's file `IDENTITY`. It identifies the store even after the store
/// was moved within its volume.
pub(super) fn identity_inode(directory: &Path) -> Option<u64> {
    directory.join(Name::Identity).metadata().ok().map(|file| file.ino())
}

/// Reverts [`to_etcd`]: sets etcd's data aside, and puts metastore's store and configuration back.
///
/// `member.old` is not brought back. If etcd has a separate `--wal-dir`, [`to_etcd`] may have
/// replaced the log that belongs to it.
pub(super) fn back_to_metastore(host: &Host, record: &Record) -> Result<()> {
    let details = &record.details;
    let etcd = host.service(Server::Etcd)?;
    let metastore = host.service(Server::Metastore)?;
    files::remove_scratch(&etcd.data)?;
    set_etcd_data_aside(etcd)?;
    if !has_store(&metastore.data) {
        bring_own_store_back(metastore, details.identity_inode)?;
    }
    let drop_in_or_manifest = details.metastore_configuration.as_deref().unwrap_or_default();
    match host.route {
        Route::OwnUnits => Ok(()),
        Route::EtcdUnit => write_drop_in(drop_in_or_manifest),
        Route::Kubeadm => {
            files::write(&manifest::stopped_path(manifest::ETCD), drop_in_or_manifest, 0o600)
        }
    }
}

/// Sets aside `member.old`, and the directory `member` that was restored for etcd. If [`to_etcd`]
/// was interrupted while it set metastore's store aside, the rest of that store is moved too.
fn set_etcd_data_aside(etcd: &Service) -> Result<()> {
    let has_restored_member = etcd.member_directory().is_dir();
    let is_store_half_moved = !has_store(&etcd.data) && files::is_setting_aside(&etcd.data);
    files::set_aside(&etcd.data, |name| {
        let is_restored_member = has_restored_member && name == Name::EtcdMember.as_str();
        let is_rest_of_store = is_store_half_moved && is_data(name);
        name == OLD_MEMBER || is_restored_member || is_rest_of_store
    })?;
    Ok(())
}

/// Finds the store whose [`identity_inode`] is `inode` among the `left.*` directories, and moves it
/// back. If setting it aside was interrupted, that is completed first.
fn bring_own_store_back(metastore: &Service, inode: Option<u64>) -> Result<()> {
    if files::is_setting_aside(&metastore.data) {
        set_own_store_aside(metastore)?;
    }
    let mut candidates = files::entries(&metastore.data)?.into_iter().map(|left| left.join("old"));
    let is_ours = |old: &PathBuf| has_store(old) && identity_inode(old) == inode;
    let Some(store) = candidates.find(is_ours) else {
        fail!("metastore's data is no longer in {}/left.*", metastore.data.display());
    };
    files::move_store(&store, &metastore.data, |name| name != OLD_MEMBER)?;
    Ok(())
}

/// Undoes a migration to metastore: sets metastore's store aside, and puts etcd's earlier data and
/// configuration back.
pub(super) fn undo_move_in(host: &Host) -> Result<()> {
    if host.route == Route::OwnUnits {
        return set_own_store_aside(host.service(Server::Metastore)?);
    }
    let etcd = host.service(Server::Etcd)?;
    let old = etcd.data.join(OLD_MEMBER);
    if host.route == Route::Kubeadm {
        let has_old_member = old.exists();
        kubeadm::restore_etcd_manifest(host, has_old_member)?;
    }
    if has_database(&old) {
        files::set_aside(&etcd.data, is_data)?;
        files::rename(&old, &etcd.member_directory())?;
    }
    remove_drop_in()
}

/// Renames etcd's directory `member` to `member.old`. metastore refuses a data directory that
/// contains `member`. If it finds `member.old`, it never starts with an empty store.
pub(super) fn rename_member(etcd: &Service) -> Result<()> {
    files::remove_scratch(&etcd.data)?;
    let member = etcd.member_directory();
    if member.is_dir() {
        files::require_unused(std::slice::from_ref(&member))?;
        files::rename(&member, &etcd.data.join(OLD_MEMBER))?;
    }
    Ok(())
}

/// Sets aside the store in metastore's data directory. etcd's directory `member` stays in place.
pub(super) fn set_own_store_aside(metastore: &Service) -> Result<()> {
    if !metastore.data.exists() {
        return Ok(());
    }
    let has_etcd_member = metastore.member_directory().is_dir();
    let is_own =
        |name: &_| is_data(name) && !(has_etcd_member && name == Name::EtcdMember.as_str());
    files::set_aside(&metastore.data, is_own).map(drop)
}

fn write_drop_in(text: &str) -> Result<()> {
    files::write(Path::new(DROP_IN), text, 0o644)?;
    systemctl(&["daemon-reload"])
}

pub(super) fn remove_drop_in() -> Result<()> {
    if files::remove(Path::new(DROP_IN))? {
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}
