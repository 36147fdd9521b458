//! Scratch files whose space is free again when they are closed, also after a crash.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// An empty file without a name, on the volume of `directory`.
pub fn create(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!(".scratch-{:x}", rand::random::<u64>()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}
