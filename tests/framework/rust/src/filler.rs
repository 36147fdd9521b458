//! Plays another program that takes space and inodes of the volume, and gives them back.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

const CHUNK: usize = 1 << 20;
/// 1 MiB stays free even when the volume is filled: the file system needs it to create the file.
const REST: u64 = 1 << 20;

/// Bytes that are free on a volume.
pub fn free_bytes(volume: &Path) -> u64 {
    let figures = statvfs(volume).unwrap();
    figures.f_bavail * figures.f_frsize
}

fn file(volume: &Path) -> PathBuf {
    volume.join("others")
}

/// Writes a file at this rate, in bytes a second, until the volume is full.
pub fn fill_slowly(volume: &Path, rate: u64) -> JoinHandle<()> {
    let mut file = File::create(file(volume)).unwrap();
    std::thread::spawn(move || {
        let start = Instant::now();
        let chunk = vec![7; CHUNK];
        for written in 1.. {
            if file.write_all(&chunk).is_err() {
                return;
            }
            // This keeps the rate. It does not wait for a condition.
            let due = Duration::from_secs_f64(f64::from(written) * CHUNK as f64 / rate as f64);
            sleep(due.saturating_sub(start.elapsed()));
        }
    })
}

/// Fills the volume at once until `left` bytes (at least 1 MiB) are free. Replaces an earlier fill.
pub fn fill_at_once(volume: &Path, left: u64) {
    let file = File::create(file(volume)).unwrap();
    let bytes = free_bytes(volume).saturating_sub(left.max(REST));
    if bytes > 0 {
        fallocate(&file, FallocateFlags::empty(), 0, bytes).unwrap();
    }
}

/// Takes every inode that is free now, but not those that core frees from its ballast meanwhile.
pub fn use_up_inodes(volume: &Path) {
    let dir = file(volume);
    std::fs::create_dir(&dir).unwrap();
    for number in 0..statvfs(volume).unwrap().f_ffree {
        if File::create(dir.join(number.to_string())).is_err() {
            return;
        }
    }
}

/// Gives back the inode with this number of those that [`use_up_inodes`] has taken.
pub fn free_inode(volume: &Path, number: usize) {
    std::fs::remove_file(file(volume).join(number.to_string())).unwrap();
}

/// Gives everything back.
pub fn free(volume: &Path) {
    let path = file(volume);
    if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }.unwrap();
}
