//! A small ext4 volume for one test, which can fill it, freeze it or cut its power.
//!
//! Needs root, loop devices and mkfs.ext4. Where they are missing, the test is skipped.

use std::fs::{DirEntry, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::skip::skip;

/// `FS_IOC_SHUTDOWN` and its flag: the file system stops, and what is not on the disk is lost.
const SHUTDOWN: rustix::ioctl::Opcode = 0x8004_587d;
const WITHOUT_LOG_FLUSH: u32 = 2;

/// A file with a file system in it, mounted.
#[derive(Debug)]
pub struct Volume {
    dir: TempDir,
}

impl Volume {
    /// A new volume of this size, or `None` where this machine cannot make one.
    pub fn new(mebibytes: u64, what: &str) -> Option<Self> {
        let dir = tempfile::Builder::new().prefix("ms-volume-").tempdir().expect("a directory");
        let volume = Self { dir };
        let image = volume.image();
        let file = File::create(&image).expect("an image");
        file.set_len(mebibytes << 20).expect("a sparse image");
        std::fs::create_dir(volume.path()).expect("a mount point");
        let made =
            run("mkfs.ext4", &["-q", "-m", "0", &text(&image)]).and_then(|()| volume.mount());
        match made {
            Ok(()) => Some(volume),
            Err(reason) => {
                skip(&format!("{what} needs a loop-mounted ext4 volume (root): {reason}"));
                None
            }
        }
    }

    /// Where it is mounted.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("mounted")
    }

    fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    fn mount(&self) -> Result<(), String> {
        run("mount", &["-t", "ext4", "-o", "loop", &text(&self.image()), &text(&self.path())])
    }

    /// Every write and sync waits until the result is dropped.
    pub fn freeze(&self) -> Frozen {
        let path = text(&self.path());
        run("fsfreeze", &["--freeze", &path]).expect("root can freeze ext4");
        Frozen(path)
    }

    /// Makes the test's own changes survive a power cut.
    pub fn sync(&self) {
        let root = File::open(self.path()).expect("the volume is mounted");
        rustix::fs::syncfs(root).expect("the volume works");
    }

    /// From now on every write fails, and what was not synced is lost.
    pub fn cut_power(&self) {
        let root = File::open(self.path()).expect("the volume is mounted");
        shut_down(&root).expect("ext4 can be shut down by root");
    }

    /// Mounts it again, as after a power cut. No process may have a file open in it.
    pub fn remount(&self) {
        run("umount", &[&text(&self.path())]).expect("no process uses the volume");
        // Another test's mount namespace can keep the failed file system alive, and `mount` would
        // then return to that one.
        if self.has_loop_device() {
            let copy = self.dir.path().join("copy");
            run("cp", &["--sparse=always", &text(&self.image()), &text(&copy)]).expect("a copy");
            std::fs::rename(copy, self.image()).expect("the copy replaces the image");
        }
        self.mount().expect("the volume mounts again");
    }

    fn has_loop_device(&self) -> bool {
        let devices = std::fs::read_dir("/sys/block").into_iter().flatten().flatten();
        let read =
            |device: DirEntry| std::fs::read_to_string(device.path().join("loop/backing_file"));
        devices.flat_map(read).any(|file| file.trim_end() == text(&self.image()))
    }
}

/// The size in bytes of the file system that contains `path`.
pub fn volume_bytes(path: &Path) -> u64 {
    let volume = rustix::fs::statvfs(path).expect("the path exists");
    volume.f_blocks * volume.f_frsize
}

/// A frozen file system. Dropping the value thaws it.
#[derive(Debug)]
pub struct Frozen(String);

impl Drop for Frozen {
    fn drop(&mut self) {
        run("fsfreeze", &["--unfreeze", &self.0]).expect("it is frozen");
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Lazily (-l), because a process of a failed test may still have files open.
        run("umount", &["-l", &text(&self.path())]).ok();
    }
}

#[expect(unsafe_code, reason = "there is no safe call for this ioctl")]
fn shut_down(root: &File) -> rustix::io::Result<()> {
    // SAFETY: FS_IOC_SHUTDOWN reads one u32 through its pointer, which the setter provides.
    unsafe {
        let flag = rustix::ioctl::Setter::<SHUTDOWN, u32>::new(WITHOUT_LOG_FLUSH);
        rustix::ioctl::ioctl(root, flag)
    }
}

fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
