//! Stores core's Raft log in the object store. New entries are uploaded as a *segment*. If there
//! are none, a *heartbeat* records that nothing was written until now. Normally one member, the
//! uploader, does both; the others step in when it is overdue. It is a member's *turn* if it is the
//! uploader or steps in. `Task::shipper` buffers the entries that were read and are not stored yet.
//!
//! While the pod stops, the [`Urgency`] rises. From `Soon` on, a segment does not wait for the log
//! interval. With `Now`, the member also stores out of turn, and a heartbeat does not wait either.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use metastore_backups::{Heartbeat, Id, SEGMENT_BYTES, STEP_BACK_MS};
use tracing::debug;

use super::state::{OwnHeartbeat, Task, Urgency};
use crate::backup::context::Context;
use crate::backup::head::Tip;
use crate::backup::member::Consistency;
use crate::backup::policy::OwnMember;
use crate::backup::state::{BackupStep, age};

/// How much a member buffers while it only watches: 8 KiB. One entry with data is enough to show
/// that something is unstored.
const WATCH_BYTES: u64 = SEGMENT_BYTES / 1024;

/// Why a member reads its log.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// To fill the next segment.
    Upload,
    /// Only to learn whether there is anything to store.
    Watch,
}

/// Whether another segment is to be stored at once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextSegment {
    Due,
    NotDue,
}

impl Task {
    /// Reads core's new entries into the buffer, unless core's log does not continue the stored
    /// log.
    pub(super) fn read_log(&mut self, purpose: Purpose, consistency: Consistency) {
        if !self.continues_stored_log() {
            return;
        }
        let bytes_max = match purpose {
            Purpose::Upload => SEGMENT_BYTES,
            // It is already known that there is something to store, so nothing is read.
            Purpose::Watch if self.shipper.has_data() => 0,
            Purpose::Watch => WATCH_BYTES,
        };
        // Given a time, the shipper reads linearizably, to prove that it has all writes until then.
        let complete_until = match consistency {
            Consistency::Linearizable => Some(self.archive.clocks().now()),
            Consistency::Local => None,
        };
        match self.shipper.fill(&*self.context.member, bytes_max, complete_until) {
            Ok(relation) => self.timelines.relation = Some(relation),
            Err(error) => debug!(%error, "the sidecar cannot read core's log"),
        }
    }

    /// Lets core truncate the entries that are stored. This is skipped while a backup may be
    /// starting a new timeline, because that timeline will need all entries after the backup's
    /// checkpoint.
    pub(super) fn release_stored_entries(&self) {
        let may_start_timeline =
            self.running_backup.is_some_and(|backup| backup.may_start_timeline);
        if self.continues_stored_log() && !may_start_timeline {
            self.context.keep_from.store(self.shipper.tip().position.index, Ordering::Relaxed);
        }
    }

    /// Stores a segment or a heartbeat if one is due. `is_just_listed` says that this step has
    /// already listed the object store.
    pub(super) fn store_log_if_due(
        &mut self,
        own: &OwnMember,
        urgency: Urgency,
        is_just_listed: bool,
    ) -> NextSegment {
        let may_store_segment = self.poll_log_turn(own) || urgency == Urgency::Now;
        if may_store_segment {
            self.buffer_new_entries(own, urgency);
        }
        let is_due = if self.shipper.has_data() {
            may_store_segment && self.is_segment_due(urgency)
        } else {
            self.is_heartbeat_due(own, urgency, is_just_listed)
        };
        if is_due
            && self.continues_stored_log()
            && self.prepare_upload(own, urgency, is_just_listed)
        {
            self.store_segment_or_heartbeat(own, urgency)
        } else {
            NextSegment::NotDue
        }
    }

    /// Reads core's log if core has reported entries that are not buffered yet. With
    /// [`Urgency::Soon`] it does not wait for such a report. With [`Urgency::Now`], the step has
    /// already begun with a read.
    fn buffer_new_entries(&mut self, own: &OwnMember, urgency: Urgency) {
        if urgency == Urgency::Soon || own.applied_index > self.shipper.last_index() {
            self.read_log(Purpose::Upload, Consistency::Local);
        }
    }

    /// Refreshes what is known of the object store and of core's log, and returns whether this
    /// member is still to upload. Records an attempt, which restarts the log interval, unless the
    /// turn has passed to another member.
    fn prepare_upload(&mut self, own: &OwnMember, urgency: Urgency, is_just_listed: bool) -> bool {
        let started = self.now();
        // The object store is listed again, because another member may have stored these entries.
        let has_fresh_listing = is_just_listed || self.refresh(own);
        if !has_fresh_listing || self.lacks_recipients() {
            self.log_attempted_at = Some(started);
            return false;
        }
        let is_still_turn = if self.shipper.has_data() {
            self.poll_log_turn(own)
        } else {
            self.is_heartbeat_turn_or_overdue(own)
        };
        if !is_still_turn && urgency != Urgency::Now {
            return false;
        }

        self.log_attempted_at = Some(started);
        self.read_log(Purpose::Upload, Consistency::Linearizable);
        // That read may have shown that core's log no longer continues the stored one.
        self.continues_stored_log()
    }

    fn has_log_interval_passed(&self) -> bool {
        self.has_elapsed(self.log_attempted_at, self.context.settings.log_interval)
    }

    /// Whether the buffered entries are to be stored now, by the member whose turn it is.
    fn is_segment_due(&self, urgency: Urgency) -> bool {
        let has_failed = self.context.report.state.borrow().failures.contains_key(&BackupStep::Log);
        let is_full = self.shipper.has_at_least(self.archive.body_bytes_max());
        let is_stopping = urgency != Urgency::Scheduled;
        // A full buffer is stored early, but a failed upload waits for the interval.
        let stores_early = is_stopping || (is_full && !has_failed);
        self.has_log_interval_passed() || stores_early
    }

    /// Whether this member, which has no data to store, is to store a heartbeat now.
    fn is_heartbeat_due(&self, own: &OwnMember, urgency: Urgency, is_just_listed: bool) -> bool {
        if urgency == Urgency::Now {
            return true;
        }
        if !self.has_log_interval_passed() {
            return false;
        }
        // An older listing may lack the uploader's last heartbeat, which would then seem overdue.
        if is_just_listed {
            self.is_heartbeat_turn_or_overdue(own)
        } else {
            self.is_heartbeat_turn(own)
        }
    }

    /// Updates the age of the unstored entries, and returns whether it is this member's turn to
    /// store them.
    pub(super) fn poll_log_turn(&mut self, own: &OwnMember) -> bool {
        let interval = self.context.settings.log_interval;
        let now = self.now();
        // Empty entries alone make no segment, so they count as settled although they are unstored.
        let settled = if self.shipper.has_data() {
            self.shipper.tip().position.index
        } else {
            self.shipper.last_index()
        };
        self.waits.note_log(own, settled, interval, now);
        self.waits.is_log_turn(own, self.head().uploader(), interval, now)
    }

    /// Whether this member stores the heartbeats: it is the uploader, or has already stepped in for
    /// the uploader. A member without a leader stores none.
    fn is_heartbeat_turn(&self, own: &OwnMember) -> bool {
        let head = self.head();
        let tip_index = self.shipper.tip().position.index;
        let is_uploader = head.uploader() == Some(own.id);
        let has_stepped_in =
            head.heartbeat.is_some_and(|it| it.member.0 == own.id && it.index == tip_index);
        own.has_leader && (is_uploader || has_stepped_in)
    }

    /// Like [`Self::is_heartbeat_turn`], but the member also steps in if nothing was stored for too
    /// long. This requires a fresh listing of the object store.
    fn is_heartbeat_turn_or_overdue(&self, own: &OwnMember) -> bool {
        let head = self.head();
        let now = self.archive.clocks().now();
        let object_store_now_ms = now.other_ms();
        let delay = own.log_delay(head.uploader(), self.context.settings.log_interval);
        let timeline_start_ms = head.backups.first().map(|it| it.unix_ms);
        // This is the later of the two times, or `None` if neither exists.
        let stored_until_ms = head.logged_ms(object_store_now_ms).max(timeline_start_ms);
        // `earliest_ms` is a lower bound for the true time, so the age is not overestimated.
        let is_overdue = stored_until_ms.is_none_or(|it| age(it, now.earliest_ms()) >= delay);
        self.is_heartbeat_turn(own) || (own.has_leader && is_overdue)
    }

    /// Stores a segment if the buffer contains data, and otherwise a heartbeat.
    fn store_segment_or_heartbeat(&mut self, own: &OwnMember, urgency: Urgency) -> NextSegment {
        let context = Arc::clone(&self.context);
        let bytes_max = self.archive.body_bytes_max();
        let Context { settings, report, .. } = &*context;
        let Some(segment) = self.shipper.segment(own.id, bytes_max) else {
            self.store_heartbeat(own);
            return NextSegment::NotDue;
        };
        let stored = self.archive.put_segment(segment, &settings.recipients);
        if stored.is_err() && self.archive.body_bytes_max() < bytes_max {
            // A proxy has refused the segment, and a smaller one may pass.
            self.log_attempted_at = None;
            return NextSegment::Due;
        }
        let recorded = report.record(BackupStep::Log, stored);
        let Some((name, bytes)) = recorded else { return NextSegment::NotDue };
        debug!(first = name.first, last = name.last, bytes, "a log segment is stored");
        report.metrics.uploaded_bytes.inc_by(bytes);

        let was_full = self.shipper.has_at_least(bytes_max);
        let head = self.timelines.head_mut();
        head.segment = Some(name);
        head.tip = Some(Tip::of(&name));
        self.shipper.advance(Tip::of(&name));
        self.release_stored_entries();
        self.publish(own);
        let is_stopping = urgency != Urgency::Scheduled;
        if was_full || (is_stopping && self.shipper.has_data()) {
            NextSegment::Due
        } else {
            NextSegment::NotDue
        }
    }

    /// Records the time until which the stored log contains every write. Does nothing if no
    /// linearizable read has proved such a time.
    fn store_heartbeat(&mut self, own: &OwnMember) {
        let Some(until_ms) = self.shipper.complete_ms() else { return };
        let Tip { timeline, position, .. } = self.shipper.tip();
        let member = Id(own.id);
        let index = position.index;
        let checksum = position.checksum;
        let last_ms = self.last_recorded_ms();
        // If this host's clock disagrees with the object store's, `until_ms` is a low estimate. It
        // is raised to the last recorded time, so that the clock does not appear to have been set
        // back.
        let has_skew = self.archive.clocks().now().skew_ms != 0;
        let until_ms = if has_skew { until_ms.max(last_ms) } else { until_ms };
        // A heartbeat normally replaces the previous one. If the clock was set back, the heartbeats
        // before and after that step are both kept, because a restore may have no other sign of it.
        let went_back = last_ms - until_ms > STEP_BACK_MS;
        let new = Heartbeat { timeline, index, until_ms, checksum, member };
        let old = self.replaceable_heartbeat.filter(|old| old.timeline == timeline && !went_back);
        let stored = self.archive.put_heartbeat(&new, old);
        let recorded = self.context.report.record(BackupStep::Log, stored);
        if recorded.is_some() {
            self.replaceable_heartbeat = if went_back { None } else { Some(new) };
            self.last_own_heartbeat =
                Some(OwnHeartbeat { heartbeat: new, preceding_segment: self.head().segment });
            self.publish(own);
        }
    }

    /// The time of this process's last heartbeat in this timeline, or of a segment that was stored
    /// after it, whichever is later. Without such a heartbeat, it is the time of the last segment.
    fn last_recorded_ms(&self) -> i64 {
        let segment = self.head().segment;
        let timeline = self.shipper.tip().timeline;
        let Some(recorded) = self.last_own_heartbeat.filter(|it| it.heartbeat.timeline == timeline)
        else {
            return segment.map_or(0, |it| it.until_ms);
        };
        let heartbeat_ms = recorded.heartbeat.until_ms;
        let later_segment = segment.filter(|it| Some(*it) != recorded.preceding_segment);
        later_segment.map_or(heartbeat_ms, |it| heartbeat_ms.max(it.until_ms))
    }
}
