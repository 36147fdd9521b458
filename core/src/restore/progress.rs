//! How far a restore has come.

use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stage {
    /// Reads the listing, and finds the moment.
    Listing,
    /// For an object store that does not respond, with the reason.
    Waiting(String),
    Downloading,
    Unpacking,
    Checking,
    /// The stored log.
    Applying,
    Importing,
    Copying,
    Exporting,
    Scanning,
    Comparing,
    Writing,
    /// An undo waits this long before it checks that its keys have stayed.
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
