//! The newest objects of a timeline in the object store.

use metastore_backups::{
    Archive, BackupName, ErrorKind, Heartbeat, Id, Manifest, Position, Recipients, Result,
    SegmentName,
};

/// A time that is further ahead was made with a wrong clock.
const AHEAD_MAX_MS: i64 = 60_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The backups of the timeline, ordered by index.
    pub backups: Vec<BackupName>,
    pub segment: Option<SegmentName>,
    pub heartbeat: Option<Heartbeat>,
    /// The entry after which the next segment begins. `None` if there is no backup, or if the
    /// manifest that the log would follow is damaged.
    pub tip: Option<Tip>,
    /// The last backup. It may be ahead of the log.
    pub last: Option<Tip>,
    /// The newest of all timelines in the object store, which may be another than this one.
    pub newest_timeline: Option<Id>,
}

/// The last entry of a segment or a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tip {
    pub timeline: Id,
    pub position: Position,
    /// Set only for a backup. The checksum of an entry covers its term, but a backup may lack it.
    pub term: Option<u64>,
    /// Set only for a backup that ends with an empty entry.
    pub last_with_data: Option<Position>,
    pub revision: i64,
    /// The number of the next segment.
    pub next_number: u32,
}

impl Head {
    /// Reads the head of `timeline`, or else of the newest timeline. `before` is the result of an
    /// earlier call, and keeps the listings short.
    pub fn read(archive: &Archive, timeline: Option<Id>, before: &Self) -> Result<Self> {
        let mut backups = archive.backups()?;
        archive.read_clock();
        let newest_timeline = backups.last().map(|it| it.timeline);
        backups.retain(|it| Some(it.timeline) == timeline.or(newest_timeline));
        let (Some(first), Some(last)) = (backups.first(), backups.last()) else {
            return Ok(Self { newest_timeline, ..Self::default() });
        };

        let segment = archive.last_segment(first.timeline, before.segment)?;
        let now_ms = archive.clocks().now().other_ms();
        let known = before.heartbeat.filter(|it| is_past(it.until_ms, now_ms));
        let heartbeat = archive.last_heartbeat(first.timeline, known)?;
        let tip = match segment {
            Some(segment) => Some(Tip::of(&segment)),
            None if before.backups.first() == Some(first) && before.segment.is_none() => before.tip,
            None => Tip::read(archive, first)?,
        };
        let last = match before.last {
            Some(known) if before.backups.last() == Some(last) => Some(known),
            _ => Tip::read(archive, last)?,
        };
        Ok(Self { backups, segment, heartbeat, tip, last, newest_timeline })
    }

    pub fn timeline(&self) -> Option<Id> {
        self.backups.first().map(|it| it.timeline)
    }

    pub fn revision(&self) -> i64 {
        let of_log = self.tip.map(|it| it.revision);
        let of_last_backup = self.last.map(|it| it.revision);
        of_log.max(of_last_backup).unwrap_or_default()
    }

    /// `now_ms` is by the object store's clock, as the times of backups are.
    pub fn last_backup(&self, now_ms: i64) -> Option<&BackupName> {
        self.backups.iter().filter(|it| is_past(it.unix_ms, now_ms)).max_by_key(|it| it.unix_ms)
    }

    /// The time until which the log is complete.
    pub fn logged_ms(&self, now_ms: i64) -> Option<i64> {
        let times = [self.segment.map(|it| it.until_ms), self.heartbeat.map(|it| it.until_ms)];
        times.into_iter().flatten().filter(|it| is_past(*it, now_ms)).max()
    }

    /// Whether objects for these recipients may follow the last backup.
    pub fn accepts(&self, recipients: &Recipients) -> bool {
        self.backups.last().is_none_or(|last| recipients.may_follow(last.recipients))
    }

    /// The member that has stored the last backup. The object store has its tables.
    pub fn author(&self) -> Option<u64> {
        self.backups.iter().map(|it| it.member.0).rfind(|member| *member != 0)
    }

    /// The member that has stored the last segment, or else the last backup.
    pub fn uploader(&self) -> Option<u64> {
        self.segment.map(|it| it.member.0).or(self.author())
    }
}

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
