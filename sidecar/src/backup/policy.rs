//! Decides which member uploads to the object store, and when. The time is passed as an argument.
//!
//! There is no election. The *uploader* of the log is the member that stored the last log segment,
//! and the uploader of backups is the member that stored the last backup. Every other member
//! watches the object store, and takes over when an upload is overdue. It therefore does not matter
//! whether the uploader crashed, lost its network, lags, or was removed. If two members upload at
//! once, they only waste a request.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use metastore_messages::admin::{ObserveResponse, Phase, Role};

use crate::health::response::{lag_behind_leader, voters};
use crate::health::trend::LAG_MAX;

/// How long the first of the other members waits for the uploader after the log is due. The wait is
/// short, because unstored entries would be lost with the cluster, and changing the uploader of the
/// log costs nothing.
const LOG_GRACE: Duration = Duration::from_secs(2);
/// The corresponding wait for a due backup. It restarts at each sign that an upload is running.
const BACKUP_GRACE: Duration = Duration::from_secs(15);
/// Each further member waits this much longer, so that the members do not all take over at once.
const LOG_STAGGER: Duration = Duration::from_millis(500);
const BACKUP_STAGGER: Duration = Duration::from_secs(5);
/// A member's wait is staggered at most this many times.
const RANK_MAX: usize = 4;
/// The applied index is sampled at most this many times per log interval.
const SAMPLES_PER_INTERVAL: u32 = 32;
/// Bounds the memory while nothing is stored: the samples of four log intervals. Beyond that, new
/// samples are dropped, because it is the oldest one that decides when to take over.
const SAMPLES_MAX: usize = 4 * SAMPLES_PER_INTERVAL as usize;
/// The pause after the first failed backup. It doubles with each further failure.
const RETRY_MIN: Duration = Duration::from_secs(2);
/// The longest pause before a failed backup is retried. It is short, so that the warning about the
/// failure ends within a minute after the cause is fixed.
const RETRY_MAX: Duration = Duration::from_secs(45);
/// Keeps the factor of the pause from overflowing. [`RETRY_MAX`] is reached much earlier.
const DOUBLINGS_MAX: u32 = 16;

/// The facts about this sidecar's own member on which the decisions depend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnMember {
    pub cluster_id: u64,
    pub id: u64,
    pub boot_id: u64,
    pub name: String,
    pub applied_index: u64,
    pub revision: i64,
    pub has_leader: bool,
    /// Whether the member is a voter, has a leader, and does not lag.
    pub is_current: bool,
    /// The voters, ordered by name, which is the order in which they take over. The members that a
    /// scale-down removes thus come last.
    pub voters: Vec<Voter>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    pub id: u64,
    pub name: String,
}

impl OwnMember {
    /// `None` while core has no open store.
    pub fn of(response: &ObserveResponse) -> Option<Self> {
        let process = response.process.as_ref()?;
        let consensus = response.consensus.as_ref()?;
        let is_open = matches!(process.phase(), Phase::Serving | Phase::Draining);
        if !is_open || consensus.cluster_id == 0 {
            return None;
        }
        let voters = voters(&consensus.members);
        Some(Self {
            cluster_id: consensus.cluster_id,
            id: consensus.member_id,
            boot_id: process.boot_id,
            name: consensus.name.clone(),
            applied_index: consensus.applied_index,
            revision: response.history.as_ref().map_or(0, |history| history.revision),
            has_leader: consensus.leader_id != 0,
            is_current: consensus.leader_id != 0
                && consensus.role() != Role::Learner
                && lag_behind_leader(response) <= LAG_MAX,
            voters: voters.map(|it| Voter { id: it.id, name: it.name.clone() }).collect(),
        })
    }

    /// How long this member leaves due work to others. The uploader does not wait. Any other member
    /// waits for the sum of:
    ///
    /// * `grace`, if the uploader is still a voter;
    /// * `stagger` for each voter, except the uploader, that comes before this member, but at most
    ///   [`RANK_MAX`] times.
    fn delay(&self, uploader: Option<u64>, grace: Duration, stagger: Duration) -> Duration {
        if uploader == Some(self.id) {
            return Duration::ZERO;
        }
        let others = self.voters.iter().filter(|voter| Some(voter.id) != uploader);
        let rank = others.take_while(|voter| voter.id != self.id).count();
        let for_others = stagger * u32::try_from(rank.min(RANK_MAX)).unwrap_or_default();
        let is_uploader_a_voter = self.voters.iter().any(|voter| Some(voter.id) == uploader);
        if is_uploader_a_voter { grace + for_others } else { for_others }
    }

    /// How long an entry must remain unstored before this member stores it in place of `uploader`.
    pub fn log_delay(&self, uploader: Option<u64>, interval: Duration) -> Duration {
        self.delay(uploader, interval.saturating_add(LOG_GRACE), LOG_STAGGER)
    }
}

/// Tracks how long log entries and a due backup have been waiting for an upload.
#[derive(Clone, Debug, Default)]
pub struct Waits {
    /// Samples of the applied index that are not stored yet, the oldest first.
    unstored: VecDeque<AppliedSample>,
    backup_due_since: Option<Instant>,
    /// The time of the last sign that another process uploads a backup.
    other_upload_seen_at: Option<Instant>,
}

/// An applied index, and when it was sampled.
#[derive(Clone, Copy, Debug)]
struct AppliedSample {
    index: u64,
    seen_at: Instant,
}

impl Waits {
    /// Forgets the samples up to `settled_index`, which need no upload any more, and those that
    /// are ahead of the member's applied index. Then samples the applied index.
    ///
    /// An upload does not restart the wait for the entries that it leaves unstored: their samples
    /// remain, with their original times. An uploader that works but falls behind is thus replaced
    /// too.
    pub fn note_log(
        &mut self,
        own: &OwnMember,
        settled_index: u64,
        interval: Duration,
        now: Instant,
    ) {
        self.unstored.retain(|it| it.index > settled_index && it.index <= own.applied_index);
        let is_sample_due = match self.unstored.back() {
            Some(last) => {
                own.applied_index > last.index
                    && now - last.seen_at >= interval / SAMPLES_PER_INTERVAL
            }
            None => own.applied_index > settled_index,
        };
        if is_sample_due && self.unstored.len() < SAMPLES_MAX {
            self.unstored.push_back(AppliedSample { index: own.applied_index, seen_at: now });
        }
    }

    pub fn note_backup(&mut self, is_due: bool, now: Instant) {
        if !is_due {
            self.backup_due_since = None;
        } else if self.backup_due_since.is_none() {
            self.backup_due_since = Some(now);
        }
    }

    /// Records a sign that another process uploads a backup.
    pub fn note_upload(&mut self, now: Instant) {
        self.other_upload_seen_at = Some(now);
        // The wait for a due backup begins again.
        if self.backup_due_since.is_some() {
            self.backup_due_since = Some(now);
        }
    }

    pub fn has_unstored_log(&self) -> bool {
        !self.unstored.is_empty()
    }

    pub fn is_backup_due(&self) -> bool {
        self.backup_due_since.is_some()
    }

    /// Whether it is this member's turn to store the log. The uploader continues even without a
    /// leader, because every entry that it has applied is committed.
    pub fn is_log_turn(
        &self,
        own: &OwnMember,
        uploader: Option<u64>,
        interval: Duration,
        now: Instant,
    ) -> bool {
        let delay = own.log_delay(uploader, interval);
        uploader == Some(own.id)
            || self.unstored.front().is_some_and(|oldest| now - oldest.seen_at >= delay)
    }

    /// Whether it is this member's turn to make a due backup.
    pub fn is_backup_turn(&self, own: &OwnMember, uploader: Option<u64>, now: Instant) -> bool {
        let delay = own.delay(uploader, BACKUP_GRACE, BACKUP_STAGGER);
        let is_another_uploading =
            self.other_upload_seen_at.is_some_and(|at| now - at < BACKUP_GRACE);
        let has_waited = self.backup_due_since.is_some_and(|since| now - since >= delay);
        own.is_current && !is_another_uploading && has_waited
    }
}

/// The pause after the `failures`th failed backup in a row.
pub fn retry_after(failures: u32, interval: Duration) -> Duration {
    let doubled = RETRY_MIN.saturating_mul(1 << failures.saturating_sub(1).min(DOUBLINGS_MAX));
    doubled.min(RETRY_MAX).min(interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);

    /// One of the members 1, 2 and 3, which has applied index 100.
    fn own(id: u64) -> OwnMember {
        let voters = (1..=3).map(|id| Voter { id, name: format!("m{id}") }).collect();
        OwnMember { id, applied_index: 100, is_current: true, voters, ..OwnMember::default() }
    }

    /// The index that every member has applied at `second`: ten more entries each second.
    fn applied_at(second: u64) -> u64 {
        100 + 10 * second
    }

    /// The first second in which member `id` stores the log. `stored` gives the last stored index
    /// at each second.
    fn takes_log(id: u64, uploader: Option<u64>, stored: impl Fn(u64) -> u64) -> Option<u64> {
        let start = Instant::now();
        let mut waits = Waits::default();
        (0..600).find(|&second| {
            let now = start + Duration::from_secs(second);
            let own = OwnMember { applied_index: applied_at(second), ..own(id) };
            waits.note_log(&own, stored(second), INTERVAL, now);
            waits.is_log_turn(&own, uploader, INTERVAL, now)
        })
    }

    fn takes_backup(own: &OwnMember, uploader: Option<u64>) -> Option<u64> {
        let start = Instant::now();
        let mut waits = Waits::default();
        (0..600).find(|&second| {
            let now = start + Duration::from_secs(second);
            waits.note_backup(true, now);
            waits.is_backup_turn(own, uploader, now)
        })
    }

    #[test]
    fn a_healthy_uploader_stays() {
        // The uploader stores everything in every tenth second. The others see that a second later.
        let every_ten_seconds = |second: u64| {
            let last_seen_upload = second.saturating_sub(1) / 10 * 10;
            applied_at(last_seen_upload)
        };
        let seconds = [1, 2, 3].map(|id| takes_log(id, Some(2), every_ten_seconds));
        assert_eq!(seconds, [None, Some(0), None]);
    }

    #[test]
    fn the_others_take_over_one_after_the_other() {
        assert_eq!([1, 3].map(|id| takes_log(id, Some(2), |_| 99)), [Some(12), Some(13)]);
        assert_eq!(
            [1, 2, 3].map(|id| takes_backup(&own(id), Some(2))),
            [Some(15), Some(0), Some(20)]
        );
    }

    #[test]
    fn an_uploader_that_stores_but_lags_is_replaced() {
        // The uploader stores only three of the ten entries of each second.
        assert!(takes_log(1, Some(2), |second| 90 + 3 * second).is_some_and(|second| second < 60));
    }

    #[test]
    fn no_member_waits_for_an_uploader_that_was_removed() {
        assert_eq!([1, 2].map(|id| takes_log(id, Some(4), |_| 99)), [Some(0), Some(1)]);
        assert_eq!([1, 2].map(|id| takes_backup(&own(id), None)), [Some(0), Some(5)]);
    }

    #[test]
    fn no_member_starts_a_backup_while_another_one_uploads() {
        let start = Instant::now();
        let mut waits = Waits::default();
        waits.note_backup(true, start);
        waits.note_upload(start);
        assert!(!waits.is_backup_turn(&own(1), None, start + BACKUP_GRACE / 2));
        assert!(waits.is_backup_turn(&own(1), None, start + BACKUP_GRACE));
    }

    #[test]
    fn a_member_without_a_leader_makes_no_backup() {
        assert_eq!(takes_backup(&OwnMember { is_current: false, ..own(1) }, Some(1)), None);
    }

    #[test]
    fn the_wait_counts_from_the_oldest_unstored_entry_although_the_store_is_listed_late() {
        // The uploader stores the entries of second 2, and dies. This member learns that in second
        // 9.
        assert_eq!(takes_log(1, Some(2), |second| if second < 9 { 99 } else { 120 }), Some(15));
    }

    #[test]
    fn retries_slow_down_to_45_seconds_or_the_interval() {
        let seconds = |failures| retry_after(failures, Duration::from_secs(3600)).as_secs();
        assert_eq!([1, 2, 3, 9, u32::MAX].map(seconds), [2, 4, 8, 45, 45]);
        assert_eq!(retry_after(9, Duration::from_secs(20)).as_secs(), 20);
    }
}
