//! Performs the actions that `crate::rules` has chosen for a migration step.
//!
//! `Direction::In` moves from etcd to metastore, and `Direction::Out` moves back. The *converter*
//! is the one member whose data is converted or exported.

use std::path::Path;

use super::gather::has_etcd_served;
use super::request::Request;
use super::{checks, etcd_data, health, kubeadm, members, rehearsal, switch};
use crate::cluster::etcd_cluster_ids;
use crate::failure::{OnPath, Result, fail};
use crate::host::files::{self, OLD_MEMBER, has_store};
use crate::host::programs::{self, Progress, wait_until};
use crate::host::{Host, manifest, pods, records};
use crate::output::say;
use crate::rules::{
    Action, Direction, EXPORT_FILE, Hosts, Order, Record, Refusal, Route, Server, Step,
};

pub(super) struct Performer<'p> {
    pub host: &'p Host,
    pub request: &'p Request,
    /// The progress of this host's migration, or `None` if no migration has been prepared.
    pub record: Option<Record>,
}

impl Performer<'_> {
    pub(super) fn perform(&mut self, action: Action) -> Result<()> {
        match action {
            Action::Record(stage) => {
                let Some(record) = &mut self.record else { return Ok(()) };
                record.set_stage(stage);
                records::save(record)
            }
            Action::RecordHalt => {
                let Some(record) = &mut self.record else { return Ok(()) };
                record.is_halted = true;
                // `undo stop` must succeed even on a full disk, so a failure is only reported.
                if let Err(failure) = records::save(record) {
                    say(&format!("metastore is stopped, but: {}", failure.reason));
                }
                Ok(())
            }
            Action::Rehearse(direction) => {
                let details = self.record.take().map(|record| record.details).unwrap_or_default();
                let prepared = rehearsal::rehearse(self.host, direction, self.request, details)?;
                records::save(&prepared)
            }
            Action::CheckDirectory(server) => checks::require_data_in_use(self.host, server),
            Action::Stop(server) => self.stop(server),
            Action::Start(server) => self.start(server),
            Action::Convert(Direction::In) => self.convert(),
            Action::Convert(Direction::Out) => self.export(),
            Action::RestoreExport => self.restore_export(),
            Action::SetExportAside => set_export_aside(),
            Action::Switch(Direction::In) => switch::to_metastore(self.host, self.record()?),
            Action::Switch(Direction::Out) => switch::to_etcd(self.host),
            Action::RequireUnusedEtcd => self.require_unused_etcd(),
            Action::SwitchBack => switch::back_to_metastore(self.host, self.record()?),
            Action::Revert => switch::undo_move_in(self.host),
            Action::StopApiServer => pods::stop(manifest::API_SERVER),
            Action::StartApiServer => kubeadm::start_api_server(self.host),
        }
    }

    fn record(&self) -> Result<&Record> {
        self.record.as_ref().ok_or_else(|| Refusal::new("this host is not prepared"))
    }

    fn require_unused_etcd(&self) -> Result<()> {
        if has_etcd_served(self.host, self.record()?) {
            let refusal = Refusal::new("etcd has had a quorum meanwhile, and may have new writes");
            return Err(refusal.then(Step::Start(Direction::Out), Hosts::This));
        }
        Ok(())
    }

    fn stop(&self, server: Server) -> Result<()> {
        if self.host.route == Route::Kubeadm && server == Server::Etcd {
            kubeadm::save_etcd_manifest(self.host)?;
        }
        let was_running = self.host.state_of(server)?.runs;
        if let Err(failure) = self.host.stop(server) {
            // A permanent stop writes files, which fails on a full or read-only disk. An undo must
            // stop metastore anyway, so it tries a stop that writes nothing.
            if self.request.step != Step::UndoStop {
                return Err(failure);
            }
            let is_stopped = self.host.stop_metastore_until_next_boot()?;
            if is_stopped {
                fail!(
                    "metastore is stopped, but may start at the next boot: {}. Correct that, and \
                     repeat the command",
                    failure.reason
                );
            }
            return Err(failure);
        }
        if was_running {
            say(&format!("Stopped {server}."));
        }
        Ok(())
    }

    fn start(&self, server: Server) -> Result<()> {
        let record = self.record()?;
        if self.host.route == Route::Kubeadm && server == Server::Etcd {
            kubeadm::regenerate_etcd_manifest(self.host, record)?;
        }
        self.host.start(server)?;
        say(&format!("Started {server}."));
        if server == record.direction.target() {
            health::wait_for_start(self.host, server, &record.targets, &record.target_name)
        } else {
            health::wait_for_start(self.host, server, &record.sources, &record.name)
        }
    }

    /// Converts etcd's data into a store for metastore, unless an earlier attempt has created the
    /// store.
    fn convert(&self) -> Result<()> {
        let etcd = self.host.service(Server::Etcd)?;
        let metastore = self.host.service(Server::Metastore)?;
        let mut member = etcd.member_directory();
        if self.host.route != Route::OwnUnits {
            switch::rename_member(etcd)?;
            member = etcd.data.join(OLD_MEMBER);
        }
        if !has_store(&metastore.data) {
            say(&format!("Converting {}.", member.display()));
            let mut restore =
                programs::command("metastore-core", &["restore", "--bump-revision=0"])?;
            restore.arg(member).arg("--data-dir").arg(&metastore.data);
            if let Some(log) = etcd.wal_dir() {
                restore.arg("--wal-dir").arg(log);
            }
            let summary = programs::output(&mut restore).map_err(|failure| {
                let remedy = "Correct the cause, and repeat the command. If that is not possible, \
                    start etcd on every host, stop the clients that write, and begin again";
                Refusal::new(format!("{}\n{remedy}", failure.reason))
                    .then(Step::UndoStart, Hosts::All)
            })?;
            say(summary.lines().next().unwrap_or_default());
        }
        metastore.take_ownership(&metastore.data)
    }

    /// Writes metastore's data to an etcd snapshot file, and notes the file's checksum in the
    /// record.
    fn export(&mut self) -> Result<()> {
        let data = &self.host.service(Server::Metastore)?.data;
        say(&format!("Exporting {}.", data.display()));
        let mut export = programs::command("metastore-core", &["export"])?;
        let summary = programs::output(export.arg(data).arg(EXPORT_FILE))?;
        say(summary.trim_end());
        if let Some(record) = &mut self.record {
            record.details.export_checksum = Some(files::checksum(Path::new(EXPORT_FILE))?);
            if record.sources.len() > 1 {
                say(&format!("Copy {EXPORT_FILE} to the same path on the other hosts."));
            }
        }
        Ok(())
    }

    /// Restores the exported snapshot for etcd, and verifies that it is the converter's file.
    ///
    /// The converter compares the file with the checksum that it has recorded. Every other host
    /// compares the restored cluster id with the ids of the etcd members that already run. That id
    /// is derived from the checksum, so equal ids prove that the files are equal.
    fn restore_export(&mut self) -> Result<()> {
        let record = self.record()?;
        let etcd = self.host.service(Server::Etcd)?;
        let converter = Order::of(&record.sources).converter;
        let file = Path::new(EXPORT_FILE);
        let tool = etcd_data::choose_tool(self.host, &record.details)?;
        let restored = etcd_data::restore(tool, file, etcd, &record.targets)?;
        let is_converters_file = if converter == record.name {
            record.details.export_checksum.as_ref() == Some(&restored.checksum)
        } else {
            self.wait_for_cluster_ids(record)?.contains(&restored.cluster_id)
        };
        if !is_converters_file {
            files::remove_scratch(&etcd.data)?;
            fail!(
                "{EXPORT_FILE} is not the file that {converter} has exported, or the hosts were \
                 prepared with different members; move the file away, and repeat the command"
            );
        }
        let inode = switch::identity_inode(&self.host.service(Server::Metastore)?.data);
        if let Some(record) = &mut self.record {
            record.details.restored_index = Some(restored.last_index);
            // An interrupted attempt may have set the store aside. Its inode is then kept.
            record.details.identity_inode = inode.or(record.details.identity_inode);
        }
        Ok(())
    }

    /// Waits until etcd responds on at least one other member, and returns the cluster ids of those
    /// that respond. They may be briefly unreachable, because systemd restarts an etcd that waits
    /// for a quorum.
    fn wait_for_cluster_ids(&self, record: &Record) -> Result<Vec<u64>> {
        let others = members::without(&record.targets, &record.target_name);
        let mut ids = Vec::new();
        wait_until(|| {
            ids = etcd_cluster_ids(&others, &self.host.services());
            if ids.is_empty() {
                return Ok(Progress::Waiting("etcd responds on no other member".to_owned()));
            }
            Ok(Progress::Done)
        })?;
        Ok(ids)
    }
}

/// Renames the exported snapshot so that it cannot be restored by mistake: it will lack the writes
/// that metastore accepts from now on.
fn set_export_aside() -> Result<()> {
    let file = Path::new(EXPORT_FILE);
    if file.exists() {
        let unique =
            tempfile::Builder::new().prefix("metastore.db.cancelled.").tempfile_in("/var/lib");
        let (_file, path) = unique.on("write to", "/var/lib")?.keep().on("write to", "/var/lib")?;
        files::rename(file, &path)?;
        say(&format!("The exported snapshot is now {}.", path.display()));
    }
    Ok(())
}
