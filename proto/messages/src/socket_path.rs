//! Works around the kernel's limit of 107 bytes for the path of a Unix socket. The admin socket is
//! in the data directory, whose path may be longer.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// The longest path of a Unix socket in bytes, without the terminating NUL.
pub const BYTES_MAX: usize = 107;

/// A path for `bind` and `connect`. It is valid while this value lives.
#[derive(Debug)]
pub struct ShortPath {
    path: PathBuf,
    /// Keeps open the file descriptor to which `path` refers.
    _directory: Option<File>,
}

impl ShortPath {
    /// Uses `socket` itself if it is short enough. Otherwise this opens the socket's directory, and
    /// uses the path `/proc/self/fd/<descriptor>/<name>`.
    pub fn of(socket: &Path) -> io::Result<Self> {
        match (socket.parent(), socket.file_name()) {
            (Some(parent), Some(name)) if socket.as_os_str().len() > BYTES_MAX => {
                let directory = File::open(parent)?;
                let path = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string());
                Ok(Self { path: path.join(name), _directory: Some(directory) })
            }
            _ => Ok(Self { path: socket.to_owned(), _directory: None }),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Connects to a socket, however long its path is.
pub async fn connect(socket: &Path) -> io::Result<tokio::net::UnixStream> {
    let short = ShortPath::of(socket)?;
    tokio::net::UnixStream::connect(short.path()).await
}
