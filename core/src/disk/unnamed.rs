//! Scratch files that are unlinked at once, so that the kernel frees their space when they are
//! closed or the process crashes.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Creates an empty file without a name, on the volume of `directory`.
pub fn create(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!(".scratch-{:x}", rand::random::<u64>()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}
