//! The destination of a snapshot: it is assembled in `incoming/state`, and installed by a rename.
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | the files arrive in `incoming/state`, and every block is verified | complete tables stay, and the other files are fetched again (`tables.rs`) |
//! | `incoming/COMPLETE` is written | the next start continues |
//! | a log that lacks the snapshot's applied entry is reset to follow it; term and vote stay | the next start repeats this |
//! | `incoming/state` becomes `state` | the rest of `incoming` is removed |
//!
//! A member that has data never installs a snapshot without `COMPLETE`.

use std::fs;
use std::path::{Path, PathBuf};

use metastore_proto::data_dir::CHECKPOINTS;

use crate::disk::directories::{create_durably, remove_if_exists};
use crate::disk::faults::io_fault;
use crate::disk::volume::free_bytes;
use crate::domain::Fault;
use crate::store::directory::{Directory, make_mark, remove_mark};
use crate::store::engine::rocks::verify_closed;

/// Free bytes that RocksDB may need to open the current state, and to flush once.
const OPENING_BYTES: u64 = 128 << 20;

/// A file in `incoming` that tells the next start what to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marker {
    /// The member's data differs from the majority's, and must not be served.
    Differs,
    /// As `Differs`, and the log is wrong, too.
    Diverged,
    /// The member's files are damaged. The file lists the other members' URLs.
    Damaged,
    /// The snapshot is verified and opens: it is ready to be installed.
    Complete,
}

impl Marker {
    /// In the order of removal. `Complete` is last: any other marker without it requests a
    /// snapshot.
    const ALL: [Self; 4] = [Self::Differs, Self::Diverged, Self::Damaged, Self::Complete];

    fn file_name(self) -> &'static str {
        match self {
            Self::Differs => "DIFFERS",
            Self::Diverged => "DIVERGED",
            Self::Damaged => "DAMAGED",
            Self::Complete => "COMPLETE",
        }
    }
}

/// The directory `incoming`. It need not exist.
#[derive(Debug, Clone)]
pub struct Incoming {
    path: PathBuf,
}

impl Incoming {
    pub fn of(data_dir: &Path) -> Self {
        Self { path: data_dir.join("incoming") }
    }

    /// Creates the directory if it is missing. Durable on return.
    pub fn create(&self) -> Result<(), Fault> {
        create_durably(&self.path).map_err(|error| io_fault(&self.path, "create", &error))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of the snapshot's files.
    pub fn state(&self) -> PathBuf {
        self.path.join("state")
    }

    pub fn has(&self, marker: Marker) -> bool {
        self.path.join(marker.file_name()).exists()
    }

    /// Durable on return.
    pub fn mark(&self, marker: Marker) -> Result<(), Fault> {
        make_mark(&self.path, marker.file_name())
    }

    /// A crash may bring the marker back.
    pub fn unmark(&self, marker: Marker) -> Result<(), Fault> {
        remove_mark(&self.path, marker.file_name())
    }

    /// Writes [`Marker::Damaged`]. The file is durable on return. Its content need not be: the
    /// settings have the URLs, too.
    pub fn mark_damaged(&self, peer_urls: &[String]) -> Result<(), Fault> {
        self.create()?;
        self.mark(Marker::Damaged)?;
        let path = self.path.join(Marker::Damaged.file_name());
        fs::write(&path, peer_urls.join("\n")).map_err(|error| io_fault(&path, "write", &error))
    }

    /// The URLs of [`Self::mark_damaged`]; none if they cannot be read.
    pub fn recorded_urls(&self) -> Vec<String> {
        let text = fs::read_to_string(self.path.join(Marker::Damaged.file_name()));
        text.unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// The size of the files that have arrived.
    pub fn received_bytes(&self) -> u64 {
        let files = fs::read_dir(self.state()).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }

    /// The space for a snapshot. Files of an earlier attempt count: they are reused or removed.
    pub fn available_bytes(&self) -> u64 {
        free_bytes(&self.path) + self.received_bytes()
    }

    /// Reads and checks every block of the snapshot. This may take minutes.
    pub fn verify(&self) -> Result<(), Fault> {
        verify_closed(&self.state())
    }

    /// Removes the snapshot's files, and keeps the markers. If that fails, a later transfer or
    /// start removes them.
    pub fn discard(&self) {
        drop(fs::remove_dir_all(self.state()));
    }

    /// Installs the snapshot if it is complete, and removes markers and leftover checkpoints. To be
    /// called at each start, before the data is opened. A partial snapshot stays for the next
    /// transfer, unless the disk is nearly full.
    ///
    /// `move_log` must durably make the raft log continue after the snapshot, or return `false` if
    /// the snapshot is too old for the log. It is called again after a crash.
    pub fn install(
        &self,
        directory: &Directory,
        move_log: impl FnOnce() -> Result<bool, Fault>,
    ) -> Result<(), Fault> {
        let (new, is_complete) = (self.state(), self.has(Marker::Complete));
        if is_complete && new.exists() {
            if move_log()? {
                self.replace_state(directory)?;
                tracing::info!("this member has installed a snapshot");
            } else {
                tracing::info!("this member has caught up without the snapshot");
            }
        }
        // Markers go first, so that a crash cannot leave a half-deleted snapshot marked.
        Marker::ALL.into_iter().try_for_each(|marker| self.unmark(marker))?;
        // On a full disk the current state needs the space.
        if is_complete || !new.exists() || free_bytes(&self.path) < OPENING_BYTES {
            remove_if_exists(&self.path)?;
        }
        remove_if_exists(&directory.path().join(CHECKPOINTS))
    }

    /// Replaces `state/` with the snapshot; the log must already continue after it. Durable on
    /// return. A crash during the call may leave `state/` missing or incomplete, with the only
    /// complete state in `incoming`.
    pub fn replace_state(&self, directory: &Directory) -> Result<(), Fault> {
        let (new, state) = (self.state(), directory.state());
        remove_if_exists(&state)?;
        fs::rename(&new, &state).map_err(|error| io_fault(&new, "rename", &error))?;
        directory.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A data directory whose state is the file `old`, and whose snapshot is the file `new`.
    fn with_snapshot(path: &Path, markers: &[Marker]) -> (Directory, Incoming) {
        let (directory, incoming) = (Directory::take(path).unwrap(), Incoming::of(path));
        for (state, name) in [(directory.state(), "old"), (incoming.state(), "new")] {
            fs::create_dir_all(&state).unwrap();
            fs::write(state.join(name), "").unwrap();
        }
        for marker in markers {
            incoming.mark(*marker).unwrap();
        }
        (directory, incoming)
    }

    #[test]
    fn markers_keep_their_released_file_names() {
        let names = Marker::ALL.map(Marker::file_name);
        assert_eq!(names, ["DIFFERS", "DIVERGED", "DAMAGED", "COMPLETE"]);
    }

    #[test]
    fn a_complete_snapshot_replaces_the_state_after_the_log_has_moved() {
        let dir = tempfile::tempdir().unwrap();
        let (directory, incoming) = with_snapshot(dir.path(), &Marker::ALL);
        let old = directory.state().join("old");
        incoming.install(&directory, || Ok(old.exists())).unwrap();
        assert!(directory.state().join("new").exists());
        assert!(!old.exists() && !incoming.path().exists());
    }

    #[test]
    fn a_snapshot_that_is_too_old_for_the_log_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (directory, incoming) = with_snapshot(dir.path(), &[Marker::Complete]);
        incoming.install(&directory, || Ok(false)).unwrap();
        assert!(directory.state().join("old").exists() && !incoming.path().exists());
    }

    #[test]
    fn a_partial_snapshot_is_not_installed() {
        let dir = tempfile::tempdir().unwrap();
        let (directory, incoming) = with_snapshot(dir.path(), &[Marker::Damaged]);
        incoming.install(&directory, || panic!("the log must not move")).unwrap();
        assert!(directory.state().join("old").exists() && !incoming.has(Marker::Damaged));
    }
}
