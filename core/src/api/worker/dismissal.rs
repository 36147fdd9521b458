//! A member that cannot serve sends its clients to other members, and logs why.
//!
//! A *dismissal* is the error that ends a stream for this purpose. To *shed* clients is to dismiss
//! all streams and, in a Kubernetes pod, to close the connections too.
//!
//! | the member | reaction |
//! |---|---|
//! | has no leader | dismisses the streams that require a leader |
//! | is *stalled*: its linearizable reads do not complete | the same; in a pod, it sheds its clients |
//! | is [`Unfit`], for example because its own disk hangs | sheds its clients |
//! | is *stale*: it is in a standby, and gets no revisions from the source | dismisses the watches, locks and elections that require a leader |
//!
//! The first two rows do not apply while the whole cluster waits for hanging disks, because no
//! other member would serve the clients better.

use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Status;

use super::context::Context;
use super::readiness::TICK;
use crate::api::status;
use crate::clock;
use crate::replica::Unfit;

/// A connection is not shed before it has this age. The Kubernetes Service takes seconds to remove
/// a pod, and until then the client may reconnect to the same pod.
const SHED_AFTER: Duration = Duration::from_secs(2);
/// Streams are dismissed only once in this many ticks, which slows down the clients that reconnect
/// at once.
const TICKS_PER_DISMISSAL: u32 = 4;

/// Measures how long a condition has been true without interruption.
#[derive(Default)]
struct Condition {
    true_since: Option<Instant>,
}

impl Condition {
    fn update(&mut self, is_true: bool) {
        if is_true {
            self.true_since.get_or_insert_with(Instant::now);
        } else {
            self.true_since = None;
        }
    }

    fn has_lasted(&self, time: Duration) -> bool {
        self.true_since.is_some_and(|since| since.elapsed() >= time)
    }
}

impl Context {
    /// Why linearizable reads do not complete, if they do not.
    pub fn read_failure(&self) -> Option<String> {
        let status = &self.replica.status;
        if !self.readiness.is_stalled() {
            return None;
        }
        let cause = if status.leader() == 0 {
            "there is no leader"
        } else if !status.is_local_read_ok() {
            "the store cannot be read"
        } else if status.commit_index() > status.applied_index() {
            "committed entries are not applied yet"
        } else if status.has_all_acknowledged_writes() {
            // Reads need no ReadIndex request now, so only their own thread can delay them.
            "a serving thread is blocked"
        } else {
            "ReadIndex requests get no response"
        };
        let seconds = self.readiness.timeout.as_secs();
        Some(format!("no linearizable read has completed for {seconds}s: {cause}"))
    }

    /// Why this member cannot catch up with a leader now, if it cannot.
    pub(crate) fn reason_to_lag(&self) -> Option<String> {
        let status = &self.replica.status;
        match status.unfit() {
            Some(why) => Some(why.to_string()),
            None if status.leader() == 0 => Some("there is no leader".to_owned()),
            None => self.read_failure(),
        }
    }

    /// The reason for dismissing all streams, if there is one. If reads fail, only a pod also
    /// dismisses the streams that require no leader, because a client of a Kubernetes Service
    /// cannot choose another member by itself.
    fn reason_to_shed(&self) -> Option<String> {
        if let Some(why) = self.replica.status.unfit() {
            return Some(why.to_string());
        }
        let failure = self.read_failure()?;
        let may_shed =
            self.settings().pod.is_some() && !self.readiness.is_cluster_waiting_for_disks();
        may_shed.then_some(failure)
    }

    /// Whether calls that require a leader are refused.
    pub(crate) fn lacks_leader(&self) -> bool {
        let state = self.replica.status.state();
        // A leadership transfer must not fail any call. So during its vote, calls wait for the new
        // leader instead of being refused.
        let expects_leader = state.voting_since.is_some_and(|since_ms| {
            u128::from(clock::monotonic_ms().abs_diff(since_ms))
                < self.leaderless_timeout().as_millis()
        });
        let has_no_leader = state.leader == 0 && !expects_leader;
        let cannot_serve = has_no_leader || self.readiness.is_stalled();
        // If the whole cluster waits for disks, the client would find no better member.
        cannot_serve && !self.readiness.is_cluster_waiting_for_disks()
    }

    /// How long a stream that requires a leader stays open without one, as in etcd.
    pub(crate) fn leaderless_timeout(&self) -> Duration {
        3 * self.settings().raft.election_timeout
    }

    /// Waits until the client of a stream should go to another member, and returns the error that
    /// ends the stream.
    pub async fn dismissal(&self, needs_leader: bool) -> Status {
        if needs_leader {
            self.leaderless_signal.notified().await;
            // Kubernetes knows this error, and opens its watches again.
            return status::NO_LEADER.into();
        }
        loop {
            self.shedding_signal.notified().await;
            if let Some(why) = self.reason_to_shed() {
                return status::unfit(why);
            }
        }
    }

    /// Whether this member of a standby has not received its source's revisions for three election
    /// timeouts. To a watcher, that is the same as a lost leader.
    pub fn is_stale(&self) -> bool {
        *self.is_stale.borrow()
    }

    /// Like [`Self::dismissal`], for a call that waits for events. If the call requires a leader,
    /// it is also dismissed when the member [is stale](Self::is_stale). Keep-alive streams are not
    /// dismissed for that reason: they need no events, and etcd's client gives up a lease whose
    /// stream ends with this error.
    pub async fn dismissal_of_watcher(&self, needs_leader: bool) -> Status {
        let mut is_stale = self.is_stale.subscribe();
        tokio::select! {
            error = self.dismissal(needs_leader) => error,
            _ = is_stale.wait_for(|it| *it), if needs_leader => status::NO_LEADER.into(),
        }
    }

    /// Waits until a connection that was just accepted must get a GOAWAY, because this pod cannot
    /// serve. A client whose only endpoint is the Service would otherwise retry here for ever.
    /// Outside a pod, this never returns.
    pub async fn wait_until_shed(&self) {
        if self.settings().pod.is_none() {
            return std::future::pending().await;
        }
        sleep(SHED_AFTER).await;
        self.shedding_signal.notified().await;
    }

    /// Checks this member periodically, dismisses the streams that it cannot serve, and logs each
    /// failure. One task runs this for all streams.
    pub async fn watch_readiness(self: Arc<Self>) {
        let mut leaderless = Condition::default();
        let mut missing_revisions = Condition::default();
        let mut logged = LoggedFailures::default();
        loop {
            let revision_before = self.replica.status.visible_revision();
            for _ in 0..TICKS_PER_DISMISSAL {
                sleep(TICK).await;
                self.readiness.tick();
                leaderless.update(self.replica.status.leader() == 0);
            }

            self.dismiss_streams(&leaderless);
            missing_revisions.update(self.misses_source_revisions(revision_before));
            self.set_stale(missing_revisions.has_lasted(self.leaderless_timeout()));
            logged.update(&self);
        }
    }

    /// Wakes those callers of [`Self::dismissal`] whose streams must end now.
    fn dismiss_streams(&self, leaderless: &Condition) {
        let sheds = self.reason_to_shed().is_some();
        if sheds {
            self.shedding_signal.notify_waiters();
        }

        // New calls are refused as soon as the member lacks a leader, but open streams get a grace
        // period. A stalled member has already waited for the timeout of its reads.
        let is_grace_over =
            leaderless.has_lasted(self.leaderless_timeout()) || self.readiness.is_stalled();
        let ends_leader_streams = sheds || (is_grace_over && self.lacks_leader());
        if ends_leader_streams {
            self.leaderless_signal.notify_waiters();
        }
        self.readiness.set_refuses_keep_alives(ends_leader_streams);
    }

    /// Whether this member belongs to a standby, and does not receive the source's revisions.
    /// `revision_before` is the member's revision at the previous check.
    fn misses_source_revisions(&self, revision_before: i64) -> bool {
        let status = &self.replica.status;
        let has_advanced = status.visible_revision() > revision_before;
        self.following.misses_revisions(status, &self.settings().follow, has_advanced)
    }

    /// Stores the value of [`Self::is_stale`], and wakes its subscribers if it has changed.
    fn set_stale(&self, is_stale: bool) {
        self.is_stale.send_if_modified(|stored| {
            let was_stale = replace(stored, is_stale);
            was_stale != is_stale
        });
    }
}

/// The failures that existed at the last check. A failure is logged only when it begins or ends.
#[derive(Default)]
struct LoggedFailures {
    disk_hangs: bool,
    refuses_clients: bool,
    reads_fail: bool,
    accepts_fail: bool,
    is_stale: bool,
}

impl LoggedFailures {
    fn update(&mut self, context: &Context) {
        let status = &context.replica.status;
        // The consensus thread logs the other reasons for which a member is unfit. It cannot log a
        // hanging disk, which may block that thread.
        let hangs = status.disk_hangs();
        let was_hanging = replace(&mut self.disk_hangs, hangs);
        match (was_hanging, hangs) {
            (false, true) => tracing::error!(
                operation = status.disk_call().operation.name(),
                "the disk of this member hangs; check the disk"
            ),
            (true, false) => tracing::info!("the disk answers again"),
            _ => {}
        }

        let refuses = status.unfit() == Some(Unfit::DiskHangs);
        let was_refusing = replace(&mut self.refuses_clients, refuses);
        if refuses && !was_refusing {
            tracing::warn!(
                "other members can serve, so this one refuses clients until its disk responds"
            );
        }

        let is_stale = context.is_stale();
        let was_stale = replace(&mut self.is_stale, is_stale);
        match (was_stale, is_stale) {
            (false, true) => tracing::warn!(
                "this member does not receive the source's revisions, so it ends the watches that \
                 require a leader"
            ),
            (true, false) => tracing::info!("this member serves all watches again"),
            _ => {}
        }

        let read_failure = context.read_failure();
        let accept_failure = context.readiness.accept_failure();
        log_readiness(&mut self.reads_fail, read_failure, "linearizable reads complete again");
        log_readiness(&mut self.accepts_fail, accept_failure, "new clients are accepted again");
    }
}

/// Logs a `failure` that has just begun, or the message `recovery` if it has just ended.
fn log_readiness(is_logged: &mut bool, failure: Option<String>, recovery: &str) {
    let was_logged = replace(is_logged, failure.is_some());
    match (was_logged, failure) {
        (false, Some(reason)) => tracing::warn!(reason, "this member is not ready"),
        (true, None) => tracing::info!("{recovery}"),
        _ => {}
    }
}
