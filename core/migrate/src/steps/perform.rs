//! Performs the actions that `crate::rules` has chosen for a migration step.
//!
//! `Direction::In` moves from etcd to metastore, and `Direction::Out` moves back. The *converter*
//! is the one member whose data is converted or exported.
//!
//! The *record* is this host's file with the progress of the migration. An action that only adds
//! details to it does so in memory, and the `Action::Record` that follows saves them.

use std::path::Path;

use metastore_core::store::directory;

use super::gather::has_etcd_served;
use super::request::Request;
use super::{
    checks, control_plane, etcd_data, evidence, health, kubeadm, members, rehearsal, switch, verify,
};
use crate::cluster::{Client, etcd_cluster_ids};
use crate::failure::{OnPath, Result, fail};
use crate::host::files::{self, OLD_MEMBER, has_store};
use crate::host::programs::{self, Progress, wait_until};
use crate::host::{Host, manifest, pods, records};
use crate::output::say;
use crate::rules::{
    Action, Direction, EXPORT_FILE, Hosts, Order, Record, Refusal, Route, Server, Stage, Step,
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
            Action::Record(stage) => self.save_stage(stage),
            Action::RecordHalt => {
                self.save_halt();
                Ok(())
            }
            Action::Rehearse(direction) => self.rehearse(direction),
            Action::CheckDirectory(server) => checks::require_data_in_use(self.host, server),
            Action::NoteContents => self.note_contents(),
            Action::NoteLocalContents => {
                self.note_local_contents();
                Ok(())
            }
            Action::Stop(server) => self.stop(server),
            Action::NoteStoppedData => {
                self.note_stopped_data();
                Ok(())
            }
            Action::CheckMovedData => {
                verify::check_stored_data(self.host, self.required_record()?).map(drop)
            }
            Action::Start(server) => self.start(server),
            Action::Convert(Direction::In) => self.convert(),
            Action::Convert(Direction::Out) => self.export(),
            Action::RestoreExport => self.restore_export(),
            Action::SetExportAside => set_export_aside(),
            Action::Switch(Direction::In) => switch::switch_in(self.host, self.required_record()?),
            Action::Switch(Direction::Out) => switch::switch_out(self.host),
            Action::RequireUnusedEtcd => self.require_unused_etcd(),
            Action::UndoSwitchOut => switch::undo_switch_out(self.host, self.required_record()?),
            Action::UndoSwitchIn => switch::undo_switch_in(self.host),
            Action::Verify => verify::wait(),
            Action::StopApiServer => pods::stop(manifest::API_SERVER),
            Action::StartApiServer => control_plane::start_api_server(self.host),
        }
    }

    /// Saves `stage` in the record, if this host has one.
    fn save_stage(&mut self, stage: Stage) -> Result<()> {
        let Some(record) = &mut self.record else { return Ok(()) };
        record.set_stage(stage);
        records::save(record)
    }

    /// Saves in the record, if this host has one, that `undo stop` has run. That command must
    /// succeed even on a full disk, so a failure is only reported.
    fn save_halt(&mut self) {
        let Some(record) = &mut self.record else { return };
        record.is_halted = true;
        if let Err(failure) = records::save(record) {
            say(&format!("metastore is stopped, but: {}", failure.reason));
        }
    }

    /// Checks that the later steps can succeed, and saves a new record with the details of the old
    /// one. This is the last action of its step, so the new record is not kept in memory.
    fn rehearse(&mut self, direction: Direction) -> Result<()> {
        let details = self.record.take().map(|record| record.details).unwrap_or_default();
        let prepared = rehearsal::rehearse(self.host, direction, self.request, details)?;
        records::save(&prepared)
    }

    fn required_record(&self) -> Result<&Record> {
        self.record.as_ref().ok_or_else(|| Refusal::new("this host is not prepared"))
    }

    fn note_contents(&mut self) -> Result<()> {
        let Some(record) = &mut self.record else { return Ok(()) };
        let client = Client::connect(self.host.service(record.direction.source())?)?;
        evidence::note_contents(&client, &mut record.evidence)?;
        // The hash takes time, and the stop must closely follow a linearizable read.
        client.revision().map(drop)
    }

    fn note_local_contents(&mut self) {
        let Some(record) = self.record.as_mut().filter(|_record| !Client::logs_in()) else {
            return;
        };
        let connected = self.host.service(record.direction.source()).and_then(Client::connect);
        // After a failure, the values of the rehearsal remain.
        if let Ok(client) = connected {
            drop(evidence::note_contents(&client.without_quorum(), &mut record.evidence));
        }
    }

    fn note_stopped_data(&mut self) {
        if let Some(record) = &mut self.record {
            record.evidence.source_stamp = evidence::stamp(self.host, record.direction.source());
        }
    }

    /// Fails if etcd may have accepted writes since its data was restored, because a return to
    /// metastore would lose them. The refusal advises starting etcd again.
    fn require_unused_etcd(&self) -> Result<()> {
        if has_etcd_served(self.host, self.required_record()?) {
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
            if self.request.step == Step::UndoStop {
                return self.stop_until_next_boot(failure);
            }
            return Err(failure);
        }
        if was_running {
            say(&format!("Stopped {server}."));
        }
        Ok(())
    }

    /// Tries a stop that writes nothing, after a permanent stop has ended with `failure`. A
    /// permanent stop writes files, which fails on a full or read-only disk, but an undo must stop
    /// metastore anyway. The result is always an error, so that the operator repeats the command.
    fn stop_until_next_boot(&self, failure: Refusal) -> Result<()> {
        let is_stopped = self.host.stop_metastore_until_next_boot()?;
        if is_stopped {
            fail!(
                "metastore is stopped, but may start again: {}. Correct that, and \
                 repeat the command",
                failure.reason
            );
        }
        Err(failure)
    }

    fn start(&self, server: Server) -> Result<()> {
        let record = self.required_record()?;
        if self.host.route == Route::Kubeadm && server == Server::Etcd {
            kubeadm::regenerate_etcd_manifest(self.host, record)?;
        }
        self.host.start(server)?;
        say(&format!("Started {server}."));
        // The record lists the members of the new cluster (`targets`) and of the old one
        // (`sources`), each with the name that this host has there.
        if server == record.direction.target() {
            health::wait_for_start(self.host, server, &record.targets, &record.target_name)
        } else {
            health::wait_for_start(self.host, server, &record.sources, &record.name)
        }
    }

    /// Converts etcd's data into a store for metastore, unless an earlier attempt has created the
    /// store, and notes in the record how to recognize it.
    fn convert(&mut self) -> Result<()> {
        let etcd = self.host.service(Server::Etcd)?;
        let metastore = self.host.service(Server::Metastore)?;
        let mut member = etcd.member_directory();
        if self.host.route != Route::OwnUnits {
            // metastore replaces etcd here, and refuses a data directory that contains `member`.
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
        if let Some(record) = &mut self.record {
            record.evidence.cluster_id = directory::cluster_id(&metastore.data);
            record.evidence.converted_stamp = evidence::stamp(self.host, Server::Metastore);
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
        let record = self.required_record()?;
        let etcd = self.host.service(Server::Etcd)?;
        let converter = Order::of(&record.sources).converter;
        let file = Path::new(EXPORT_FILE);
        if converter == record.name && record.evidence.source_stamp.is_none() {
            // Without a stamp, only the time of the export shows whether metastore has run since.
            checks::require_newer_than_log(file, self.host.service(Server::Metastore)?)
                .map_err(|refusal| refusal.then(Step::Cancel, Hosts::All))?;
        }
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
        // By this inode, `move-out cancel` later recognizes the store that is set aside.
        let inode = switch::identity_inode(&self.host.service(Server::Metastore)?.data);
        if let Some(record) = &mut self.record {
            record.evidence.cluster_id = Some(restored.cluster_id);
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
        let directory = "/var/lib";
        // An empty file claims a unique name, and the rename replaces that file.
        let placeholder =
            tempfile::Builder::new().prefix("metastore.db.cancelled.").tempfile_in(directory);
        let placeholder = placeholder.on("write to", directory)?;
        let (_file, path) = placeholder.keep().on("write to", directory)?;
        files::rename(file, &path)?;
        say(&format!("The exported snapshot is now {}.", path.display()));
    }
    Ok(())
}
