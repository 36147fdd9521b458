//! The progress reports of the commands that read a source: restore, export, verify, inspect and
//! undo.

use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stage {
    /// Lists the backups, and finds those for the requested time or revision.
    Listing,
    /// Waits for an object store that does not respond. The string is the reason.
    Waiting(String),
    Downloading,
    Unpacking,
    Checking,
    /// Replays the log entries that were uploaded after the backup.
    Applying,
    Importing,
    Copying,
    Exporting,
    Scanning,
    Comparing,
    Writing,
    /// An undo waits this long, and then checks that the keys that it has put back still exist.
    Confirming(Duration),
}

impl Stage {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Listing => "listing",
            Self::Waiting(_) => "waiting for the object store",
            Self::Downloading => "downloading",
            Self::Unpacking => "unpacking",
            Self::Checking => "checking",
            Self::Applying => "applying",
            Self::Importing => "importing",
            Self::Copying => "copying",
            Self::Exporting => "exporting",
            Self::Scanning => "scanning",
            Self::Comparing => "comparing",
            Self::Writing => "writing",
            Self::Confirming(_) => "confirming",
        }
    }
}

/// `done` and `total` are bytes, and begin at 0 in each stage. `total` is 0 if it is not known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    pub stage: Stage,
    pub done: u64,
    pub total: u64,
}

impl From<Stage> for Progress {
    fn from(stage: Stage) -> Self {
        Self { stage, done: 0, total: 0 }
    }
}
