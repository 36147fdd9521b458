//! Uploads one backup. Its files are split into *pieces*, which are named by their hash, and only
//! the pieces that the object store lacks are sent. The manifest, which lists the pieces, is
//! written last.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::io::Read;

use super::archive::Archive;
use super::lock::Lock;
use super::objects::Pending;
use crate::error::{Error, ErrorKind, Result};
use crate::format::digest::{hex, sha256, short_hash};
use crate::format::documents::{Manifest, PIECE_BYTES, StoredFile};
use crate::format::keys::Recipients;
use crate::format::names::{BackupName, FILES, Id, PieceKey, piece_path};

/// The number of concurrent requests. Together with the piece that is being read and its encrypted
/// copy, an upload buffers five pieces, or 40 MiB.
const PIECES_IN_FLIGHT: usize = 3;
/// The number of members whose last backup is searched for reusable tables.
const UPLOADERS_MAX: usize = 4;

/// A backup in progress. Dropping it abandons the backup, and the next upload reuses the pieces
/// that were already stored.
pub struct Upload {
    archive: Archive,
    recipients: Recipients,
    /// The id of the recipients that names the directory of the pieces.
    directory: Id,
    /// The bucket has refused to replace an encrypted piece.
    needs_new_directory: bool,
    /// The stored size of each piece that is in the object store, or on its way.
    stored_sizes: BTreeMap<PieceKey, u64>,
    /// The SST files (tables) of earlier backups, by the hash of their last bytes.
    known_tables: HashMap<String, StoredFile>,
    /// Each request, with the number of its bytes.
    in_flight: VecDeque<(Pending<()>, u64)>,
    files: Vec<StoredFile>,
    uploaded_bytes: u64,
    lock: Lock,
}

impl Upload {
    /// Takes the lock that keeps retention from deleting pieces, and lists the stored pieces.
    /// `holder` identifies the lock, and must differ between processes that run at the same time.
    pub fn begin(archive: &Archive, recipients: &Recipients, holder: Id) -> Result<Self> {
        let mut lock = Lock::for_upload(archive, holder)?.ok_or_else(|| {
            let message =
                format!("old backups in {} are being deleted: try again", archive.location());
            Error::new(ErrorKind::Unavailable, message)
        })?;
        let backups = archive.backups()?;
        let last_id = backups.iter().map(|it| it.recipients).rfind(|id| recipients.has_id(*id));
        let directory = last_id.unwrap_or(recipients.id());
        let mut stored_sizes = BTreeMap::new();
        archive.objects.visit(&format!("{FILES}/{directory}"), None, |piece| {
            stored_sizes.insert(PieceKey::of(&piece.name), piece.bytes);
            lock.renew()
        })?;
        let known_tables = read_known_tables(archive, &backups, directory);
        Ok(Self {
            archive: archive.clone(),
            recipients: recipients.clone(),
            directory,
            needs_new_directory: false,
            stored_sizes,
            known_tables,
            in_flight: VecDeque::new(),
            files: Vec::new(),
            uploaded_bytes: 0,
            lock,
        })
    }

    /// Makes this upload send every piece again, to replace pieces that are damaged in the object
    /// store.
    pub fn reuse_nothing(&mut self) {
        self.stored_sizes.clear();
        self.known_tables.clear();
    }

    /// Whether this upload has failed because the bucket refuses to replace an encrypted piece.
    /// That piece may be damaged, so the next attempt must call [`Self::use_new_directory`].
    pub fn needs_new_directory(&self) -> bool {
        self.needs_new_directory
    }

    /// Makes this encrypted upload send every piece to a new directory, which later backups then
    /// use too. Call it before any file is added. `holder` is that of [`Self::begin`].
    pub fn use_new_directory(&mut self, holder: Id) {
        let now_ms = self.archive.clocks().now().unix_ms;
        let seed = short_hash(&[&holder.0.to_be_bytes(), &now_ms.to_be_bytes()]);
        self.directory = self.recipients.other_id(seed);
        self.reuse_nothing();
    }

    /// Keeps the upload's lock. Call it every few seconds while no file is added.
    pub fn renew(&mut self) -> Result<()> {
        self.lock.renew()
    }

    /// The bytes that have arrived so far.
    pub fn uploaded_bytes(&self) -> u64 {
        self.uploaded_bytes
    }

    /// Adds a table without reading it, if an earlier backup contains it and all its pieces are
    /// still stored. Returns whether the table was added. `end_hash` is the hash of the table's
    /// last bytes.
    pub fn reuse(&mut self, name: &str, bytes: u64, end_hash: &str) -> bool {
        let Some(file) = self.known_tables.get(end_hash) else { return false };
        let is_reusable = file.name == name
            && file.bytes == bytes
            && file.sized_pieces().all(|(hash, bytes)| self.has_piece(hash, bytes));
        if is_reusable {
            self.files.push(file.clone());
        }
        is_reusable
    }

    /// Whether a piece of this size is stored. Encryption makes the stored object larger.
    fn has_piece(&self, hash: &str, bytes: u64) -> bool {
        let stored = self.stored_sizes.get(&PieceKey::new(self.directory, hash));
        stored.is_some_and(|&it| if self.recipients.is_empty() { it == bytes } else { it > bytes })
    }

    /// Adds a file of `bytes` bytes. `end_hash` is empty unless the file is a table.
    pub fn add(
        &mut self,
        name: &str,
        bytes: u64,
        end_hash: &str,
        from: &mut dyn Read,
    ) -> Result<()> {
        let mut pieces = Vec::new();
        let mut unread_bytes = bytes;
        // This is less than `PIECE_BYTES` after a proxy has refused a large request.
        let piece_bytes_max = self.archive.body_bytes_max();
        while unread_bytes > 0 {
            let length = unread_bytes.min(piece_bytes_max);
            let mut piece = vec![0; length as usize];
            from.read_exact(&mut piece).map_err(|it| Error::local("read", name.as_ref(), &it))?;
            pieces.push(self.add_piece(piece)?);
            unread_bytes -= length;
        }
        // The manifest records the size of the pieces only if the usual size would have split the
        // file differently.
        let has_small_pieces = piece_bytes_max < PIECE_BYTES && piece_bytes_max < bytes;
        let piece_bytes = has_small_pieces.then_some(piece_bytes_max);
        let name = name.to_owned();
        let end_hash = end_hash.to_owned();
        self.files.push(StoredFile { name, bytes, end_hash, pieces, piece_bytes });
        Ok(())
    }

    fn add_piece(&mut self, piece: Vec<u8>) -> Result<String> {
        self.lock.renew()?;
        let hash = hex(&sha256(&[&piece]));
        if !self.has_piece(&hash, piece.len() as u64) {
            let path = piece_path(self.directory, &hash);
            let piece = self.recipients.encrypt(piece)?;
            let bytes = piece.len() as u64;
            self.wait_until_in_flight_at_most(PIECES_IN_FLIGHT - 1)?;
            let request = self.archive.objects.put_immutable(&path, vec![piece.into()]);
            self.in_flight.push_back((request, bytes));
            self.stored_sizes.insert(PieceKey::of(&path), bytes);
        }
        Ok(hash)
    }

    fn wait_until_in_flight_at_most(&mut self, in_flight_max: usize) -> Result<()> {
        while self.in_flight.len() > in_flight_max {
            let Some((request, bytes)) = self.in_flight.pop_front() else { break };
            // The renewals show other members that this one still uploads.
            if let Err(error) = request.wait_with(|| self.lock.renew()) {
                self.needs_new_directory =
                    error.kind == ErrorKind::Damaged && !self.recipients.is_empty();
                return Err(error);
            }
            self.uploaded_bytes += bytes;
            self.lock.renew()?;
        }
        Ok(())
    }

    /// Waits until all pieces have arrived.
    pub fn flush(&mut self) -> Result<()> {
        self.wait_until_in_flight_at_most(0)
    }

    /// Writes `manifest`, with the cluster id, the recipients and the files of this upload.
    pub fn finish(&mut self, mut manifest: Manifest) -> Result<Manifest> {
        self.flush()?;
        manifest.cluster_id = Id(self.archive.cluster_id);
        manifest.name.recipients = self.directory;
        manifest.files = std::mem::take(&mut self.files);
        self.lock.renew()?;
        let bytes = manifest.encode();
        let size = bytes.len() as u64;
        self.archive.objects.put_immutable(&manifest.name.path(), vec![bytes.into()]).wait()?;
        self.uploaded_bytes += size;
        Ok(manifest)
    }
}

/// Returns the tables in the last backup of each of the most recent uploaders. An unreadable
/// manifest is skipped: its tables are then read and hashed again, but their stored pieces are
/// still reused.
fn read_known_tables(
    archive: &Archive,
    backups: &[BackupName],
    recipients: Id,
) -> HashMap<String, StoredFile> {
    let mut uploaders = HashSet::new();
    let mut tables = HashMap::new();
    for backup in backups.iter().rev().filter(|it| it.recipients == recipients) {
        if uploaders.len() == UPLOADERS_MAX {
            break;
        }
        let is_last_of_member = uploaders.insert(backup.member);
        if !is_last_of_member {
            continue;
        }
        let Ok(manifest) = archive.manifest(backup) else { continue };
        for table in manifest.files.into_iter().filter(|file| !file.end_hash.is_empty()) {
            tables.insert(table.end_hash.clone(), table);
        }
    }
    tables
}
