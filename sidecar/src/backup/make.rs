//! Makes one backup, for the schedule or for the command `backup`.
//!
//! Core provides a RocksDB checkpoint. Its files are uploaded in pieces, and then a manifest that
//! lists them. The backup joins the stored timeline (a history without a gap) if the member's log
//! continues that timeline, and otherwise starts a new one.

use std::time::Duration;

use metastore_backups::{
    Archive, BackupName, Damage, Entry, Error, ErrorKind, Id, Manifest, Reading, Repository,
    Result, Upload, hex, next_timeline,
};
use metastore_messages::admin::{HeldCheckpoint, Provenance};
use metastore_settings::BackupSettings;

use super::head::Head;
use super::member::{Consistency, Member};
use super::relation::{Relation, entry, relation};
use super::state::LACKS_RECIPIENTS;

/// The pause between two checks of whether the member has applied an entry.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);
/// The backup fails if the member has not applied a required entry within this time.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);
/// The search for the last entry with data gives up after this many empty entries. Each election
/// adds one.
const EMPTY_ENTRIES_MAX: u64 = 64;
/// An index that no log reaches, for a read that needs no entries.
const BEYOND_THE_LOG: u64 = u64::MAX;

pub struct Job<'a> {
    pub member: &'a dyn Member,
    pub member_name: &'a str,
    pub archive: &'a Archive,
    pub settings: &'a BackupSettings,
    /// The member id that is recorded in the backup. That member makes the scheduled backups from
    /// then on. The command passes 0, which leaves them to the member that makes them now.
    pub author: Id,
    /// Names the upload's lock in the object store. It differs between processes, even if they run
    /// on copies of one volume.
    pub holder: Id,
    /// The lower half of the id of a new timeline. It is random for each process.
    pub tag: u32,
    /// What the caller knows of the object store.
    pub head: Head,
    /// The timeline to continue, if that is not the newest one.
    pub timeline: Option<Id>,
    /// Whether to upload even the pieces that the object store already contains.
    pub is_full: bool,
}

/// How a [`Job`] has ended.
pub struct Outcome {
    pub manifest: Result<Manifest>,
    /// The bytes that were uploaded, even if the backup then failed.
    pub uploaded_bytes: u64,
}

/// The timeline in which a backup is stored.
struct Placement {
    timeline: Id,
    /// Whether the timeline is new because the member's history differs from the stored one.
    is_fork: bool,
}

impl Job<'_> {
    pub fn run(self) -> Outcome {
        let mut uploaded_bytes = 0;
        if let Err(error) = self.refuse_accidental_plain_text() {
            return Outcome { manifest: Err(error), uploaded_bytes };
        }
        let mut needs_new_directory = false;
        loop {
            let uses_new_directory = needs_new_directory;
            let body_bytes_max = self.archive.body_bytes_max();
            // The upload begins before core is asked for a checkpoint, so core does no work while
            // the object store is down.
            let made = match Upload::begin(self.archive, &self.settings.recipients, self.holder) {
                Ok(mut upload) => {
                    if uses_new_directory {
                        upload.use_new_directory(self.holder);
                    }
                    let made = self.store_backup(&mut upload);
                    needs_new_directory |= upload.needs_new_directory();
                    uploaded_bytes += upload.uploaded_bytes();
                    made
                }
                Err(error) => Err(error),
            };
            // The size limit shrinks when a proxy refuses a piece as too large. The backup is then
            // repeated with smaller pieces.
            let has_limit_shrunk = self.archive.body_bytes_max() != body_bytes_max;
            // It is also repeated, once, if the bucket refuses to replace an encrypted piece.
            let may_retry =
                made.is_err() && (has_limit_shrunk || needs_new_directory != uses_new_directory);
            if !may_retry {
                return Outcome { manifest: made, uploaded_bytes };
            }
        }
    }

    /// Refuses the first backup of a restored cluster if no recipients are set, and the data was or
    /// may have been encrypted before. A restore changes the cluster id, so [`Head::accepts`],
    /// which decides about all later backups, does not see the earlier ones.
    fn refuse_accidental_plain_text(&self) -> Result<()> {
        if self.settings.recipients.is_chosen() || !self.head.backups.is_empty() {
            return Ok(());
        }
        let provenance = self.member.read_log(BEYOND_THE_LOG, Consistency::Local)?.provenance();
        if provenance == Provenance::Unspecified || !self.archive.backups()?.is_empty() {
            return Ok(());
        }
        let evidence = if provenance == Provenance::Encrypted {
            "this cluster was restored from encrypted backups"
        } else if let Some(repository) = Repository::around(self.archive)
            && repository.has_encrypted_cluster()?
        {
            "this cluster was restored from a copy of a store, METASTORE_BACKUP_URL contains \
             encrypted backups"
        } else {
            return Ok(());
        };
        Err(Error::new(
            ErrorKind::Usage,
            format!(
                "{evidence}, and METASTORE_BACKUP_RECIPIENTS is not set here, so nothing is stored \
                 from here: set it to the public keys, or to `none` to turn encryption off"
            ),
        ))
    }

    fn store_backup(&self, upload: &mut Upload) -> Result<Manifest> {
        // If `verify` has recorded damage, the next backup must be a full one. An unreadable record
        // counts as no damage, so that it does not stop backups.
        let damage = self.archive.damage().unwrap_or_default().filter(|it| !it.has_full_backup);
        if self.is_full || damage.is_some() {
            upload.reuse_nothing();
        }

        // Sample the object store's clock, so that the readings below include its offset.
        self.archive.read_clock();
        let before_checkpoint = self.archive.clocks().now();
        // If this read is linearized, the checkpoint that follows it contains every write that was
        // acknowledged before the read.
        let barrier = self.member.read_log(BEYOND_THE_LOG, Consistency::Linearizable)?;
        let is_current = barrier.is_linearized();
        let checkpoint = self.member.checkpoint(&mut || upload.renew())?;
        let time = is_current.then(|| self.time_of(checkpoint.held(), before_checkpoint));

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
        // Fails if core has withdrawn the checkpoint while its files were read.
        checkpoint.check()?;
        drop(checkpoint);
        let manifest = upload.finish(Manifest { is_fork, ..manifest })?;
        if let Some(damage) = damage {
            self.archive.put_damage(&Damage { has_full_backup: true, ..damage })?;
        }
        Ok(manifest)
    }

    /// The time of the checkpoint, by core's clock and by the object store's. The latter is clamped
    /// between `before`, which was read just before the checkpoint was made, and now.
    fn time_of(&self, held: &HeldCheckpoint, before: Reading) -> Reading {
        let after = self.archive.clocks().now();
        // In a `Reading`, the other clock is the object store's, and `skew_ms` is its lead.
        let store_ms = held.unix_ms.saturating_add(after.skew_ms);
        let clamped_store_ms = store_ms.max(before.other_ms()).min(after.other_ms());
        Reading::of(held.unix_ms, Some(clamped_store_ms))
    }

    /// Fails if, during the upload, another history was stored in this backup's timeline, or
    /// another process started a new timeline while this backup was starting one.
    fn check_unchanged(&self, before: &Head, timeline: Id) -> Result<()> {
        let head = Head::read(self.archive, before.timeline(), before)?;
        let has_conflict = if before.timeline() == Some(timeline) {
            relation(self.member, &head)? == Relation::Differs
        } else {
            // The other timeline may have later writes, which this one would hide.
            head.newest_timeline != before.newest_timeline
        };
        if has_conflict {
            Err(unavailable("another backup was stored meanwhile: try again"))
        } else {
            Ok(())
        }
    }

    /// Builds the manifest, without its files. `checkpoint_time` is `None` if the member could not
    /// confirm that its data is current. The cluster may then have later writes, so the backup gets
    /// the time of the last write that it contains.
    fn describe(
        &self,
        held: &HeldCheckpoint,
        timeline: Id,
        checkpoint_time: Option<Reading>,
    ) -> Result<Manifest> {
        if held.cluster_id != self.archive.cluster_id() {
            return Err(unavailable("core has restarted as a member of another cluster"));
        }
        let last_entry = self.applied_entry(held.applied_index)?;
        let last_write = self.last_with_data(last_entry.clone())?;
        let time = checkpoint_time
            .or_else(|| last_write.as_ref()?.time())
            .unwrap_or_else(|| self.archive.clocks().now());
        let last_write_position = last_write.map(|it| it.position());
        Ok(Manifest {
            name: BackupName {
                timeline,
                index: held.applied_index,
                unix_ms: time.other_ms().max(0),
                revision: held.revision,
                member: self.author,
                ..BackupName::default()
            },
            // A manifest records how far core's clock is ahead, and `time` how far it is behind.
            skew_ms: -time.skew_ms,
            log_interval_ms: i64::try_from(self.settings.log_interval.as_millis())
                .unwrap_or(i64::MAX),
            term: held.applied_term,
            checksum: last_entry.map(|it| it.position().checksum).unwrap_or_default(),
            // This is recorded only if the backup ends with an empty entry.
            last_with_data: last_write_position.filter(|it| it.index < held.applied_index),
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

    /// The entry at `index`, or `None` if the log no longer contains it. Waits until core reports
    /// the entry as applied, which happens a moment after the entry is written to the store.
    fn applied_entry(&self, index: u64) -> Result<Option<Entry>> {
        let response = self.wait_for(|| {
            let response = self.member.read_log(index, Consistency::Local)?;
            Ok((response.applied_index >= index).then_some(response))
        })?;
        let behind = "core has not applied the newest entry of its checkpoint: try again";
        let response = response.ok_or_else(|| unavailable(behind))?;
        Ok(response.entries.into_iter().next().map(entry))
    }

    /// Searches backwards from `last` for an entry that contains data.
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

    /// Chooses the timeline of `head` if the member's log continues it, and otherwise a new one.
    /// `is_current` says that the member has applied every acknowledged write.
    fn placement(&self, head: &Head, is_current: bool) -> Result<Placement> {
        let mut is_fork = false;
        if let Some(tip) = head.tip
            && self.settings.stores_log()
        {
            let relation = self.relation_once_caught_up(head)?;
            if relation == Relation::Continues {
                return Ok(Placement { timeline: tip.timeline, is_fork: false });
            }
            is_fork = relation == Relation::Differs;
        }
        // A restore uses the newest timeline, so a member that may lack writes must not start a
        // timeline that would hide an existing one.
        if head.newest_timeline.is_some() && !is_current {
            return Err(unavailable(
                "this member has no leader or lags, so its backup could hide newer ones: back up \
                another member, or set another METASTORE_BACKUP_URL",
            ));
        }
        Ok(Placement { timeline: next_timeline(head.newest_timeline, self.tag), is_fork })
    }

    /// How the member's log relates to `head`. Waits while the member is [`Relation::Behind`], and
    /// fails if it stays behind.
    fn relation_once_caught_up(&self, head: &Head) -> Result<Relation> {
        let caught_up = self.wait_for(|| match relation(self.member, head)? {
            Relation::Behind => Ok(None),
            known => Ok(Some(known)),
        })?;
        let lags = "this member lags behind the stored log: back up another one";
        caught_up.ok_or_else(|| unavailable(lags))
    }

    /// Repeats `attempt` until it returns `Some`, or [`CATCH_UP_WITHIN`] has passed.
    fn wait_for<T>(&self, attempt: impl Fn() -> Result<Option<T>>) -> Result<Option<T>> {
        let clocks = self.archive.clocks();
        let started = clocks.monotonic();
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
