//! Makes one backup: for the schedule, or for the command `backup`.

use std::time::Duration;

use metastore_backups::{
    Archive, BackupName, Damage, Entry, Error, ErrorKind, Id, Manifest, Reading, Result, Upload,
    hex, next_timeline,
};
use metastore_messages::admin::HeldCheckpoint;
use metastore_settings::BackupSettings;

use super::head::Head;
use super::member::{Consistency, Member};
use super::relation::{Relation, entry, relation};
use super::state::LACKS_RECIPIENTS;

/// A follower applies what the uploader has stored within this time, unless it lags.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);
/// Each election adds an empty entry. This many are searched for the last one with data.
const EMPTY_ENTRIES_MAX: u64 = 64;

pub struct Job<'a> {
    pub member: &'a dyn Member,
    pub member_name: &'a str,
    pub archive: &'a Archive,
    pub settings: &'a BackupSettings,
    /// The member's id; 0 for the command, which must not make its member the uploader.
    pub author: Id,
    /// Names the lock. It differs between processes, also on copies of one volume.
    pub holder: Id,
    /// The lower half of the id of a new timeline. It is random for each process.
    pub tag: u32,
    /// What the caller knows of the object store.
    pub head: Head,
    /// The timeline to continue, if that is not the newest one.
    pub timeline: Option<Id>,
    /// Uploads the pieces that the object store has, too.
    pub is_full: bool,
}

/// How a [`Job`] has ended.
pub struct Outcome {
    pub manifest: Result<Manifest>,
    /// A failed backup may have uploaded some, too.
    pub uploaded_bytes: u64,
}

/// The timeline in which a backup is stored.
struct Placement {
    timeline: Id,
    /// The object store has another history than the member.
    is_fork: bool,
}

impl Job<'_> {
    pub fn run(self) -> Outcome {
        let mut uploaded_bytes = 0;
        loop {
            let body_bytes_max = self.archive.body_bytes_max();
            // This comes first, so an object store that is down costs core no checkpoint.
            let upload = Upload::begin(self.archive, &self.settings.recipients, self.holder);
            let made = upload.and_then(|mut upload| {
                let made = self.upload(&mut upload);
                uploaded_bytes += upload.uploaded_bytes();
                made
            });
            // The limit shrinks when a proxy refuses a piece, and smaller ones may pass.
            let may_retry = made.is_err() && self.archive.body_bytes_max() != body_bytes_max;
            if !may_retry {
                return Outcome { manifest: made, uploaded_bytes };
            }
        }
    }

    fn upload(&self, upload: &mut Upload) -> Result<Manifest> {
        // Backups go on if the record cannot be read.
        let damage = self.archive.damage().unwrap_or_default().filter(|it| !it.has_full_backup);
        if self.is_full || damage.is_some() {
            upload.reuse_nothing();
        }

        self.archive.read_clock();
        let before = self.archive.clocks().now();
        let is_current = self.member.read_log(u64::MAX, Consistency::Linearizable)?.is_linearized();
        let checkpoint = self.member.checkpoint(&mut || upload.renew())?;
        let time = is_current.then(|| self.time_of(checkpoint.held(), before));

        let head = Head::read(self.archive, self.timeline, &self.head)?;
        if !head.accepts(&self.settings.recipients) {
            return Err(Error::new(ErrorKind::Usage, LACKS_RECIPIENTS));
        }
        let Placement { timeline, is_fork } = self.placement(&head, is_current)?;
        let manifest = self.describe(checkpoint.held(), timeline, time)?;

        for file in &checkpoint.held().files {
            let end_hash = hex(&file.end_hash);
            if !upload.reuse(&file.name, file.bytes, &end_hash) {
                upload.add(&file.name, file.bytes, &end_hash, &mut checkpoint.open(&file.name)?)?;
            }
        }
        upload.flush()?;

        self.check_unchanged(&head, timeline)?;
        checkpoint.check()?;
        drop(checkpoint);
        let manifest = upload.finish(Manifest { is_fork, ..manifest })?;
        if let Some(damage) = damage {
            self.archive.put_damage(&Damage { has_full_backup: true, ..damage })?;
        }
        Ok(manifest)
    }

    /// The time of the checkpoint, by core's clock and by that of the object store. `before` was
    /// read just before the checkpoint was made.
    fn time_of(&self, held: &HeldCheckpoint, before: Reading) -> Reading {
        let after = self.archive.clocks().now();
        let store_ms = held.unix_ms.saturating_add(after.skew_ms);
        Reading::of(held.unix_ms, Some(store_ms.max(before.other_ms()).min(after.other_ms())))
    }

    /// Fails if another history has taken the place of this backup during the upload.
    fn check_unchanged(&self, before: &Head, timeline: Id) -> Result<()> {
        let head = Head::read(self.archive, before.timeline(), before)?;
        let is_taken = if before.timeline() == Some(timeline) {
            relation(self.member, &head)? == Relation::Differs
        } else {
            // The other timeline may have later writes, which this one would hide.
            head.newest_timeline != before.newest_timeline
        };
        if is_taken {
            Err(unavailable("another backup was stored meanwhile: try again"))
        } else {
            Ok(())
        }
    }

    /// The manifest without its files. Without `time`, the cluster may have had later writes, and
    /// the backup gets the time of its last one.
    fn describe(
        &self,
        held: &HeldCheckpoint,
        timeline: Id,
        time: Option<Reading>,
    ) -> Result<Manifest> {
        if held.cluster_id != self.archive.cluster_id() {
            return Err(unavailable("core has restarted as a member of another cluster"));
        }
        let last = self.applied_entry(held.applied_index)?;
        let with_data = self.last_with_data(last.clone())?;
        let time = time.or_else(|| with_data.as_ref()?.time());
        let time = time.unwrap_or_else(|| self.archive.clocks().now());
        Ok(Manifest {
            name: BackupName {
                timeline,
                index: held.applied_index,
                unix_ms: time.other_ms().max(0),
                revision: held.revision,
                member: self.author,
                ..BackupName::default()
            },
            skew_ms: -time.skew_ms,
            log_interval_ms: i64::try_from(self.settings.log_interval.as_millis())
                .unwrap_or(i64::MAX),
            term: held.applied_term,
            checksum: last.map(|it| it.position().checksum).unwrap_or_default(),
            last_with_data: with_data
                .map(|it| it.position())
                .filter(|it| it.index < held.applied_index),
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

    /// The entry at `index`, or `None` if the log no longer has it. It waits, because the store has
    /// an entry a moment before core counts it as applied.
    fn applied_entry(&self, index: u64) -> Result<Option<Entry>> {
        let applied = self.wait_for(|| {
            let read = self.member.read_log(index, Consistency::Local)?;
            if read.applied_index < index {
                return Ok(None);
            }
            let found = read.entries.into_iter().next().map(entry);
            Ok(Some(found))
        })?;
        let behind = "core has not applied the newest entry of its checkpoint: try again";
        applied.ok_or_else(|| unavailable(behind))
    }

    fn last_with_data(&self, mut last: Option<Entry>) -> Result<Option<Entry>> {
        for _ in 0..EMPTY_ENTRIES_MAX {
            match &last {
                Some(empty) if empty.data.is_empty() => {
                    last = self.applied_entry(empty.index - 1)?;
                }
                _ => return Ok(last),
            }
        }
        Ok(None)
    }

    /// The timeline of `head` if the member's log continues it, and otherwise a new one.
    fn placement(&self, head: &Head, is_current: bool) -> Result<Placement> {
        let mut is_fork = false;
        if let Some(tip) = head.tip
            && self.settings.stores_log()
        {
            let caught_up = self.wait_for(|| match relation(self.member, head)? {
                Relation::Behind => Ok(None),
                known => Ok(Some(known)),
            })?;
            let lags = "this member lags behind the stored log: back up another one";
            match caught_up.ok_or_else(|| unavailable(lags))? {
                Relation::Continues => {
                    return Ok(Placement { timeline: tip.timeline, is_fork: false });
                }
                relation => is_fork = relation == Relation::Differs,
            }
        }
        // A restore takes the newest timeline, so only a member with the cluster's data starts one.
        if head.newest_timeline.is_some() && !is_current {
            return Err(unavailable(
                "this member has no leader or lags, so its backup could hide newer ones: back up \
                another member, or set another METASTORE_BACKUP_URL",
            ));
        }
        Ok(Placement { timeline: next_timeline(head.newest_timeline, self.tag), is_fork })
    }

    /// Repeats `attempt` until it returns `Some`, or [`CATCH_UP_WITHIN`] has passed.
    fn wait_for<T>(&self, attempt: impl Fn() -> Result<Option<T>>) -> Result<Option<T>> {
        let clocks = self.archive.clocks();
        let started = self.archive.clocks().monotonic();
        loop {
            match attempt()? {
                None if clocks.elapsed(started) < CATCH_UP_WITHIN => clocks.sleep(CATCH_UP_PAUSE),
                found => return Ok(found),
            }
        }
    }
}

fn unavailable(message: &str) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}
