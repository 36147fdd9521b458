//! The free space of the data directory's file system, and the member's share of it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use metastore_messages::admin::ObserveResponse;
use sysinfo::{DiskRefreshKind, Disks};

/// The total and the free amount of bytes or of inodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub total: u64,
    /// What a process without privileges may still use.
    pub free: u64,
}

/// A file system, or the member's share of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    pub bytes: Space,
    /// `None` if the file system has no fixed number of inodes (btrfs), or does not report it
    /// (network file systems).
    pub inodes: Option<Space>,
}

impl Space {
    /// The used part in percent, rounded up: only an empty file system has 0.
    pub fn used_percent(self) -> u64 {
        let used = u128::from(self.total.saturating_sub(self.free));
        let percent = (used * 100).div_ceil(u128::from(self.total.max(1)));
        u64::try_from(percent).unwrap_or(u64::MAX)
    }

    /// The space of a member that may use `capacity` bytes (0: no limit) and has used `used`. Its
    /// free space never exceeds the free space of the file system.
    fn within(self, capacity: u64, used: u64) -> Self {
        if capacity == 0 || capacity >= self.total {
            return self;
        }
        Self { total: capacity, free: self.free.min(capacity.saturating_sub(used)) }
    }
}

impl Volume {
    /// The part of the volume that the member may use. `capacity` is
    /// `METASTORE_DISK_CAPACITY_BYTES`. The member's usage is the size of its files plus the
    /// ballast, the files that reserve space.
    pub fn share(&self, response: Option<&ObserveResponse>, capacity: u64) -> Self {
        let disk = response.and_then(|response| response.disk).unwrap_or_default();
        let files = u64::try_from(disk.physical_bytes).unwrap_or(0);
        let used = files.saturating_add(disk.ballast_bytes);
        Self { bytes: self.bytes.within(capacity, used), inodes: self.inodes }
    }
}

/// Measures the file system of `directory`, or of its nearest existing parent if core has not
/// created it yet. The call hangs if the file system does.
///
/// The bytes come from `sysinfo` if it lists the mount. `statvfs` provides the inodes, and the
/// bytes of the other mounts (tmpfs, network file systems, and mounts below `/run`).
pub fn measure(directory: &Path) -> io::Result<Volume> {
    let existing = nearest_existing(directory)?;
    let device = fs::metadata(&existing)?.dev();
    let volume = statvfs(&existing)?;
    Ok(Volume { bytes: bytes_from_sysinfo(device).unwrap_or(volume.bytes), ..volume })
}

fn nearest_existing(directory: &Path) -> io::Result<PathBuf> {
    let absolute = std::path::absolute(directory)?;
    let existing = absolute.ancestors().find(|ancestor| ancestor.exists());
    existing.map(Path::to_path_buf).ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// The bytes of `device` according to `sysinfo`. No other device is queried, because another file
/// system may hang.
fn bytes_from_sysinfo(device: u64) -> Option<Space> {
    let mut disks = Disks::new_with_refreshed_list_specifics(DiskRefreshKind::nothing()).ok()?;
    let disk = disks.iter_mut().find(|disk| disk.id() == Some(device))?;
    disk.refresh_specifics(DiskRefreshKind::nothing().with_storage());
    let space = Space { total: disk.total_space(), free: disk.available_space() };
    Some(space).filter(|space| space.total > 0)
}

fn statvfs(path: &Path) -> io::Result<Volume> {
    let figures = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(figures.f_frsize);
    let inodes = Space { total: figures.f_files, free: figures.f_favail };
    Ok(Volume {
        bytes: Space { total: bytes(figures.f_blocks), free: bytes(figures.f_bavail) },
        inodes: Some(inodes).filter(|inodes| inodes.total > 0),
    })
}

#[cfg(test)]
mod tests {
    use metastore_messages::admin;

    use super::*;

    #[test]
    fn used_is_rounded_up() {
        for (total, free, percent) in [
            (1000, 1000, 0),
            (1000, 999, 1),
            (1000, 250, 75),
            (1000, 0, 100),
            (0, 0, 0),
            (u64::MAX, 0, 100),
        ] {
            assert_eq!(Space { total, free }.used_percent(), percent, "{free} of {total}");
        }
    }

    #[test]
    fn a_capacity_is_a_part_of_the_volume() {
        let volume = Space { total: 1000, free: 600 };
        for (capacity, used, total, free, why) in [
            (0, 100, 1000, 600, "no capacity"),
            (1000, 100, 1000, 600, "the whole volume"),
            (5000, 100, 1000, 600, "more than the volume"),
            (500, 100, 500, 400, "the member's own use counts"),
            (500, 700, 500, 0, "more used than allowed"),
            (900, 100, 900, 600, "other users have the rest"),
        ] {
            assert_eq!(volume.within(capacity, used), Space { total, free }, "{why}");
        }
    }

    #[test]
    fn core_reports_what_it_has_used() {
        let disk = admin::Disk { physical_bytes: 70, ballast_bytes: 30, ..admin::Disk::default() };
        let response = ObserveResponse { disk: Some(disk), ..ObserveResponse::default() };
        let volume = Volume { bytes: Space { total: 1000, free: 127 }, inodes: None };
        let share = |response| volume.share(response, 200).bytes;
        assert_eq!(share(None), Space { total: 200, free: 127 });
        assert_eq!(share(Some(&response)), Space { total: 200, free: 100 });
    }

    #[test]
    fn a_missing_directory_is_measured_at_its_parent() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("not/yet");
        let total = |path| measure(path).unwrap().bytes.total;
        assert_eq!(total(&missing), total(directory.path()));
    }

    #[test]
    fn a_mount_that_sysinfo_does_not_list_is_measured() {
        let volume = measure(Path::new("/proc")).unwrap();
        assert_eq!((volume.bytes.total, volume.inodes), (0, None));
    }
}
