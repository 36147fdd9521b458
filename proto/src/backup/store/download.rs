//! Reads the files of a backup and the log after it. Every hash is verified.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use bytes::Bytes;
use prost::Message;

use super::archive::Archive;
use super::objects::{Objects, Pending};
use crate::backup::error::{Error, ErrorKind, Result};
use crate::backup::format::digest::{hex, sha256};
use crate::backup::format::documents::{Manifest, PIECE_BYTES};
use crate::backup::format::keys::Identities;
use crate::backup::format::names::{Id, piece_path};
use crate::backup::format::segment::{self, Entry, Position};
use crate::backup::moment::Until;
use crate::backup::rules::catalog::Link;
use crate::backup::rules::plan::Plan;
use crate::replicated::Envelope;
use crate::replicated::envelope::Command;

/// Objects that are requested ahead. Each has about 8 MiB at most.
const AHEAD: usize = 4;
/// A piece with the header and the tags of age.
const PIECE_BYTES_MAX: u64 = PIECE_BYTES + (1 << 20);
/// A segment's last entry may be as large as the largest request.
const SEGMENT_BYTES_MAX: u64 = (1 << 30) + (32 << 20);
/// A restore takes long, so it outlasts more failures than one request does.
const ATTEMPTS: usize = 3;

/// The objects with the given names, in their order.
struct Prefetch<'a> {
    objects: &'a Objects,
    names: Box<dyn Iterator<Item = String> + 'a>,
    bytes_max: u64,
    requested: VecDeque<(String, Pending<Bytes>)>,
}

impl<'a> Prefetch<'a> {
    fn new(objects: &'a Objects, names: impl Iterator<Item = String> + 'a, bytes_max: u64) -> Self {
        Self { objects, names: Box::new(names), bytes_max, requested: VecDeque::new() }
    }

    fn take(&mut self) -> Result<Bytes> {
        for name in self.names.by_ref().take(AHEAD - self.requested.len()) {
            let request = self.objects.get(&name, self.bytes_max);
            self.requested.push_back((name, request));
        }
        let Some((name, request)) = self.requested.pop_front() else { return Ok(Bytes::new()) };
        let mut result = request.wait();
        for _ in 1..ATTEMPTS {
            if result.as_ref().is_err_and(|error| error.kind == ErrorKind::Unavailable) {
                result = self.objects.get(&name, self.bytes_max).wait();
            }
        }
        result.map_err(|error| match error.kind {
            ErrorKind::Missing => Error::damaged("the backup", error),
            _ => error,
        })
    }
}

impl Archive {
    /// Writes the files of a backup into `directory`, which is created, and syncs them.
    /// `progress` gets the bytes so far, and all bytes.
    pub fn download(
        &self,
        manifest: &Manifest,
        identities: &Identities,
        directory: &Path,
        progress: &dyn Fn(u64, u64),
    ) -> Result<()> {
        fs::create_dir_all(directory).map_err(|it| Error::local("create", directory, &it))?;
        let recipients = manifest.name.recipients;
        let hashes = manifest.files.iter().flat_map(|file| &file.pieces);
        let names = hashes.map(|hash| piece_path(recipients, hash));
        let mut pieces = Prefetch::new(&self.objects, names, PIECE_BYTES_MAX);
        let (mut done, total) = (0, manifest.bytes());
        for stored in &manifest.files {
            let path = directory.join(&stored.name);
            let failed = |error| Error::local("write", &path, &error);
            let mut file = File::create(&path).map_err(failed)?;
            for (hash, bytes) in stored.sized_pieces() {
                let object = format!("{} (of {})", piece_path(recipients, hash), stored.name);
                let mut piece = pieces.take()?;
                if recipients != Id(0) {
                    piece = identities.decrypt(&object, &piece)?.into();
                }
                if piece.len() as u64 != bytes || hex(&sha256(&[&piece])) != hash {
                    return Err(Error::damaged(&object, "its hash is wrong"));
                }
                file.write_all(&piece).map_err(failed)?;
                done += bytes;
                progress(done, total);
            }
            file.sync_all().map_err(failed)?;
        }
        let synced = File::open(directory).and_then(|directory| directory.sync_all());
        synced.map_err(|error| Error::local("sync", directory, &error))
    }

    /// The entries that follow `manifest`, which is that of the plan's backup.
    pub fn log<'a>(
        &'a self,
        plan: &'a Plan,
        manifest: &Manifest,
        identities: &'a Identities,
    ) -> LogReader<'a> {
        let names = plan.links.iter().map(|link| link.segment.path());
        LogReader {
            archive: self,
            identities,
            segments: Prefetch::new(&self.objects, names, SEGMENT_BYTES_MAX),
            links: &plan.links,
            until: plan.until,
            position: manifest.position(),
            backup_term: Some(manifest.term),
            revision: manifest.name.revision,
            without_time: None,
        }
    }
}

/// Yields the entries of one segment at a time: each index once, in order, and of one history.
///
/// It ends at the plan's time. For a revision, the caller stops when its store has that revision.
pub struct LogReader<'a> {
    archive: &'a Archive,
    identities: &'a Identities,
    segments: Prefetch<'a>,
    links: &'a [Link],
    until: Until,
    /// The last entry that was yielded, or that of the backup.
    position: Position,
    /// Until the first segment is read.
    backup_term: Option<u64>,
    /// For a restore to a time: the highest revision so far, and that before the last writes, if
    /// these have no time.
    revision: i64,
    without_time: Option<i64>,
}

impl LogReader<'_> {
    fn read(&mut self, link: &Link) -> Result<Vec<Entry>> {
        let path = self.archive.hashed_path(&link.segment);
        let bytes = self.segments.take()?;
        let mut entries = segment::decode(&path, &link.segment, bytes, self.identities)?;
        let Position { index, .. } = self.position;
        let term = self.backup_term.take();
        let is_joined = match entries.iter().find(|entry| entry.index == index) {
            Some(same) => {
                self.position.agrees_with(same.position().checksum)
                    && term.is_none_or(|term| term == same.term)
            }
            None => {
                link.segment.first - 1 == index && self.position.agrees_with(link.segment.follows)
            }
        };
        if !is_joined {
            let message = format!(
                "{path} does not follow entry {index} of the same history: two clusters with one \
                id have written here; restore another moment"
            );
            return Err(Error::new(ErrorKind::Damaged, message));
        }
        entries.retain(|entry| index < entry.index && entry.index <= link.last);
        if let Until::Time(unix_ms) = self.until {
            self.cut(&mut entries, unix_ms, link)?;
        }
        self.position = entries.last().map_or(self.position, Entry::position);
        Ok(entries)
    }

    /// Removes the entries from the first one on that is later than `unix_ms`. Fails if a write
    /// without a time is just before the cut: it may belong on either side.
    fn cut(&mut self, entries: &mut Vec<Entry>, unix_ms: i64, link: &Link) -> Result<()> {
        let later = entries.iter().position(|it| !it.data.is_empty() && it.unix_ms > unix_ms);
        if let Some(later) = later {
            entries.truncate(later);
            self.links = &[];
        }
        for entry in entries.iter().filter(|entry| !entry.data.is_empty()) {
            if entry.unix_ms > 0 {
                self.without_time = None;
            } else if !changes_members(entry) {
                self.without_time.get_or_insert(self.revision);
            }
            self.revision = self.revision.max(entry.revision);
        }
        if later.is_none() && (1..=unix_ms).contains(&link.segment.until_ms) {
            self.without_time = None;
        }
        match self.without_time.filter(|_| self.links.is_empty()) {
            None => Ok(()),
            Some(before) => Err(Error::usage(format!(
                "cannot restore {}: the writes after revision {before} have no time, because the \
                leader's sidecar did not run; restore a revision, or another time",
                self.until
            ))),
        }
    }
}

/// Such an entry never has a time, and a restore drops the members.
fn changes_members(entry: &Entry) -> bool {
    let command = Envelope::decode(entry.data.clone()).ok().and_then(|it| it.command);
    matches!(command, Some(Command::ChangeMember(_)))
}

impl Iterator for LogReader<'_> {
    type Item = Result<Vec<Entry>>;

    fn next(&mut self) -> Option<Self::Item> {
        let (link, rest) = self.links.split_first()?;
        self.links = rest;
        Some(self.read(link).inspect_err(|_| self.links = &[]))
    }
}
