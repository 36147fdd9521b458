//! The state that a standby's background tasks (`server/standby/`) share with the request handlers.
//!
//! A standby is a live copy of another cluster, its *source*, and may forward its clients' requests
//! there. [`Following`] records the lag and the failures of the copying. `standby_metrics.rs`
//! renders them as metrics, and `take_over_calls.rs` contains the state of a take-over.

use std::collections::BTreeMap;

use metastore_domain::role::{Phase, Stop};
use metastore_domain::standby::{Forwarded, Lag};
use metastore_messages::admin as pb;
use metastore_settings::FollowSettings;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::clock;
use crate::replica::MemberStatus;
use crate::source::{Link, Token};

/// The remedy in messages about a standby that can no longer follow its source.
pub const NEW_COPY: &str = "to make a new copy, stop all members, move their data away, and start \
                            them with the same member list and with \
                            METASTORE_INITIAL_CLUSTER_STATE=new";

/// The message for a standby that does not know where its source is.
pub const NO_URLS: &str = "METASTORE_FOLLOW is not set; list the source's client URLs in it";

/// A forwarding member counts as stuck if it lags by more than this and has applied no revision in
/// the last second.
const LAG_MAX_MS: i64 = 3000;

/// The background tasks of a standby. Every member runs `Lag` and `Forwarding`, and serves the
/// checks of `TakeOver`. Only the leader runs the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// Asks the source for its revision.
    Lag,
    /// Maintains the connection over which requests are forwarded.
    Forwarding,
    /// Copies the changes of keys.
    Revisions,
    /// Copies the leases.
    Leases,
    /// Copies the users and roles.
    Users,
    /// Compares the hash of the data with the source's hash.
    Hashes,
    /// Fences the source, and makes the standby writable in its place.
    TakeOver,
}

impl Task {
    pub(super) const ALL: [Self; 7] = [
        Self::Lag,
        Self::Forwarding,
        Self::Revisions,
        Self::Leases,
        Self::Users,
        Self::Hashes,
        Self::TakeOver,
    ];

    /// The name in metrics and logs.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Lag => "lag",
            Self::Forwarding => "forwarding",
            Self::Revisions => "revisions",
            Self::Leases => "leases",
            Self::Users => "users",
            Self::Hashes => "hashes",
            Self::TakeOver => "take-over",
        }
    }
}

/// How well this member follows the source.
#[derive(Debug, Default)]
pub struct Following {
    /// The connection over which requests are forwarded.
    pub link: Link,
    /// The source's auth token from the last connection that worked.
    pub token: Mutex<Option<Token>>,
    lag: Mutex<Lag>,
    /// The revisions of the writes that this member has forwarded.
    pub forwarded: Mutex<Forwarded>,
    /// The warning to show if this cluster is a primary and `METASTORE_FOLLOW` names another
    /// primary.
    pub second_primary: Mutex<Option<String>>,
    /// Wakes the open streams when the standby begins to refuse callers for its source's sake.
    pub began_refusing: Notify,
    failures: watch::Sender<BTreeMap<Task, String>>,
    successes: Mutex<BTreeMap<Task, u64>>,
}

impl Following {
    pub fn note_source_revision(&self, revision: i64, status: &MemberStatus) {
        self.lag.lock().note(clock::monotonic_ms(), revision, status.visible_revision());
        self.forwarded.lock().note_source_revision(clock::monotonic_ms(), revision);
    }

    /// Records and logs why a task fails, unless the reason is the same as before.
    pub fn fail(&self, task: Task, reason: &str) {
        let is_new = self.failures.send_if_modified(|failures| {
            failures.insert(task, reason.to_owned()).as_deref() != Some(reason)
        });
        if is_new {
            tracing::warn!(
                task = task.name(),
                reason,
                "a task of the standby fails, and is retried"
            );
        }
    }

    pub fn is_failing(&self, task: Task) -> bool {
        self.failures.borrow().contains_key(&task)
    }

    /// Waits until the task is failing.
    pub async fn until_failing(&self, task: Task) {
        let mut failures = self.failures.subscribe();
        drop(failures.wait_for(|failures| failures.contains_key(&task)).await);
    }

    /// Waits until the task is not failing.
    pub async fn until_working(&self, task: Task) {
        let mut failures = self.failures.subscribe();
        drop(failures.wait_for(|failures| !failures.contains_key(&task)).await);
    }

    /// How often [`Self::succeed`] has been called for the task. A caller that retries the task
    /// compares two counts to learn whether the task has worked in between.
    pub fn successes(&self, task: Task) -> u64 {
        self.successes.lock().get(&task).copied().unwrap_or_default()
    }

    /// Records that the task works, and clears its failure.
    pub fn succeed(&self, task: Task) {
        *self.successes.lock().entry(task).or_default() += 1;
        self.clear_failure(task);
    }

    /// Stops reporting the task's failure, if it has one.
    pub fn clear_failure(&self, task: Task) {
        if self.failures.send_if_modified(|failures| failures.remove(&task).is_some()) {
            tracing::info!(task = task.name(), "a task of the standby works again");
        }
    }

    /// Whether this member of a standby is cut off from the source's new revisions.
    ///
    /// That is the case if any of the following holds:
    ///
    /// * Following has stopped for good.
    /// * The source's URLs are not set.
    /// * The member forwards requests, and so promises recent data, but it is stuck, has an alarm,
    ///   or has lost its connection to the source.
    ///
    /// `has_advanced` says whether the member has applied a revision in the last second.
    pub fn misses_revisions(
        &self,
        status: &MemberStatus,
        settings: &FollowSettings,
        has_advanced: bool,
    ) -> bool {
        let Some(standby) = status.standby() else { return false };
        let lag_ms = self.lag.lock().ms(clock::monotonic_ms(), status.visible_revision());
        let is_stuck = lag_ms > LAG_MAX_MS && !has_advanced;
        let refuses_reads = is_stuck || status.has_alarms() || self.link.has_failed();
        standby.stopped.is_some() || settings.urls.is_empty() || (settings.forward && refuses_reads)
    }

    /// Resets the state when this member begins to run as a standby.
    pub fn begin(&self) {
        *self.lag.lock() = Lag::since(clock::monotonic_ms());
        *self.forwarded.lock() = Forwarded::default();
        self.failures.send_modify(BTreeMap::clear);
    }

    /// Clears the failures of the tasks that only the leader runs. Call this when this member stops
    /// copying the source.
    pub fn resign(&self) {
        self.failures.send_modify(|failures| {
            failures
                .retain(|task, _| matches!(task, Task::Lag | Task::Forwarding | Task::TakeOver));
        });
    }

    /// Returns the standby's status for the admin API, or `None` if this cluster is a primary.
    pub(crate) fn report(&self, status: &MemberStatus, forwards: bool) -> Option<pb::Standby> {
        let standby = status.standby()?;
        let applied = status.visible_revision();
        let failure = |(task, reason): (&Task, &String)| pb::StandbyFailure {
            task: task.name().to_owned(),
            reason: reason.clone(),
        };
        let failures = self.failures.borrow().iter().map(failure).collect();
        let lag = self.lag.lock();
        let behind = |revision: i64| revision.saturating_sub(applied).max(0);
        Some(pb::Standby {
            source_cluster_id: standby.source_cluster_id,
            source_revision: lag.source_revision(),
            lag_revisions: lag.source_revision().map_or(0, behind),
            lag_ms: lag.ms(clock::monotonic_ms(), applied),
            stopped: standby
                .stopped
                .map(|reason| explain_stop(reason, applied))
                .unwrap_or_default(),
            failures,
            compared_revision: standby.comparison.map_or(0, |comparison| comparison.revision),
            hashes_agree: standby.comparison.map(|comparison| comparison.is_equal),
            forwards,
            is_taking_over: status.state().take_over_is(Phase::Fencing),
        })
    }
}

/// Why a standby at `revision` has stopped following, and what to do.
pub fn explain_stop(reason: Stop, revision: i64) -> String {
    let why = match reason {
        Stop::Compacted => {
            "the source has compacted later revisions before they were copied, or was restored"
        }
        Stop::Diverged => "the source has another history, so it was probably restored",
    };
    format!("following has stopped at revision {revision}: {why}; {NEW_COPY}")
}
