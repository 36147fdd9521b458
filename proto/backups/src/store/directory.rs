//! Lists backups that are stored in a local directory. The listing of `object_store` is not used,
//! because it fails entirely on a single unrelated entry, such as `lost+found` or a name that is
//! not UTF-8.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// An object in a listing.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    pub(super) name: String,
    pub(super) bytes: u64,
    /// By the object store's clock.
    pub(super) modified_ms: i64,
}

/// Objects are at most this many levels below a cluster's directory. The limit also ends a loop of
/// symbolic links.
const DEPTH_MAX: usize = 4;

/// Whether the name may belong to a backup. This excludes unfinished uploads, whose temporary names
/// contain `#`.
fn is_ours(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b".-".contains(&it))
}

/// Reads the metadata, following symbolic links. Returns `None` if the entry has just been deleted,
/// or is a broken link or a loop of links.
fn existing_metadata(path: &Path) -> io::Result<Option<fs::Metadata>> {
    let is_loop = |error: &io::Error| Errno::from_io_error(error) == Some(Errno::LOOP);
    match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound || is_loop(&error) => Ok(None),
        metadata => metadata.map(Some),
    }
}

/// Returns the name and path of each entry whose name is UTF-8. A missing directory counts as
/// empty. A broken symbolic link in its place is an error, because it may point to a volume that is
/// not mounted.
fn entries(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<(String, PathBuf)>>> {
    let entries = match fs::read_dir(directory) {
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
                && !directory.is_symlink() =>
        {
            None
        }
        entries => Some(entries?),
    };
    let named = |it: fs::DirEntry| Some((it.file_name().into_string().ok()?, it.path()));
    Ok(entries.into_iter().flatten().filter_map(move |entry| entry.map(named).transpose()))
}

pub(super) fn subdirectories(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in entries(directory)? {
        let (name, path) = entry?;
        // An unreadable entry, or a broken link named like a cluster id, may be a cluster's
        // directory. It is returned, so that listing it fails instead of hiding its backups.
        let is_directory = match existing_metadata(&path) {
            Ok(Some(metadata)) => metadata.is_dir(),
            Ok(None) => path.is_symlink() && name.bytes().all(|it| it.is_ascii_hexdigit()),
            Err(_unreadable) => true,
        };
        if is_directory && !name.contains(char::is_control) {
            names.push(name);
        }
    }
    Ok(names)
}

/// Visits the files below `root/name` whose names sort after `after`.
pub(super) fn walk(
    root: &Path,
    name: &str,
    after: &str,
    visit: &mut dyn FnMut(Listed) -> io::Result<()>,
) -> io::Result<()> {
    for entry in entries(&root.join(name))? {
        let (file_name, path) = entry?;
        if !is_ours(&file_name) {
            continue;
        }
        let object_name = format!("{name}/{file_name}");
        let Some(metadata) = existing_metadata(&path)? else { continue };
        // Below a cluster's directory, the name of a directory is a number, or the name of a
        // document whose versions it contains, such as `versions/proof.json`.
        let is_our_directory =
            file_name.bytes().all(|it| it.is_ascii_hexdigit()) || file_name.ends_with(".json");
        let depth = object_name.split('/').count();
        if metadata.is_file() && object_name.as_str() > after {
            let modified_ms =
                metadata.mtime().saturating_mul(1000) + metadata.mtime_nsec() / 1_000_000;
            visit(Listed { name: object_name, bytes: metadata.len(), modified_ms })?;
        } else if metadata.is_dir() && is_our_directory && depth < DEPTH_MAX {
            walk(root, &object_name, after, visit)?;
        }
    }
    Ok(())
}
