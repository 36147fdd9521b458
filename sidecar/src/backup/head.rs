//! Reads the head of a timeline: its newest objects in the object store.
//!
//! A timeline is one history of a cluster without a gap. It consists of backups, of segments of the
//! Raft log, and of heartbeats, which record that nothing was written until a given time.

use metastore_backups::{
    Archive, BackupName, ErrorKind, Heartbeat, Id, Manifest, Position, Recipients, Result,
    SegmentName,
};

/// A stored time that is further in the future than this came from a wrong clock, and is ignored.
const AHEAD_MAX_MS: i64 = 60_000;

/// The backups of one timeline, and the end of its stored log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The backups of the timeline, ordered by index.
    pub backups: Vec<BackupName>,
    /// The newest segment.
    pub segment: Option<SegmentName>,
    /// The newest heartbeat.
    pub heartbeat: Option<Heartbeat>,
    /// The entry after which the next segment begins: the end of the newest segment or, without a
    /// segment, of the first backup. `None` if there is no backup, or its manifest is damaged.
    pub tip: Option<Tip>,
    /// The last entry of the newest backup. It may be ahead of the stored log.
    pub newest_backup_tip: Option<Tip>,
    /// The newest timeline in the object store, which may differ from this head's timeline.
    pub newest_timeline: Option<Id>,
}

/// The last entry of a segment or a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tip {
    pub timeline: Id,
    /// The entry's index, and a checksum that distinguishes it from the entries of other histories
    /// at that index.
    pub position: Position,
    /// The entry's term. It is set only for a backup, whose `position` may lack the checksum. A
    /// segment always has the checksum, which covers the term.
    pub term: Option<u64>,
    /// The last entry that contains data. Set only for a backup that ends with an empty entry.
    pub last_with_data: Option<Position>,
    pub revision: i64,
    /// The number of the next segment.
    pub next_number: u32,
}

impl Head {
    /// Reads the head of `timeline`, or of the newest timeline if none is given. `cached` is the
    /// result of an earlier call. It shortens the listings, and saves reading the same manifests
    /// again.
    pub fn read(archive: &Archive, timeline: Option<Id>, cached: &Self) -> Result<Self> {
        let mut backups = archive.backups()?;
        // This updates `archive.clocks()`, from which the store's time is read below. Only a local
        // directory needs it, because every response of a bucket contains the time.
        archive.read_clock();
        let newest_timeline = backups.last().map(|it| it.timeline);
        backups.retain(|it| Some(it.timeline) == timeline.or(newest_timeline));
        let (Some(first), Some(newest)) = (backups.first(), backups.last()) else {
            return Ok(Self { newest_timeline, ..Self::default() });
        };

        let segment = archive.last_segment(first.timeline, cached.segment)?;
        // The other clock of a reading is the object store's.
        let store_now_ms = archive.clocks().now().other_ms();
        let cached_heartbeat = cached.heartbeat.filter(|it| is_past(it.until_ms, store_now_ms));
        let heartbeat = archive.last_heartbeat(first.timeline, cached_heartbeat)?;

        // `cached.tip` is the tip of the first backup only if `cached` had no segment. Otherwise it
        // is the end of that segment.
        let is_first_tip_cached = cached.backups.first() == Some(first) && cached.segment.is_none();
        let tip = match segment {
            Some(segment) => Some(Tip::of(&segment)),
            None if is_first_tip_cached => cached.tip,
            None => Tip::read(archive, first)?,
        };
        let newest_backup_tip = match cached.newest_backup_tip {
            Some(cached_tip) if cached.backups.last() == Some(newest) => Some(cached_tip),
            _ => Tip::read(archive, newest)?,
        };
        Ok(Self { backups, segment, heartbeat, tip, newest_backup_tip, newest_timeline })
    }

    pub fn timeline(&self) -> Option<Id> {
        self.backups.first().map(|it| it.timeline)
    }

    /// The highest revision in the stored log or the newest backup; 0 if nothing is stored.
    pub fn revision(&self) -> i64 {
        let of_log = self.tip.map(|it| it.revision);
        let of_newest_backup = self.newest_backup_tip.map(|it| it.revision);
        of_log.max(of_newest_backup).unwrap_or_default()
    }

    /// The backup with the latest time that is not in the future. `now_ms` must come from the
    /// object store's clock, as the times of backups do.
    pub fn last_backup(&self, now_ms: i64) -> Option<&BackupName> {
        self.backups.iter().filter(|it| is_past(it.unix_ms, now_ms)).max_by_key(|it| it.unix_ms)
    }

    /// The time until which the log is complete.
    pub fn logged_ms(&self, now_ms: i64) -> Option<i64> {
        let times = [self.segment.map(|it| it.until_ms), self.heartbeat.map(|it| it.until_ms)];
        times.into_iter().flatten().filter(|it| is_past(*it, now_ms)).max()
    }

    /// Whether objects that are encrypted to `recipients` (public keys) may follow the last backup.
    /// Plain text may follow an encrypted backup only if encryption is explicitly turned off.
    pub fn accepts(&self, recipients: &Recipients) -> bool {
        self.backups.last().is_none_or(|last| recipients.may_follow(last.recipients))
    }

    /// The member that stored the last scheduled backup, and whose SST files the object store
    /// therefore contains. Backups by the command `backup` have the member id 0, and are skipped.
    pub fn author(&self) -> Option<u64> {
        self.backups.iter().map(|it| it.member.0).rfind(|member| *member != 0)
    }

    /// The member that has stored the last segment, or else the last backup.
    pub fn uploader(&self) -> Option<u64> {
        self.segment.map(|it| it.member.0).or(self.author())
    }
}

/// Whether `unix_ms` is not in the future, with a tolerance of [`AHEAD_MAX_MS`].
pub(super) fn is_past(unix_ms: i64, now_ms: i64) -> bool {
    unix_ms <= now_ms.saturating_add(AHEAD_MAX_MS)
}

impl Tip {
    pub fn of(segment: &SegmentName) -> Self {
        Self {
            timeline: segment.timeline,
            position: Position { index: segment.last, checksum: segment.checksum },
            revision: segment.revision,
            next_number: segment.number.saturating_add(1),
            ..Self::default()
        }
    }

    /// Reads the last entry of a backup from its manifest. Returns `None` if the manifest is
    /// damaged.
    fn read(archive: &Archive, name: &BackupName) -> Result<Option<Self>> {
        let manifest: Manifest = match archive.manifest(name) {
            Ok(manifest) => manifest,
            Err(error) if error.kind == ErrorKind::Damaged => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(Self {
            timeline: name.timeline,
            position: manifest.position(),
            term: Some(manifest.term),
            last_with_data: manifest.last_with_data,
            revision: name.revision,
            next_number: 0,
        }))
    }
}
