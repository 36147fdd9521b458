//! Receives a snapshot from another member. The snapshot is assembled in `incoming/state`, below
//! the data directory, and installed by a rename.
//!
//! | step | if a crash follows the step |
//! |---|---|
//! | the files arrive in `incoming/state`, and every block is verified | complete SST files stay, and the other files are fetched again (`tables.rs`) |
//! | `incoming/COMPLETE` is written | the next start continues the installation |
//! | if the raft log lacks the snapshot's applied entry, it is reset to continue after that entry; term and vote stay, unless the snapshot's term is newer | the next start repeats this step |
//! | `incoming/state` becomes `state` | the rest of `incoming` is removed |
//!
//! A member that has data never installs a snapshot without `COMPLETE`.

use std::fs;
use std::path::{Path, PathBuf};

use metastore_domain::Fault;
use metastore_messages::failpoints::Failpoint;

use crate::disk::faults::io_fault;
use crate::disk::volume::free_bytes;
use crate::store::directory::{Name, Record, Stage};
use crate::store::engine::rocks::verify_closed;

/// Free bytes that RocksDB may need to open the current state, and to flush once.
const OPENING_BYTES: u64 = 128 << 20;

/// The directory `incoming`. It need not exist. Its markers tell the next start what to do:
///
/// | marker | meaning |
/// |---|---|
/// | `DIFFERS` | the member's data differs from the majority's, and must not be served |
/// | `DIVERGED` | like `DIFFERS`, but the raft log is wrong too |
/// | `DAMAGED` | the member's files are damaged; the file lists the other members' URLs |
/// | `COMPLETE` | the snapshot is verified and opens: it is ready to be installed |
#[derive(Debug, Clone)]
pub struct Incoming {
    /// The directory as a *stage*: a place where new data is assembled before it is swapped in.
    pub stage: Stage,
}

impl Incoming {
    pub fn of(data_dir: &Path) -> Self {
        Self { stage: Stage::of(data_dir, Name::Incoming) }
    }

    /// The directory of the snapshot's files.
    pub fn state(&self) -> PathBuf {
        self.stage.path().join(Name::State)
    }

    /// Creates the directory, and writes a marker. Durable on return.
    pub fn mark(&self, marker: Name) -> Result<(), Fault> {
        self.stage.create()?;
        self.stage.record(marker).mark()
    }

    /// Writes the marker `DAMAGED` with the other members' URLs. On return, the marker's existence
    /// is durable. The URLs are not synced, because the settings also contain them.
    pub fn mark_damaged(&self, peer_urls: &[String]) -> Result<(), Fault> {
        self.mark(Name::Damaged)?;
        let path = self.stage.record(Name::Damaged).path();
        fs::write(&path, peer_urls.join("\n")).map_err(|error| io_fault(&path, "write", &error))
    }

    /// The URLs that [`Self::mark_damaged`] has written. Empty if they cannot be read.
    pub fn recorded_urls(&self) -> Vec<String> {
        let text = self.stage.record(Name::Damaged).text().unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// The file with the URL of the member that has sent the partial snapshot. It is stored among
    /// the received files, so it is removed together with them.
    pub fn sender(&self) -> Record {
        Record::of(&self.state(), Name::Sender)
    }

    /// The size of the files that have arrived.
    pub fn received_bytes(&self) -> u64 {
        let Ok(files) = fs::read_dir(self.state()) else { return 0 };
        files.flatten().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }

    /// The space that is available for a snapshot. It includes the files of an earlier attempt,
    /// because they are either reused or removed.
    pub fn available_bytes(&self) -> u64 {
        free_bytes(self.stage.path()) + self.received_bytes()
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

    /// Cleans up at startup. A partial snapshot stays for the next transfer, unless its space is
    /// needed to open the current state.
    pub fn tidy(&self) -> Result<(), Fault> {
        let is_partial = self.stage.has(Name::State) && !self.stage.has(Name::Complete);
        if is_partial && free_bytes(self.stage.path()) < OPENING_BYTES {
            self.stage.discard(&[Name::State])?;
        }
        self.stage.remove_if_empty();
        Ok(())
    }

    /// Installs the complete snapshot, and removes the markers. A crash during the call may leave
    /// `state/` missing or incomplete, with the only complete state in `incoming`.
    ///
    /// `move_log` must durably make the raft log continue after the snapshot, or return `false` if
    /// the snapshot is too old for the log. It is called again after a crash.
    pub fn install(&self, move_log: impl FnOnce() -> Result<bool, Fault>) -> Result<(), Fault> {
        if self.stage.has(Name::State) {
            let has_moved_log = move_log()?;
            if has_moved_log {
                Failpoint::SnapshotLogMoved.reach();
                self.stage.swap_in([Name::State])?;
                Failpoint::SnapshotInstalled.reach();
                tracing::info!("this member has installed a snapshot");
            } else {
                tracing::info!("this member has caught up without the snapshot");
            }
        }
        self.stage.remove()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::directory::Directory;

    const MARKERS: [Name; 4] = [Name::Differs, Name::Diverged, Name::Damaged, Name::Complete];

    /// A data directory whose state is the file `old`, and whose snapshot is the file `new`.
    fn with_snapshot(path: &Path, markers: &[Name]) -> (Directory, Incoming) {
        let directory = Directory::take(path).unwrap();
        let incoming = Incoming::of(path);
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
        let names = MARKERS.map(Name::as_str);
        assert_eq!(names, ["DIFFERS", "DIVERGED", "DAMAGED", "COMPLETE"]);
    }

    #[test]
    fn a_complete_snapshot_replaces_the_state_after_the_log_has_moved() {
        let dir = tempfile::tempdir().unwrap();
        let (directory, incoming) = with_snapshot(dir.path(), &MARKERS);
        let old = directory.state().join("old");
        incoming.install(|| Ok(old.exists())).unwrap();
        assert!(directory.state().join("new").exists());
        assert!(!old.exists() && !incoming.stage.exists());
    }

    #[test]
    fn a_snapshot_that_is_too_old_for_the_log_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (directory, incoming) = with_snapshot(dir.path(), &[Name::Complete]);
        incoming.install(|| Ok(false)).unwrap();
        assert!(directory.state().join("old").exists() && !incoming.stage.exists());
    }
}
