//! Queries the operating system about a volume: its size, its free space, and whether it is
//! writable.

use std::path::Path;

use metastore_domain::Fault;
use metastore_messages::free_space::keep_free_bytes;

/// Whether this process may write to `path`: it has the permission, and the volume is not
/// read-only.
pub fn is_writable(path: &Path) -> bool {
    let has_permission = rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    has_permission
        && rustix::fs::statvfs(path)
            .is_ok_and(|volume| !volume.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
}

/// The size in bytes of the volume with `path`; 0 when that is unknown.
pub fn volume_bytes(path: &Path) -> u64 {
    rustix::fs::statvfs(path).map_or(0, |volume| volume.f_blocks.saturating_mul(volume.f_frsize))
}

/// The free bytes of the volume with `path`; 0 when that is unknown.
pub fn free_bytes(path: &Path) -> u64 {
    rustix::fs::statvfs(path).map_or(0, |volume| volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// Returns an error unless the volume with `path` has `bytes` free, in addition to the reserve that
/// a running core keeps free.
pub fn check_space(path: &Path, bytes: u64) -> Result<(), Fault> {
    let volume = volume_bytes(path);
    let free = free_bytes(path);
    let needed = bytes.saturating_add(keep_free_bytes(volume));
    // Some file systems report no size. The check is then skipped.
    if volume == 0 || free >= needed {
        return Ok(());
    }
    Err(Fault::full(format!(
        "{}: the data needs {needed} bytes, and the volume has {free} free; free space or enlarge \
         the volume",
        path.display()
    )))
}

/// Returns the total number of inodes and the number of free inodes of the volume with `path`.
/// Returns `None` if the file system does not count inodes, or if the query fails.
pub fn inodes(path: &Path) -> Option<(u64, u64)> {
    let volume = rustix::fs::statvfs(path).ok()?;
    (volume.f_files > 0).then_some((volume.f_files, volume.f_favail))
}

/// Whether the kernel can write a part of a file on this volume without a full sync. ZFS cannot.
pub fn syncs_ranges(path: &Path) -> bool {
    const ZFS: rustix::fs::FsWord = 0x2fc1_2fc1;
    !rustix::fs::statfs(path).is_ok_and(|volume| volume.f_type == ZFS)
}
