//! Makes one backup: for the schedule, or for the command `backup`.

use std::fs::File;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use metastore_proto::admin::LogEntry;
use metastore_proto::backup::{
    Archive, BackupName, Damage, Error, ErrorKind, Id, Manifest, Result, Upload, hex, next_timeline,
};
use metastore_proto::config::BackupSettings;

use super::head::{Head, Relation, entry, read_after};
use super::member::{Checkpoint, Log, Member};
use super::policy::Own;

/// A follower applies what the uploader has stored within this time, unless it lags.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);
const CATCH_UP_ATTEMPTS: usize = 40;

pub struct Job<'a> {
    pub member: &'a Member,
    pub member_name: &'a str,
    pub archive: &'a Archive,
    pub settings: &'a BackupSettings,
    /// The member's id; 0 for the command, which must not make its member the uploader.
    pub author: Id,
    /// Names the lock. It differs between processes, also on copies of one volume.
    pub holder: Id,
    /// What the caller knows of the object store.
    pub head: Head,
    /// Whether a stored log that is ahead of the member is of another history. Otherwise the member
    /// lags, and its backup would hide newer data.
    pub is_rewound: &'a dyn Fn(u64) -> bool,
    /// Uploads the pieces that the object store has, too.
    pub is_full: bool,
}

impl Job<'_> {
    /// Also returns the uploaded bytes, which a failed backup has too.
    pub fn run(self) -> (Result<Manifest>, u64) {
        // This comes first, so an object store that is down costs core no checkpoint.
        match Upload::begin(self.archive, &self.settings.recipients, self.holder) {
            Ok(mut upload) => (self.upload(&mut upload), upload.uploaded_bytes()),
            Err(error) => (Err(error), 0),
        }
    }

    fn upload(&self, upload: &mut Upload) -> Result<Manifest> {
        // Backups go on if the record cannot be read.
        let damage = self.archive.damage().unwrap_or_default().filter(|it| !it.has_full_backup);
        if self.is_full || damage.is_some() {
            upload.reuse_nothing();
        }
        let checkpoint = self.member.checkpoint(|| upload.renew())?;
        let head = Head::read(self.archive, &self.head)?;
        let (newest, timeline) = (head.backups.last().map(|it| it.timeline), self.timeline(&head)?);
        let manifest = self.describe(&checkpoint, timeline)?;
        for file in &checkpoint.held.files {
            let end_hash = hex(&file.end_hash);
            if !upload.reuse(&file.name, file.bytes, &end_hash) {
                let path = Path::new(&checkpoint.held.directory).join(&file.name);
                let opened = File::open(&path).map_err(|it| Error::local("read", &path, &it));
                checkpoint.check()?;
                upload.add(&file.name, file.bytes, &end_hash, &mut opened?)?;
            }
        }
        checkpoint.check()?;
        drop(checkpoint);
        upload.flush()?;
        // The other timeline may have later writes, which this one would hide.
        if Some(timeline) != newest
            && self.archive.backups()?.last().map(|it| it.timeline) != newest
        {
            return Err(unavailable("another backup was stored meanwhile: try again"));
        }
        let manifest = upload.finish(manifest)?;
        if let Some(damage) = damage {
            self.archive.put_damage(&Damage { has_full_backup: true, ..damage })?;
        }
        Ok(manifest)
    }

    /// The manifest without its files.
    fn describe(&self, Checkpoint { held, .. }: &Checkpoint, timeline: Id) -> Result<Manifest> {
        if held.cluster_id != self.archive.cluster_id() {
            return Err(unavailable("core has restarted as a member of another cluster"));
        }
        let last = self.applied_entry(held.applied_index)?;
        Ok(Manifest {
            name: BackupName {
                timeline,
                index: held.applied_index,
                unix_ms: held.unix_ms.max(0),
                revision: held.revision,
                member: self.author,
                ..BackupName::default()
            },
            term: held.applied_term,
            checksum: last.map(|it| entry(it).position().checksum).unwrap_or_default(),
            compacted_revision: held.compacted_revision,
            hash_kv: held.hash_kv,
            auth_changes: held.auth_changes,
            auth_checksum: held.auth_checksum,
            keys: held.keys,
            storage_format: held.storage_format,
            member_name: self.member_name.to_owned(),
            version: held.version.clone(),
            ..Manifest::default()
        })
    }

    /// `None` if the log does not have it any more. The store has an entry a moment before core
    /// counts it as applied.
    fn applied_entry(&self, index: u64) -> Result<Option<LogEntry>> {
        for _ in 0..CATCH_UP_ATTEMPTS {
            let read = self.member.read_log(index)?;
            if read.applied_index >= index {
                return Ok(read.entries.into_iter().next());
            }
            sleep(CATCH_UP_PAUSE);
        }
        Err(unavailable("core has not applied the newest entry of its checkpoint: try again"))
    }

    /// The newest timeline if the member's log continues it, and otherwise a new one.
    fn timeline(&self, head: &Head) -> Result<Id> {
        let Some(tip) = head.tip.filter(|_| self.settings.stores_log()) else {
            return self.new_timeline(head);
        };
        for _ in 0..CATCH_UP_ATTEMPTS {
            match read_after(self.member, tip.position, tip.term)?.relation {
                Relation::Continues => return Ok(tip.timeline),
                Relation::Gone | Relation::Differs => return self.new_timeline(head),
                Relation::Behind => sleep(CATCH_UP_PAUSE),
            }
        }
        if (self.is_rewound)(tip.position.index) {
            return self.new_timeline(head);
        }
        Err(unavailable("this member lags behind the stored log: back up another one"))
    }

    /// A restore takes the newest timeline, so only a member with the cluster's data may start one.
    fn new_timeline(&self, head: &Head) -> Result<Id> {
        let newest = head.backups.last().map(|it| it.timeline);
        if newest.is_some() && !Own::of(&self.member.observe()?).is_some_and(|own| own.is_current) {
            return Err(unavailable(
                "this member has no leader or lags, so its backup could hide newer ones: back up \
                another member, or set another METASTORE_BACKUP_URL",
            ));
        }
        Ok(next_timeline(newest, rand::random()))
    }
}

fn unavailable(message: &str) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}
