//! Exports a [`RestoreSource`], such as a backup, as a snapshot file in etcd's format, which etcd
//! can restore.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use metastore_domain::Fault;
use rustix::fs::FlockOperation;

use super::progress::{Progress, Stage};
use super::request::RestoreSource;
use super::scratch::Scratch;
use super::sources::{self, Loaded, Purpose};
use crate::disk::directories::remove_if_exists;
use crate::store::directory::sync;
use crate::store::etcd::layout::{MAGIC, PAGE_HEADER_LEN};
use crate::store::etcd::write::{self, Exported};

/// Only the owner may read the file, because it contains all keys and all password hashes.
const MODE: u32 = 0o600;
/// The total in progress reports, because the size of the snapshot is not known in advance.
const UNKNOWN_TOTAL: u64 = 0;

/// Writes the snapshot `file`, which appears only when it is complete and durable. Returns a
/// summary of the snapshot, and warnings about data that may be missing. This function blocks.
///
/// The snapshot is first written to `FILE.part`, from a temporary store in
/// `FILE.metastore-scratch`. If a crash leaves these behind, the next export replaces them.
pub fn export(
    source: &RestoreSource,
    file: &Path,
    progress: &dyn Fn(Progress),
) -> Result<(Exported, Vec<String>), Fault> {
    let part = with_suffix(file, ".part");
    let scratch = with_suffix(file, ".metastore-scratch");
    sources::refuse_inside(source, file)?;
    sources::refuse_inside(source, &part)?;
    check_target(file)?;
    let out = create_locked(&part)?;
    let written = write_part(source, &out, &part, Scratch { path: &scratch, progress });
    let outcome = written.and_then(|summary| rename_durably(&part, file).map(|()| summary));
    // If this fails, the next export removes the directory.
    drop(remove_if_exists(&scratch));
    if outcome.is_err() {
        drop(fs::remove_file(&part));
    }
    outcome
}

fn rename_durably(part: &Path, file: &Path) -> Result<(), Fault> {
    fs::rename(part, file).map_err(|error| unwritable(file, &error))?;
    // The parent of a bare file name is the empty path, which cannot be opened.
    let parent = file.parent().filter(|it| !it.as_os_str().is_empty());
    sync(parent.unwrap_or(Path::new(".")))
}

/// Refuses a name that promises compression, and an existing file that is neither empty nor an
/// earlier snapshot.
fn check_target(file: &Path) -> Result<(), Fault> {
    let name = file.display();
    if file.extension().is_some_and(|it| it == "gz") {
        return Err(Fault::setting(format!(
            "{name}: export does not compress; leave .gz out, and run gzip afterwards"
        )));
    }
    match file.symlink_metadata() {
        // The rename would replace a device, or a link such as /dev/stdout.
        Ok(metadata) if !metadata.is_file() => {
            Err(Fault::setting(format!("{name}: it is not a regular file; name a new file")))
        }
        Ok(metadata) if metadata.len() > 0 && !is_snapshot(file) => Err(Fault::in_use(format!(
            "{name}: it exists, and is not a snapshot; remove it, or name a new file"
        ))),
        _ => Ok(()),
    }
}

fn is_snapshot(file: &Path) -> bool {
    let mut magic = [0; 4];
    let read = File::open(file).and_then(|it| it.read_exact_at(&mut magic, PAGE_HEADER_LEN as u64));
    read.is_ok() && u32::from_le_bytes(magic) == MAGIC
}

/// Loads the source into `scratch`, and writes the snapshot to the open `file`, which is at `path`.
fn write_part(
    source: &RestoreSource,
    file: &File,
    path: &Path,
    scratch: Scratch<'_>,
) -> Result<(Exported, Vec<String>), Fault> {
    remove_if_exists(scratch.path)?;
    let created = fs::DirBuilder::new().mode(0o700).create(scratch.path);
    created.map_err(|error| unwritable(scratch.path, &error))?;
    let Loaded { store, warnings, .. } = sources::load(source, Purpose::History, scratch)?;
    let mut out = BufWriter::with_capacity(1 << 20, ProgressWriter { file, scratch, bytes: 0 });
    scratch.report(Stage::Exporting, 0, UNKNOWN_TOTAL);
    let exported = write::export(&store, scratch.path, &mut out)?;
    out.flush().and_then(|()| file.sync_all()).map_err(|error| unwritable(path, &error))?;
    Ok((exported, warnings))
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Creates or empties the file at `path`, and locks it against other exports.
fn create_locked(path: &Path) -> Result<File, Fault> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(MODE).custom_flags(libc::O_NOFOLLOW);
    let file = options.open(path).map_err(|error| unwritable(path, &error))?;
    let locked = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive);
    // Any other error is ignored, and the export then runs without the lock.
    if locked == Err(rustix::io::Errno::WOULDBLOCK) {
        let path = path.display();
        return Err(Fault::in_use(format!("{path}: another export writes it; wait for that one")));
    }
    // The file is emptied only now, because until here another export might have been writing it.
    let emptied = file.set_permissions(PermissionsExt::from_mode(MODE)).and(file.set_len(0));
    emptied.map(|()| file).map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &io::Error) -> Fault {
    Fault::unusable(format!("{}: cannot write: {error}; choose another place", path.display()))
}

/// Writes to `file`, and reports the number of written bytes as progress.
struct ProgressWriter<'r> {
    file: &'r File,
    scratch: Scratch<'r>,
    bytes: u64,
}

impl Write for ProgressWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.bytes += written as u64;
        self.scratch.report(Stage::Exporting, self.bytes, UNKNOWN_TOTAL);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
