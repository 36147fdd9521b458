//! Writes the log to a file, and rotates that file. A line is never split between two files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use file_rotate::compression::Compression;
use file_rotate::suffix::{AppendTimestamp, FileLimit};
use file_rotate::{ContentLimit, FileRotate};
use flate2::write::GzEncoder;
use metastore_settings::LogRotation;

/// Audit lines name users and keys, so other users may not read the log.
const MODE: u32 = 0o640;

pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    /// The size of the file when it was opened, plus the lines since then. Each attempt to rotate
    /// resets it.
    file_bytes: u64,
    rotation: Option<LogRotation>,
    /// The thread that compresses and removes rotated files. That takes seconds, and the log must
    /// not wait for it. The next rotation is postponed until this thread has finished.
    compressing: Option<JoinHandle<()>>,
}

impl LogFile {
    pub(super) fn open(path: &Path, rotation: Option<LogRotation>) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        if rotation.is_some()
            && let Some(directory) = path.parent()
        {
            fs::create_dir_all(directory)?;
        }
        let file = open_for_append(&path)?;
        let found = file.metadata()?;
        if rotation.is_some() && !found.is_file() {
            return Err(io::Error::other("only a regular file can be rotated"));
        }
        Ok(Self { path, file, file_bytes: found.len(), rotation, compressing: None })
    }

    /// Counts a line of `line_len` bytes, and returns the file to which the caller must write it.
    /// Rotates the file first if the line would exceed the size limit.
    pub(super) fn prepare_line(&mut self, line_len: usize) -> &File {
        let line_bytes = line_len as u64;
        if let Some(rotation) = self.rotation
            && self.file_bytes + line_bytes > rotation.bytes_max
            && self.compressing.as_ref().is_none_or(JoinHandle::is_finished)
        {
            // The count is reset even if the rotation fails, so that not every line tries again.
            self.file_bytes = 0;
            if let Err(error) = self.rotate(rotation) {
                report(&self.path, &error);
            }
        }
        self.file_bytes += line_bytes;
        &self.file
    }

    fn rotate(&mut self, rotation: LogRotation) -> io::Result<()> {
        // `FileRotate` panics if it cannot list the directory or open the file, so both are tried
        // first. It also assumes that no file was moved since it listed the directory, so each
        // rotation creates a new `FileRotate`.
        fs::read_dir(self.path.parent().unwrap_or(&self.path))?;
        open_for_append(&self.path)?;
        let limit = rotation.files_max.map_or(FileLimit::Unlimited, FileLimit::MaxFiles);
        let suffix = AppendTimestamp::default(limit);
        let options = Some(append_options());
        let mut files =
            FileRotate::new(&self.path, suffix, ContentLimit::None, Compression::None, options);
        let rotated = files.rotate();
        // The file is opened again even after an error, because it may already have been renamed.
        self.file = open_for_append(&self.path)?;
        rotated?;
        let rotated_paths = files.log_paths();
        let tidy_all = move || {
            for path in rotated_paths {
                if let Err(error) = remove_or_compress(&path, rotation) {
                    report(&path, &error);
                }
            }
        };
        self.compressing =
            Some(std::thread::Builder::new().name("log".to_owned()).spawn(tidy_all)?);
        Ok(())
    }
}

fn append_options() -> fs::OpenOptions {
    File::options().create(true).append(true).mode(MODE).clone()
}

fn open_for_append(path: &Path) -> io::Result<File> {
    append_options().open(path)
}

/// Removes a rotated file that is too old, or compresses it.
fn remove_or_compress(path: &Path, rotation: LogRotation) -> io::Result<()> {
    let age = path.metadata()?.modified()?.elapsed().unwrap_or_default();
    if rotation.age_max.is_some_and(|age_max| age > age_max) {
        return fs::remove_file(path);
    }
    if !rotation.compress || path.extension().is_some_and(|it| it == "gz") {
        return Ok(());
    }
    // This replaces what an interrupted compression has left.
    let target = path.with_added_extension("gz");
    let file = File::options().create(true).write(true).truncate(true).mode(MODE).open(target)?;
    let mut encoder = GzEncoder::new(file, flate2::Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}

/// Reports a failed rotation on standard error, because the log cannot report its own failure.
fn report(path: &Path, error: &io::Error) {
    drop(writeln!(io::stderr(), "metastore-core: cannot rotate {}: {error}", path.display()));
}
