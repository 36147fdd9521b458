//! Keeps retention from deleting the files of a backup that has no manifest yet.
//!
//! Each side writes an object, and then lists those of the others. So of an upload and a retention
//! run that overlap, at least one sees the other, and gives way. Uploads do not exclude each other.
//! This needs no conditional writes, and compares only times of the object store's own clock.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::archive::Archive;
use super::objects::Listed;
use crate::backup::error::{Error, ErrorKind, Result};
use crate::backup::format::names::{Id, LOCKS};

const RENEW_AFTER: Duration = Duration::from_secs(5);
/// A holder that has not renewed its lock for this time gives up. Its last request ends well
/// before the others take the lock as expired.
const VALID_FOR: Duration = Duration::from_secs(150);
const EXPIRED_AFTER_MS: i64 = 300_000;
const UPLOAD: &str = ".upload";
const PRUNE: &str = ".prune";

pub(super) struct Lock {
    archive: Archive,
    name: String,
    renewed: Instant,
    /// When it was taken, by the object store's clock.
    pub(super) taken_ms: i64,
    /// The locks of processes that have ended.
    pub(super) expired: Vec<String>,
}

impl Lock {
    /// `None`: retention is running.
    pub(super) fn for_upload(archive: &Archive, holder: Id) -> Result<Option<Self>> {
        Self::take(archive, holder, UPLOAD, PRUNE)
    }

    /// `None`: a backup is being uploaded.
    pub(super) fn for_prune(archive: &Archive, holder: Id) -> Result<Option<Self>> {
        Self::take(archive, holder, PRUNE, UPLOAD)
    }

    /// A holder does one thing at a time, so its own other lock is left from a crash.
    fn take(archive: &Archive, holder: Id, kind: &str, excluded: &str) -> Result<Option<Self>> {
        archive.objects.create_directory()?;
        let own = format!("{LOCKS}/{holder}");
        let (name, renewed) = (format!("{own}{kind}"), Instant::now());
        write(archive, &name)?;
        let mut lock =
            Self { archive: archive.clone(), name, renewed, taken_ms: 0, expired: Vec::new() };
        let locks = archive.objects.list(LOCKS, None, Some)?;
        let Some(now_ms) = locks.iter().find(|it| it.name == lock.name).map(|it| it.modified_ms)
        else {
            let message = format!("{} does not list an object just written", archive.location());
            return Err(Error::new(ErrorKind::Unavailable, message));
        };
        lock.taken_ms = now_ms;
        let is_expired = |it: &&Listed| now_ms.saturating_sub(it.modified_ms) > EXPIRED_AFTER_MS;
        lock.expired = locks.iter().filter(is_expired).map(|it| it.name.clone()).collect();
        let mut held = locks.iter().filter(|it| it.bytes > 0 && !is_expired(it));
        let is_excluded = held.any(|it| it.name.ends_with(excluded) && !it.name.starts_with(&own));
        Ok((!is_excluded).then_some(lock))
    }

    /// Call it before each step that relies on the lock.
    pub(super) fn renew(&mut self) -> Result<()> {
        let now = Instant::now();
        if self.renewed.elapsed() > RENEW_AFTER {
            write(&self.archive, &self.name)?;
            if self.renewed.elapsed() > VALID_FOR {
                let location = self.archive.location();
                let message = format!("{location} is too slow: the lock {} has expired", self.name);
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            self.renewed = now;
        }
        Ok(())
    }
}

fn write(archive: &Archive, name: &str) -> Result<()> {
    archive.objects.put(name, vec![Bytes::from_static(b"held\n")]).wait()
}

impl Drop for Lock {
    /// Where deletes are refused, an empty object means "not held". If that fails too, the lock
    /// expires.
    fn drop(&mut self) {
        let objects = &self.archive.objects;
        if objects.delete(std::slice::from_ref(&self.name)).is_err() {
            drop(objects.put(&self.name, Vec::new()).wait());
        }
    }
}

impl Archive {
    /// When a holder other than `own` last renewed its lock for an upload, by the object store's
    /// clock. The value grows while a backup is being uploaded.
    pub fn last_upload_activity(&self, own: Id) -> Result<Option<i64>> {
        let own = format!("{LOCKS}/{own}{UPLOAD}");
        let is_held = |it: &Listed| it.bytes > 0 && it.name.ends_with(UPLOAD) && it.name != own;
        let times = self.objects.list(LOCKS, None, |it| is_held(&it).then_some(it.modified_ms))?;
        Ok(times.into_iter().max())
    }
}
