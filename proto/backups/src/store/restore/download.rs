//! Downloads, decrypts and verifies the objects of a restore: the *pieces* into which the files of
//! a backup are split, and the log segments that follow the backup. A [`Link`] names one segment in
//! the chain that the restore replays.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::Bytes;

use crate::error::{Error, ErrorKind, Result};
use crate::format::digest::{hex, sha256};
use crate::format::documents::{Manifest, PIECE_BYTES, StoredFile};
use crate::format::keys::Identities;
use crate::format::names::{Id, piece_path};
use crate::format::segment::{self, Entry, Position};
use crate::rules::links::{Link, Links};
use crate::store::archive::Archive;
use crate::store::objects::Pending;
use crate::store::retry::Retry;

/// The number of concurrent downloads. An object normally has at most about 8 MiB.
const DOWNLOADS_IN_FLIGHT: usize = 4;
/// The size limit of a stored piece, with room for the overhead of encryption.
const PIECE_BYTES_MAX: u64 = PIECE_BYTES + (1 << 20);
/// The size limit of a stored segment. Its last entry may be as large as the largest request.
const SEGMENT_BYTES_MAX: u64 = (1 << 30) + (32 << 20);

/// Reads the objects of one restore from `archive`, and decrypts them with `identities`.
pub(super) struct Reader<'a> {
    pub archive: &'a Archive,
    pub identities: &'a Identities,
    pub retry: &'a Retry<'a>,
    /// The first index of the latest unencrypted segment that was read, or 0. The restore uses it
    /// to warn of an unencrypted log after an encrypted backup.
    pub last_unencrypted_segment: Cell<u64>,
}

/// A piece as the manifest describes it.
struct ListedPiece<'a> {
    file: &'a StoredFile,
    hash: &'a str,
    /// The length before encryption.
    bytes: u64,
}

/// Lists the pieces of `file`. An empty file has none, so it is given one piece of length 0.
fn pieces_of(file: &StoredFile) -> impl Iterator<Item = ListedPiece<'_>> {
    let placeholder = file.pieces.is_empty().then_some(("", 0));
    let pieces = file.sized_pieces().chain(placeholder);
    pieces.map(move |(hash, bytes)| ListedPiece { file, hash, bytes })
}

/// Downloads a sequence of objects ahead of their use, and returns them in order.
struct Prefetch<'a> {
    reader: &'a Reader<'a>,
    names: Box<dyn Iterator<Item = String> + 'a>,
    bytes_max: u64,
    requested: VecDeque<(String, Pending<Bytes>)>,
}

impl<'a> Prefetch<'a> {
    fn new(
        reader: &'a Reader<'a>,
        names: impl Iterator<Item = String> + 'a,
        bytes_max: u64,
    ) -> Self {
        Self { reader, names: Box::new(names), bytes_max, requested: VecDeque::new() }
    }

    /// Waits for the next object. The caller must not ask for more objects than there are names;
    /// it would get empty bytes.
    fn take(&mut self) -> Result<Bytes> {
        let objects = &self.reader.archive.objects;
        for name in self.names.by_ref().take(DOWNLOADS_IN_FLIGHT - self.requested.len()) {
            let request = objects.get(&name, self.bytes_max);
            self.requested.push_back((name, request));
        }
        let Some((name, request)) = self.requested.pop_front() else { return Ok(Bytes::new()) };
        // The first attempt waits for the prefetched request, and a retry sends a new one.
        let mut prefetched = Some(request);
        let attempt = || match prefetched.take() {
            Some(request) => request.wait(),
            None => objects.get(&name, self.bytes_max).wait(),
        };
        self.reader.retry.run(attempt).map_err(|error| match error.kind {
            ErrorKind::Missing => Error::damaged("the backup", error),
            _ => error,
        })
    }
}

impl Reader<'_> {
    /// Yields the pieces of a backup in order, each with its file and its hash. An empty file
    /// yields one empty piece. If a piece is unreadable, this looks for a copy that is encrypted to
    /// one of the sets of keys in `fallbacks`.
    pub(super) fn pieces<'a>(
        &'a self,
        manifest: &'a Manifest,
        fallbacks: &'a [Id],
    ) -> impl Iterator<Item = (&'a StoredFile, &'a str, Result<Bytes>)> + 'a {
        let recipients = manifest.name.recipients;
        let hashes = manifest.files.iter().flat_map(|file| &file.pieces);
        let names = hashes.map(move |hash| piece_path(recipients, hash));
        let mut downloads = Prefetch::new(self, names, PIECE_BYTES_MAX);
        manifest.files.iter().flat_map(pieces_of).map(move |piece| {
            let content = self.read_piece(&piece, &mut downloads, recipients, fallbacks);
            (piece.file, piece.hash, content)
        })
    }

    /// Returns the content of `piece`, which is the next object of `downloads`. If neither that
    /// object nor a copy is readable, this returns the error of that object.
    fn read_piece(
        &self,
        piece: &ListedPiece<'_>,
        downloads: &mut Prefetch<'_>,
        recipients: Id,
        fallbacks: &[Id],
    ) -> Result<Bytes> {
        // Nothing is stored for an empty file.
        if piece.bytes == 0 {
            return Ok(Bytes::new());
        }
        let error = match self.take_verified(piece, downloads, recipients) {
            Ok(content) => return Ok(content),
            Err(error) => error,
        };
        for &fallback in fallbacks.iter().filter(|it| **it != recipients) {
            let name = std::iter::once(piece_path(fallback, piece.hash));
            let mut copy = Prefetch::new(self, name, PIECE_BYTES_MAX);
            if let Ok(content) = self.take_verified(piece, &mut copy, fallback) {
                return Ok(content);
            }
        }
        Err(error)
    }

    /// Waits for the next object of `downloads`, decrypts it, and verifies that it is `piece`.
    fn take_verified(
        &self,
        piece: &ListedPiece<'_>,
        downloads: &mut Prefetch<'_>,
        recipients: Id,
    ) -> Result<Bytes> {
        let stored = downloads.take()?;
        let object = format!("{} (of {})", piece_path(recipients, piece.hash), piece.file.name);
        let content = if recipients == Id::NO_RECIPIENTS {
            stored
        } else {
            self.identities.decrypt(&object, &stored)?.into()
        };
        if content.len() as u64 != piece.bytes || hex(&sha256(&[&content])) != piece.hash {
            return Err(Error::damaged(&object, "its hash is wrong"));
        }
        Ok(content)
    }

    /// Yields all entries of each link's segment, including entries that overlap an adjacent link.
    pub(super) fn segments<'a>(
        &'a self,
        links: &'a Links,
    ) -> impl Iterator<Item = Result<Vec<Entry>>> + 'a {
        let names = links.iter().map(|link| link.segment.path());
        let mut objects = Prefetch::new(self, names, SEGMENT_BYTES_MAX);
        links.iter().map(move |link| self.decode(&link, objects.take()?))
    }

    pub(super) fn segment(&self, link: &Link) -> Result<Vec<Entry>> {
        let name = std::iter::once(link.segment.path());
        self.decode(link, Prefetch::new(self, name, SEGMENT_BYTES_MAX).take()?)
    }

    fn decode(&self, Link { segment, .. }: &Link, bytes: Bytes) -> Result<Vec<Entry>> {
        let is_plain = segment::is_plain(&bytes);
        let path = self.archive.hashed_path(segment);
        let entries = segment::decode(&path, segment, bytes, self.identities)?;
        if is_plain {
            self.last_unencrypted_segment
                .set(self.last_unencrypted_segment.get().max(segment.first));
        }
        Ok(entries)
    }
}

/// Whether `link`, whose entries are `entries`, belongs to the same history as the entry at
/// `position`. The segment must contain that entry, or directly follow it.
pub(super) fn continues(link: &Link, entries: &[Entry], position: Position) -> bool {
    match entries.iter().find(|entry| entry.index == position.index) {
        Some(same) => position.agrees_with(same.position().checksum),
        None => {
            link.segment.first - 1 == position.index && position.agrees_with(link.segment.follows)
        }
    }
}
