//! The state that a standby's background tasks (`server/standby/`) share with the request handlers.
//!
//! A standby is a live copy of another cluster, its *source*, and may forward its clients' requests
//! there. [`Following`] records the lag and the failures of the copying. A *take-over* fences the
//! source and makes the standby writable in its place. [`TakeOverCalls`] carries the operator's
//! requests for a take-over, and the progress notes of the newest attempt.

use std::collections::BTreeMap;

use metastore_domain::role::{Cause, Phase, SourceKind, Stop};
use metastore_domain::standby::{Forwarded, Lag};
use metastore_messages::admin as pb;
use metastore_settings::FollowSettings;
use parking_lot::Mutex;
use pb::take_over_state::Phase as WirePhase;
use prometheus::core::Collector;
use prometheus::{Gauge, GaugeVec, Opts, TextEncoder};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

use crate::clock;
use crate::replica::MemberStatus;
use crate::source::{Link, Token};

pub const NEW_COPY: &str = "to make a new copy, stop all members, move their data away, and start \
                            them with the same member list and with \
                            METASTORE_INITIAL_CLUSTER_STATE=new";

pub const NO_URLS: &str = "METASTORE_FOLLOW is not set; list the source's client URLs in it";

/// A forwarding member counts as stuck if it lags by more than this and has applied no revision in
/// the last second.
const LAG_MAX_MS: i64 = 3000;

/// The background tasks of a standby. Every member runs `Lag` and `Forwarding`, and serves the
/// checks of `TakeOver`. Only the leader runs the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    Lag,
    Forwarding,
    Revisions,
    Leases,
    Users,
    Hashes,
    TakeOver,
}

impl Task {
    const ALL: [Self; 7] = [
        Self::Lag,
        Self::Forwarding,
        Self::Revisions,
        Self::Leases,
        Self::Users,
        Self::Hashes,
        Self::TakeOver,
    ];

    /// The name in metrics and logs.
    const fn name(self) -> &'static str {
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
    pub forwarded: Mutex<Forwarded>,
    /// The warning to show if this cluster is a primary and `METASTORE_FOLLOW` names another
    /// primary.
    pub second_primary: Mutex<Option<String>>,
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

    /// How often [`Self::succeed`] has been called for the task.
    pub fn successes(&self, task: Task) -> u64 {
        self.successes.lock().get(&task).copied().unwrap_or_default()
    }

    /// Records that the task works, and clears its failure.
    pub fn succeed(&self, task: Task) {
        *self.successes.lock().entry(task).or_default() += 1;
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
            stopped: standby.stopped.map(|reason| stopped(reason, applied)).unwrap_or_default(),
            failures,
            compared_revision: standby.comparison.map_or(0, |comparison| comparison.revision),
            hashes_agree: standby.comparison.map(|comparison| comparison.is_equal),
            forwards,
            is_taking_over: status.state().take_over_is(Phase::Fencing),
        })
    }
}

/// Why a standby at `revision` has stopped following, and what to do.
pub fn stopped(reason: Stop, revision: i64) -> String {
    let why = match reason {
        Stop::Compacted => {
            "the source has compacted later revisions before they were copied, or was restored"
        }
        Stop::Diverged => "the source has another history, so it was probably restored",
    };
    format!("following has stopped at revision {revision}: {why}; {NEW_COPY}")
}

/// Renders the report as metrics in the Prometheus text format.
pub(crate) fn metrics_text(report: &pb::Standby) -> prometheus::Result<String> {
    let mut families = Vec::new();
    for (name, help, value) in [
        (
            "metastore_standby_lag_seconds",
            "For how long the source has had a revision that this member lacks, or has not responded.",
            Some(report.lag_ms as f64 / 1000.0),
        ),
        (
            "metastore_standby_lag_revisions",
            "Revisions of the source that this member lacks, as of the source's last response.",
            Some(report.lag_revisions as f64),
        ),
        (
            "metastore_standby_stopped",
            "1 if only a new copy can follow the source.",
            Some((!report.stopped.is_empty()).into()),
        ),
        (
            "metastore_standby_hashes_agree",
            "1 if HashKV was equal to the source's at the last comparison.",
            report.hashes_agree.map(f64::from),
        ),
        (
            "metastore_standby_compared_revision",
            "The revision of the last comparison of HashKV.",
            report.hashes_agree.is_some().then_some(report.compared_revision as f64),
        ),
    ] {
        let Some(value) = value else { continue };
        let gauge = Gauge::new(name, help)?;
        gauge.set(value);
        families.extend(gauge.collect());
    }
    let help = "1 while a task of the standby fails at this member.";
    let failing = GaugeVec::new(Opts::new("metastore_standby_task_failing", help), &["task"])?;
    for task in Task::ALL.map(Task::name) {
        let fails = report.failures.iter().any(|failure| failure.task == task);
        failing.with_label_values(&[task]).set(fails.into());
    }
    families.extend(failing.collect());
    TextEncoder::new().encode_to_string(&families)
}

/// The number of notes that one attempt keeps. Later ones are only logged.
const NOTES_MAX: usize = 100;
/// The number of requests that may wait for an earlier one. Further ones are refused.
const WAITING_REQUESTS_MAX: usize = 8;
const BUSY: &str = "this member is carrying out another take-over or check; run the command again";

/// What the operator's `take-over` command asks of the standby's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Check {
        is_thorough: bool,
    },
    /// Begins a take-over. The request has no effect if the attempt with this number has already
    /// begun.
    Begin {
        attempt: u64,
    },
}

/// Receives the result of a [`Request`]. The error is a sentence for the operator.
pub type Reply = oneshot::Sender<Result<pb::TakeOverPlan, String>>;

#[derive(Debug)]
pub struct TakeOverCalls {
    sender: mpsc::Sender<(Request, Reply)>,
    pub requests: tokio::sync::Mutex<mpsc::Receiver<(Request, Reply)>>,
    /// Held from the command that begins an attempt until the end of that attempt.
    pub beginning: tokio::sync::Mutex<()>,
    notes: Mutex<Notes>,
}

/// The progress messages of one attempt, which the `take-over` command prints.
#[derive(Debug, Default)]
struct Notes {
    attempt: u64,
    sentences: Vec<String>,
}

impl Default for TakeOverCalls {
    fn default() -> Self {
        let (sender, requests) = mpsc::channel(WAITING_REQUESTS_MAX);
        Self {
            sender,
            requests: tokio::sync::Mutex::new(requests),
            beginning: <_>::default(),
            notes: <_>::default(),
        }
    }
}

impl TakeOverCalls {
    /// Sends a request to the standby's task, and waits for the reply. Dropping the future cancels
    /// the request, unless its attempt has begun.
    pub(crate) async fn ask(&self, request: Request) -> Result<pb::TakeOverPlan, Status> {
        let (reply, replied) = oneshot::channel();
        self.sender.try_send((request, reply)).map_err(|_full| Status::unavailable(BUSY))?;
        let replied = replied.await.map_err(|_dropped| Status::unavailable("core is stopping"))?;
        replied.map_err(Status::failed_precondition)
    }

    /// Records a progress message of `attempt`. Returns `false` if it repeats the previous message.
    pub fn note(&self, attempt: u64, sentence: &str) -> bool {
        let mut notes = self.notes.lock();
        if notes.attempt != attempt {
            *notes = Notes { attempt, sentences: Vec::new() };
        }
        let is_new = notes.sentences.last().is_none_or(|last| last != sentence);
        if is_new && notes.sentences.len() < NOTES_MAX {
            notes.sentences.push(sentence.to_owned());
        }
        is_new
    }

    /// Returns the state of the newest take-over, with its progress messages.
    pub(crate) fn state(&self, status: &MemberStatus) -> pb::TakeOverState {
        // A successful take-over is not reported if this cluster has since become a standby again.
        let newest =
            status.state().take_over.filter(|newest| !newest.serves() || !status.is_standby());
        let Some(take_over) = newest else { return pb::TakeOverState::default() };
        let (phase, cause) = match take_over.phase {
            Phase::Fencing => (WirePhase::Fencing, ""),
            Phase::Undone(cause) => (WirePhase::Undone, explain(cause)),
            Phase::Settling => (WirePhase::Settling, ""),
            Phase::Finished => (WirePhase::Finished, ""),
        };
        let notes = self.notes.lock();
        pb::TakeOverState {
            phase: phase.into(),
            attempt: take_over.attempt,
            source_cluster_id: take_over.source_cluster_id,
            revision: take_over.revision,
            is_metastore: take_over.source_kind == SourceKind::Metastore,
            cause: cause.to_owned(),
            notes: if notes.attempt == take_over.attempt {
                notes.sentences.clone()
            } else {
                Vec::new()
            },
        }
    }
}

/// Why an attempt was undone, and what to do.
pub const fn explain(cause: Cause) -> &'static str {
    match cause {
        Cause::NoAlarm => {
            "the source's alarm CORRUPT was cleared, or the attempt was interrupted before it was \
             raised; run the command again"
        }
        Cause::OtherAlarm => {
            "the source has another alarm CORRUPT, so it is damaged, or another standby is taking \
             over; run the command again on only one standby"
        }
        Cause::OtherTakeOver => {
            "another standby has taken over from the source; point the clients at that cluster"
        }
        Cause::Stopped => {
            "the source has compacted revisions that the standby lacks; make a new copy, after \
             starting etcd with --force-new-cluster if it has no quorum"
        }
        Cause::Refused => {
            "the source has refused the first change, as it does without the role root, or within 5 \
             seconds after a member has reconnected; run the command again"
        }
        Cause::NotHandedOver => {
            "the source has not handed over, as happens if its users have just changed, or if a \
             leader has failed; run the command again"
        }
        Cause::Stranded => {
            "the source has handed over, but its history differs from this standby's; promote the \
             source, and make a new copy"
        }
        Cause::TimedOut => {
            "the source was not fenced within 10 seconds; see the log of the standby's leader, and \
             run the command again"
        }
    }
}
