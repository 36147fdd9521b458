//! Locks that keep retention (pruning) from deleting objects that an upload or a restore needs.
//!
//! A process writes its own lock object, and then lists the locks of the others. If two processes
//! overlap, at least one of them therefore sees the other, and gives way. Uploads and restores do
//! not exclude each other. The protocol needs no conditional writes, and decides whether another
//! lock has expired by the object store's clock alone.
//!
//! Each lock has a new name, because some buckets allow neither overwrites nor deletes.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::archive::Archive;
use super::directory::Listed;
use crate::error::{Error, ErrorKind, Result};
use crate::format::names::{Id, LOCKS};

/// A lock that is in use is written again after this long.
const RENEW_AFTER: Duration = Duration::from_secs(5);
/// The pause after a restore has failed to renew its lock.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// A holder that has not renewed its lock for this long gives up. Its last request thus ends well
/// before other processes consider the lock expired, after [`EXPIRED_AFTER_MS`].
const VALID_FOR: Duration = Duration::from_secs(150);
/// Other processes ignore a lock that was not written for this long.
const EXPIRED_AFTER_MS: u64 = 300_000;
/// How long an upload or a restore waits for another process's retention run.
const WAIT: Duration = Duration::from_secs(10);
/// The pause between two attempts to take the lock during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The suffix of a lock's name gives its kind: an upload, a restore, or a retention run.
const UPLOAD: &str = ".upload";
const RESTORE: &str = ".read";
const RETENTION: &str = ".prune";
/// If a lock can be neither deleted nor overwritten, an object with its name and this suffix marks
/// it as released.
const RELEASED: &str = ".released";

/// A lock that this process holds. Dropping it releases the lock.
pub(super) struct Lock {
    archive: Archive,
    holder: Id,
    kind: &'static str,
    name: String,
    renewed_at: Instant,
    /// When it was taken, by the object store's clock.
    pub(super) taken_ms: i64,
    /// The names of the expired locks that were listed when this lock was taken. Retention deletes
    /// them.
    pub(super) expired_locks: Vec<String>,
}

impl Lock {
    /// Takes the lock for an upload. Returns `None` if retention is still running after [`WAIT`].
    pub(super) fn for_upload(archive: &Archive, holder: Id) -> Result<Option<Self>> {
        archive.objects.create_directory()?;
        Self::take_after_retention(archive, holder, UPLOAD)
    }

    /// Takes the lock for retention. Returns `None` if an upload, a restore or another retention
    /// run is in progress. Two concurrent runs could each delete the backup that the other one
    /// keeps as the start of the log.
    pub(super) fn for_prune(archive: &Archive, holder: Id) -> Result<Option<Self>> {
        archive.objects.create_directory()?;
        Self::take(archive, holder, RETENTION, &[UPLOAD, RESTORE, RETENTION])
    }

    fn take_after_retention(
        archive: &Archive,
        holder: Id,
        kind: &'static str,
    ) -> Result<Option<Self>> {
        let clocks = archive.clocks();
        let started = clocks.monotonic();
        loop {
            match Self::take(archive, holder, kind, &[RETENTION])? {
                None if clocks.elapsed(started) < WAIT => clocks.sleep(POLL_INTERVAL),
                lock => return Ok(lock),
            }
        }
    }

    /// Writes a lock of this `kind`. If another holder has a valid lock of a `conflicting` kind,
    /// this releases the new lock by dropping it, and returns `None`.
    fn take(
        archive: &Archive,
        holder: Id,
        kind: &'static str,
        conflicting: &[&str],
    ) -> Result<Option<Self>> {
        let name = new_name(archive, holder, kind);
        let renewed_at = archive.clocks().monotonic();
        write(archive, &name)?;
        let archive = archive.clone();
        let expired_locks = Vec::new();
        // The value is built before the listing, so that each early return releases the lock.
        let mut lock = Self { archive, holder, kind, name, renewed_at, taken_ms: 0, expired_locks };

        let locks = list_locks(&lock.archive)?;
        // The time of the lock just written is the current time by the object store's clock.
        let Some(now_ms) = locks.iter().find(|it| it.name == lock.name).map(|it| it.modified_ms)
        else {
            let location = lock.archive.location();
            let message = format!("{location} does not list an object just written");
            return Err(Error::new(ErrorKind::Unavailable, message));
        };
        lock.taken_ms = now_ms;
        // A lock that is dated far in the future counts as expired too.
        let is_expired = |it: &&Listed| now_ms.abs_diff(it.modified_ms) > EXPIRED_AFTER_MS;
        lock.expired_locks = locks.iter().filter(is_expired).map(|it| it.name.clone()).collect();

        // The holder's own other locks are ignored. It does one thing at a time, so they are left
        // over from a crash.
        let has_conflict = held_by_others(&locks, holder)
            .any(|it| !is_expired(&it) && conflicting.iter().any(|kind| it.name.ends_with(kind)));
        Ok((!has_conflict).then_some(lock))
    }

    /// Renews the lock if that is due, and fails if the lock may have expired. Call it before each
    /// step that relies on the lock.
    ///
    /// After an expiry, every later call fails too, because `renewed_at` no longer advances. Each
    /// such call still writes the lock object first, and [`ReadLock::renew`] relies on that.
    pub(super) fn renew(&mut self) -> Result<()> {
        let clocks = self.archive.clocks();
        let now = clocks.monotonic();
        if clocks.elapsed(self.renewed_at) > RENEW_AFTER {
            // If the bucket refuses the overwrite, the lock moves to a new name.
            if write(&self.archive, &self.name).is_err() {
                let name = new_name(&self.archive, self.holder, self.kind);
                write(&self.archive, &name)?;
                let old_name = std::mem::replace(&mut self.name, name);
                release(&self.archive, &old_name);
            }
            // This is checked after the write, because the lock may have expired during the write.
            if clocks.elapsed(self.renewed_at) > VALID_FOR {
                let location = self.archive.location();
                let message = format!("{location} is too slow: the lock {} has expired", self.name);
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            self.renewed_at = now;
        }
        Ok(())
    }
}

/// The lock of a restore. It is optional: a restore may lack permission to write, and then runs
/// without a lock.
#[derive(Default)]
pub(super) struct ReadLock {
    state: ReadLockState,
    /// When an attempt to take or renew the lock last failed.
    failed_at: Option<Instant>,
}

#[derive(Default)]
enum ReadLockState {
    /// The restore runs without a lock, and does not try to take one.
    #[default]
    Unlocked,
    /// Retention was running when the restore began. Retention can take minutes, so the restore
    /// proceeds, and [`ReadLock::renew`] takes the lock later.
    Postponed { archive: Archive, holder: Id },
    /// The lock was taken, and may have expired since.
    Taken(Lock),
}

impl ReadLock {
    /// Tries to take the lock. A local directory without a `locks` subdirectory gets no lock,
    /// because the new subdirectory would belong to the user who runs the restore.
    pub(super) fn new(archive: &Archive, holder: Id) -> Self {
        let may_write = archive.location().directory().is_none_or(|it| it.join(LOCKS).is_dir());
        if !may_write {
            return Self::default();
        }
        let state = match Lock::take_after_retention(archive, holder, RESTORE) {
            Ok(Some(lock)) => ReadLockState::Taken(lock),
            Ok(None) => ReadLockState::Postponed { archive: archive.clone(), holder },
            Err(_) => ReadLockState::Unlocked,
        };
        Self { state, failed_at: None }
    }

    /// Takes a postponed lock, or renews the current one. A failure does not stop the restore, and
    /// is retried after [`RETRY_AFTER`].
    ///
    /// After an outage in which the lock has expired, [`Lock::renew`] keeps failing, but it writes
    /// the lock object before it fails. Later retention runs therefore see a valid lock again,
    /// which protects the objects that were not deleted meanwhile.
    pub(super) fn renew(&mut self) {
        if let ReadLockState::Postponed { archive, holder } = &self.state
            && self.failed_at.is_none_or(|at| archive.clocks().elapsed(at) > RETRY_AFTER)
        {
            match Lock::take(archive, *holder, RESTORE, &[RETENTION]) {
                Ok(Some(lock)) => {
                    self.state = ReadLockState::Taken(lock);
                    self.failed_at = None;
                }
                Ok(None) | Err(_) => self.failed_at = Some(archive.clocks().monotonic()),
            }
        }
        let ReadLockState::Taken(lock) = &mut self.state else { return };
        let clocks = Arc::clone(lock.archive.clocks());
        if self.failed_at.is_none_or(|at| clocks.elapsed(at) > RETRY_AFTER) {
            self.failed_at = match lock.renew() {
                Ok(()) => None,
                Err(_) => Some(clocks.monotonic()),
            };
        }
    }
}

fn new_name(archive: &Archive, holder: Id, kind: &str) -> String {
    let unix_ms = archive.clocks().now().unix_ms;
    let serial = archive.objects.next_serial();
    format!("{LOCKS}/{holder}-{unix_ms}-{serial}{kind}")
}

/// Lists all lock objects, including expired locks and the markers of released ones.
fn list_locks(archive: &Archive) -> Result<Vec<Listed>> {
    let start_after = None;
    let keep_all = |object: Listed| Some(object);
    archive.objects.list(LOCKS, start_after, keep_all)
}

fn write(archive: &Archive, name: &str) -> Result<()> {
    archive.objects.put(name, vec![Bytes::from_static(b"held\n")]).wait()
}

/// Releases a lock in the first way that the bucket allows: by deleting it, by overwriting it with
/// an empty object, or by writing a [`RELEASED`] marker. If all three fail, the lock expires.
fn release(Archive { objects, .. }: &Archive, name: &str) {
    let put_empty = |name: &str| objects.put(name, Vec::new()).wait();
    if objects.delete(&[name.to_owned()]).is_ok() {
        return;
    }
    if put_empty(name).is_ok() {
        return;
    }
    drop(put_empty(&format!("{name}{RELEASED}")));
}

/// Returns the locks that are neither released nor held by `own`. They may have expired.
fn held_by_others(locks: &[Listed], own: Id) -> impl Iterator<Item = &Listed> {
    let released: HashSet<_> =
        locks.iter().filter_map(|it| it.name.strip_suffix(RELEASED)).collect();
    let own = format!("{LOCKS}/{own}");
    // An empty object is a lock that was released by overwriting it, or a marker.
    let is_held = move |it: &&Listed| it.bytes > 0 && !released.contains(it.name.as_str());
    locks.iter().filter(is_held).filter(move |it| !it.name.starts_with(&own))
}

impl Drop for Lock {
    fn drop(&mut self) {
        release(&self.archive, &self.name);
    }
}

impl Archive {
    /// When a holder other than `own` last renewed its lock for an upload, by the object store's
    /// clock. The value changes while a backup is being uploaded.
    pub fn last_upload_activity(&self, own: Id) -> Result<Option<i64>> {
        let locks = list_locks(self)?;
        let uploads = held_by_others(&locks, own).filter(|it| it.name.ends_with(UPLOAD));
        // `other_ms` is the time by the object store's clock, which also dates the locks.
        let store_now_ms = self.clocks().now().other_ms();
        let is_recent = |unix_ms: &i64| store_now_ms.abs_diff(*unix_ms) <= EXPIRED_AFTER_MS;
        Ok(uploads.map(|it| it.modified_ms).filter(is_recent).max())
    }
}
