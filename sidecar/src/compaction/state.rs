//! What the sidecar knows of compaction, for reports and metrics.

use std::time::{Duration, SystemTime};

use metastore_messages::words;
use metastore_settings::CompactionSettings;
use thiserror::Error;

use crate::admin::client::CoreError;

/// The state of compaction, which the scheduler publishes after each change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionState {
    /// Whether automatic compaction is on.
    pub enabled: bool,
    /// The newest run.
    pub last: Option<Run>,
    /// The end of the newest run that compacted, or had nothing to do.
    pub last_success: Option<SystemTime>,
    /// When the next run is due; `None` while compaction is off. A time in the past means that the
    /// run waits until the reason to skip it has ended.
    pub next_due: Option<SystemTime>,
    /// Revisions that a run would remove now; `None` before core has answered.
    pub lag: Option<u64>,
    /// Whether this follower's sidecar compacts because the leader has no sidecar.
    pub stands_in: bool,
}

/// A finished run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub outcome: Outcome,
    pub ended: SystemTime,
    /// The duration of core's compaction.
    pub took: Duration,
}

/// The result of a run. [`Outcome::result`] gives its metric label, and `Display` a sentence.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Outcome {
    #[error("compacted to revision {revision}, {removed} revisions removed")]
    Compacted {
        /// The oldest readable revision afterwards.
        revision: i64,
        /// Revisions that are no longer readable.
        removed: u64,
    },
    /// The policy keeps all revisions.
    #[error("nothing to do")]
    Nothing,
    #[error("skipped: {0}")]
    Skipped(Skip),
    #[error("failed: {0}")]
    Failed(CoreError),
}

impl Outcome {
    /// All values of [`Outcome::result`].
    pub const RESULTS: [&str; 4] = ["compacted", "nothing", "skipped", "failed"];

    /// The label of metrics.
    pub fn result(&self) -> &'static str {
        let [compacted, nothing, skipped, failed] = Self::RESULTS;
        match self {
            Self::Compacted { .. } => compacted,
            Self::Nothing => nothing,
            Self::Skipped(_) => skipped,
            Self::Failed(_) => failed,
        }
    }

    /// Whether the run compacted history, or found nothing to compact.
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Compacted { .. } | Self::Nothing)
    }
}

/// Why a run did not compact.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Skip {
    #[error("core is not ready: {0}")]
    NotReady(String),
    #[error("this member is not the leader")]
    NotLeader,
    #[error("core has {0} committed entries to apply")]
    Behind(u64),
    #[error("a standby follows the compactions of its source")]
    Standby,
}

impl Skip {
    /// All values of [`Skip::reason`].
    pub const REASONS: [&str; 4] = ["not_ready", "not_leader", "behind", "standby"];

    /// The label of metrics.
    pub fn reason(&self) -> &'static str {
        let [not_ready, not_leader, behind, standby] = Self::REASONS;
        match self {
            Self::NotReady(_) => not_ready,
            Self::NotLeader => not_leader,
            Self::Behind(_) => behind,
            Self::Standby => standby,
        }
    }
}

/// Describes which history is kept, and how often compaction runs.
pub fn policy_in_words(settings: &CompactionSettings) -> String {
    if !settings.auto_compact {
        return "off: history stays until a client compacts it".to_owned();
    }
    let revisions = match settings.keep_revisions.unsigned_abs() {
        1 => "the newest revision".to_owned(),
        number => format!("the newest {} revisions", words::count(number)),
    };
    let time = match settings.keep_duration {
        Duration::ZERO => String::new(),
        window => format!(" and the last {}", words::duration(window)),
    };
    format!("keep {revisions}{time}; run every {}", words::duration(settings.check_interval))
}
