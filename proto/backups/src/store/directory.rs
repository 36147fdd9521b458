//! Lists a local directory. `object_store` would fail for one foreign entry, such as `lost+found`
//! or a name that is not UTF-8.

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

/// Objects are at most this far below a cluster's directory. The limit also ends a loop of links.
const DEPTH_MAX: usize = 4;

/// Our names consist of these characters. An upload has a `#` in its name until it is complete.
fn is_ours(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b".-".contains(&it))
}

/// Follows links. `None`: the entry was deleted meanwhile, or is a broken link or a loop of links.
fn metadata(path: &Path) -> io::Result<Option<fs::Metadata>> {
    let is_loop = |error: &io::Error| Errno::from_io_error(error) == Some(Errno::LOOP);
    match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound || is_loop(&error) => Ok(None),
        about => about.map(Some),
    }
}

/// A missing directory is empty. A broken link in its place may lead to a volume that is not
/// mounted, and is an error.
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
        // An entry that cannot be examined may be a cluster's directory, whose listing then fails.
        let is_directory = match metadata(&path) {
            Ok(Some(about)) => about.is_dir(),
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
        let (last, path) = entry?;
        if !is_ours(&last) {
            continue;
        }
        let name = format!("{name}/{last}");
        let Some(about) = metadata(&path)? else { continue };
        // Below the top, the names of our directories are numbers, or those of documents.
        let is_our_directory =
            last.bytes().all(|it| it.is_ascii_hexdigit()) || last.ends_with(".json");
        if about.is_file() && name.as_str() > after {
            let modified_ms = about.mtime().saturating_mul(1000) + about.mtime_nsec() / 1_000_000;
            visit(Listed { name, bytes: about.len(), modified_ms })?;
        } else if about.is_dir() && is_our_directory && name.split('/').count() < DEPTH_MAX {
            walk(root, &name, after, visit)?;
        }
    }
    Ok(())
}
