//! A full pipe as a program's standard error, as when the container runtime hangs.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use tempfile::TempDir;

#[derive(Debug)]
pub struct UnreadLog {
    pipe: File,
    read: Vec<u8>,
    dir: TempDir,
}

impl UnreadLog {
    pub fn full() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("pipe");
        let flags = OFlags::NONBLOCK.bits().cast_signed();
        mkfifoat(CWD, &path, Mode::RWXU).expect("a pipe");
        let pipe = File::options().read(true).write(true).custom_flags(flags).open(path);
        let mut pipe = pipe.expect("the pipe opens");
        while pipe.write(&[b'\n'; 4096]).is_ok() {}
        Self { pipe, read: Vec::new(), dir }
    }

    /// The shell command that redirects standard error to the pipe.
    pub fn redirection(&self) -> String {
        format!("exec 2>'{}/pipe'", self.dir.path().display())
    }

    /// Empties the pipe, and returns everything that was read so far.
    pub fn read(&mut self) -> String {
        // It ends with "would block".
        self.pipe.read_to_end(&mut self.read).ok();
        String::from_utf8_lossy(&self.read).into_owned()
    }
}
