//! The newest that the object store has, and whether a member's log continues it.

use metastore_proto::admin::{LogEntry, ReadLogResponse};
use metastore_proto::backup::{
    Archive, BackupName, Entry, ErrorKind, Id, Position, Result, SegmentName,
};

use super::member::Log;

/// A backup whose time is further ahead was made with a wrong clock.
const CLOCK_SKEW_MS: i64 = 60_000;

#[derive(Clone, Debug, Default)]
pub struct Head {
    /// By timeline and index.
    pub backups: Vec<BackupName>,
    /// The last one of the newest timeline.
    pub segment: Option<SegmentName>,
    /// `None`: there is no backup, or the manifest that the log would follow is damaged.
    pub tip: Option<Tip>,
}

/// The entry after which the newest timeline goes on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tip {
    pub timeline: Id,
    pub position: Position,
    /// Only of a backup. The checksum of an entry covers its term, but a backup may lack it.
    pub term: Option<u64>,
    pub revision: i64,
    /// The number of the next segment.
    pub next_number: u32,
}

impl Head {
    /// Two listings. `before` keeps that of the log short.
    pub fn read(archive: &Archive, before: &Self) -> Result<Self> {
        let backups = archive.backups()?;
        let Some(timeline) = backups.last().map(|it| it.timeline) else {
            return Ok(Self::default());
        };
        let segment = archive.last_segment(timeline, before.segment)?;
        let first = backups.iter().find(|it| it.timeline == timeline);
        let tip = match (segment, first) {
            (Some(segment), _) => Some(Tip::of(&segment)),
            (None, Some(first)) => match before.tip {
                Some(tip) if (tip.timeline, tip.position.index) == (timeline, first.index) => {
                    Some(tip)
                }
                _ => Tip::of_backup(archive, first)?,
            },
            (None, None) => None,
        };
        Ok(Self { backups, segment, tip })
    }

    pub fn last_backup(&self, now_ms: i64) -> Option<&BackupName> {
        let plausible = self.backups.iter().filter(|it| it.unix_ms <= now_ms + CLOCK_SKEW_MS);
        plausible.max_by_key(|it| it.unix_ms)
    }

    /// The member that has stored the last backup or segment of the newest timeline.
    pub fn uploader(&self) -> Option<u64> {
        let timeline = self.backups.last()?.timeline;
        let backup = self.backups.iter().rfind(|it| it.member != Id(0));
        let segment = self.segment.filter(|it| it.timeline == timeline);
        // With the index first, members whose clocks differ agree.
        let backup = backup.map(|it| (it.timeline, it.index, 1, it.member));
        let segment = segment.map(|it| (it.timeline, it.last, 0, it.member));
        backup.max(segment).map(|(.., member)| member.0)
    }
}

impl Tip {
    pub fn of(segment: &SegmentName) -> Self {
        let position = Position { index: segment.last, checksum: segment.checksum };
        Self {
            timeline: segment.timeline,
            position,
            term: None,
            revision: segment.revision,
            next_number: segment.number.saturating_add(1),
        }
    }

    fn of_backup(archive: &Archive, name: &BackupName) -> Result<Option<Self>> {
        match archive.manifest(name) {
            Ok(manifest) => Ok(Some(Self {
                timeline: name.timeline,
                position: manifest.position(),
                term: Some(manifest.term),
                revision: name.revision,
                next_number: 0,
            })),
            Err(error) if error.kind == ErrorKind::Damaged => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// How a member's log relates to a stored entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Relation {
    /// It has this entry, so its later entries continue the stored ones.
    Continues,
    /// It has not applied this index yet.
    Behind,
    /// It no longer has this index, or nothing is stored.
    #[default]
    Gone,
    /// It has another entry there: it is of another history.
    Differs,
}

/// What a member has after a stored entry.
#[derive(Debug, Default)]
pub struct Following {
    pub relation: Relation,
    /// The next entries, if the log continues.
    pub entries: Vec<Entry>,
    pub applied_index: u64,
}

/// Compares the entry at `position` with the member's, and reads those after it.
pub fn read_after(log: &impl Log, position: Position, term: Option<u64>) -> Result<Following> {
    let is_other_term = |own: u64| term.is_some_and(|term| term != own);
    let mut response = log.read_log(position.index)?;
    let own = (!response.entries.is_empty()).then(|| entry(response.entries.remove(0)));
    let relation = match &own {
        Some(own) if is_other_term(own.term) || !position.agrees_with(own.position().checksum) => {
            Relation::Differs
        }
        Some(_) => Relation::Continues,
        None if response.applied_index < position.index => Relation::Behind,
        // The log of the backup's member began just after it. Only the term can be compared.
        None if position.checksum == Id(0) => Relation::Continues,
        None => Relation::Gone,
    };
    let without_entries = |relation, response: &ReadLogResponse| {
        Ok(Following { relation, entries: Vec::new(), applied_index: response.applied_index })
    };
    if relation != Relation::Continues {
        return without_entries(relation, &response);
    }
    if response.entries.is_empty() && response.applied_index > position.index {
        response = log.read_log(position.index + 1)?;
        if response.entries.is_empty() {
            return without_entries(Relation::Gone, &response);
        } else if is_other_term(response.previous_term) {
            return without_entries(Relation::Differs, &response);
        }
    }
    let entries = response.entries.into_iter().map(entry).collect();
    Ok(Following { relation, entries, applied_index: response.applied_index })
}

/// Copies the data, because a part of a response would keep its whole buffer in memory.
pub fn entry(LogEntry { index, term, revision, unix_ms, payload }: LogEntry) -> Entry {
    Entry { index, term, unix_ms, revision, data: payload.to_vec().into() }
}
