//! Switches a host between etcd and metastore while both are stopped, by putting one server's data
//! and configuration in place of the other's.
//!
//! On [`Route::OwnUnits`], each server has its own units and data directory. On the other two
//! routes, both servers use the same data directory, and a drop-in for `etcd.service` or kubeadm's
//! manifest decides which of them runs. No data is deleted: it is *set aside*, which means moved
//! into a subdirectory `left.*/old`.
//!
//! There is a switch for each direction, and each can be undone. In a shared data directory, etcd's
//! data from before the migration is kept as `member.old` ([`OLD_MEMBER`]):
//!
//! | Function | Runs next | metastore's store | `member.old` |
//! |---|---|---|---|
//! | [`switch_in`] | metastore | stays, if there is one | is created by renaming `member` |
//! | [`undo_switch_in`] | etcd | is set aside | is renamed back to `member` |
//! | [`switch_out`] | etcd | is set aside | is set aside; a restored `member` replaces it |
//! | [`undo_switch_out`] | metastore | is brought back | is set aside, or stays aside |
//!
//! The last of them does not bring `member.old` back: if etcd has a separate `--wal-dir`,
//! [`switch_out`] may have replaced the log that belongs to it.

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
pub(super) fn switch_in(host: &Host, record: &Record) -> Result<()> {
    match host.route {
        Route::OwnUnits => Ok(()),
        Route::EtcdUnit => {
            let etcd = host.service(Server::Etcd)?;
            rename_member(etcd)?;
            // On this route, the settings are always read from a unit.
            let Some(unit) = &etcd.unit else { fail!("{} is not a systemd unit", etcd.label) };
            write_drop_in(&unit.drop_in(&programs::find("metastore-core")?))
        }
        Route::Kubeadm => {
            rename_member(host.service(Server::Etcd)?)?;
            let changed = kubeadm::core_manifest(record)?;
            files::write(&changed.path, &changed.text, 0o600)
        }
    }
}

/// Sets metastore's store aside, and puts etcd's earlier data and configuration back.
pub(super) fn undo_switch_in(host: &Host) -> Result<()> {
    match host.route {
        Route::OwnUnits => set_metastore_store_aside(host.service(Server::Metastore)?),
        Route::EtcdUnit => {
            bring_old_member_back(host.service(Server::Etcd)?)?;
            remove_drop_in()
        }
        Route::Kubeadm => {
            let etcd = host.service(Server::Etcd)?;
            let has_old_member = etcd.data.join(OLD_MEMBER).exists();
            kubeadm::restore_etcd_manifest(host, has_old_member)?;
            bring_old_member_back(etcd)?;
            // This route writes no drop-in, so there is normally none to remove.
            remove_drop_in()
        }
    }
}

/// Installs the data that was restored for etcd, and takes metastore's store or drop-in out of use.
pub(super) fn switch_out(host: &Host) -> Result<()> {
    etcd_data::install(host.service(Server::Etcd)?)?;
    match host.route {
        Route::OwnUnits => set_metastore_store_aside(host.service(Server::Metastore)?),
        Route::EtcdUnit => remove_drop_in(),
        // `kubeadm::regenerate_etcd_manifest` replaces the manifest when etcd is started.
        Route::Kubeadm => Ok(()),
    }
}

/// Sets etcd's data aside, and puts metastore's store and configuration back.
pub(super) fn undo_switch_out(host: &Host, record: &Record) -> Result<()> {
    let details = &record.details;
    let etcd = host.service(Server::Etcd)?;
    let metastore = host.service(Server::Metastore)?;
    files::remove_scratch(&etcd.data)?;
    set_etcd_data_aside(etcd)?;
    if !has_store(&metastore.data) {
        bring_metastore_store_back(metastore, details.identity_inode)?;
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

/// Sets etcd's data aside, wherever [`switch_out`] has stopped. That function moves metastore's
/// store, `IDENTITY` first, and `member.old` into `left.part/old`. It then gives `left.part` its
/// final name, and installs the restored directory `member`. So a shared data directory is in one
/// of these states:
///
/// | [`switch_out`] has moved | The directory contains | This function sets aside |
/// |---|---|---|
/// | nothing | the whole store, `member.old` | `member.old` |
/// | a part | `left.part`, what remains of the store and `member.old` | all that remains |
/// | the old data | `left.*` | nothing |
/// | everything | `left.*`, the restored directory `member` | `member` |
fn set_etcd_data_aside(etcd: &Service) -> Result<()> {
    // metastore's store includes a plain file named `member`, so only a directory is etcd's.
    let has_restored_member = etcd.member_directory().is_dir();
    let is_store_half_moved = !has_store(&etcd.data) && files::is_setting_aside(&etcd.data);
    files::set_aside(&etcd.data, |name| {
        let is_restored_member = has_restored_member && name == Name::EtcdMember.as_str();
        let is_rest_of_store = is_store_half_moved && is_data(name);
        name == OLD_MEMBER || is_restored_member || is_rest_of_store
    })?;
    Ok(())
}

/// Returns the inode of the store's file `IDENTITY`. It identifies the store even after the store
/// was moved within its volume.
pub(super) fn identity_inode(directory: &Path) -> Option<u64> {
    directory.join(Name::Identity).metadata().ok().map(|file| file.ino())
}

/// Finds the store whose [`identity_inode`] is `inode` among the `left.*` directories, and moves it
/// back. If setting it aside was interrupted, that is completed first.
fn bring_metastore_store_back(metastore: &Service, inode: Option<u64>) -> Result<()> {
    if files::is_setting_aside(&metastore.data) {
        set_metastore_store_aside(metastore)?;
    }
    let mut candidates = files::entries(&metastore.data)?.into_iter().map(|left| left.join("old"));
    let is_recorded_store = |old: &PathBuf| has_store(old) && identity_inode(old) == inode;
    let Some(store) = candidates.find(is_recorded_store) else {
        fail!("metastore's data is no longer in {}/left.*", metastore.data.display());
    };
    files::move_store(&store, &metastore.data, |name| name != OLD_MEMBER)?;
    Ok(())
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

/// Reverts [`rename_member`], after it has set aside the store that took the place of `member`. It
/// does nothing unless `member.old` contains a database.
fn bring_old_member_back(etcd: &Service) -> Result<()> {
    let old_member = etcd.data.join(OLD_MEMBER);
    if has_database(&old_member) {
        files::set_aside(&etcd.data, is_data)?;
        files::rename(&old_member, &etcd.member_directory())?;
    }
    Ok(())
}

/// Sets aside the store in metastore's data directory. An entry `member` stays in place if it is
/// etcd's directory, and is moved if it is metastore's file.
pub(super) fn set_metastore_store_aside(metastore: &Service) -> Result<()> {
    if !metastore.data.exists() {
        return Ok(());
    }
    let has_etcd_member = metastore.member_directory().is_dir();
    let is_part_of_store =
        |name: &_| is_data(name) && !(has_etcd_member && name == Name::EtcdMember.as_str());
    files::set_aside(&metastore.data, is_part_of_store).map(drop)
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
