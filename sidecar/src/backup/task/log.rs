//! Reads core's log, and stores it as segments, or stores a heartbeat if it has nothing new.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use metastore_backups::{Heartbeat, Id, SEGMENT_BYTES, STEP_BACK_MS};
use tracing::debug;

use super::state::{Task, Urgency};
use crate::backup::context::Context;
use crate::backup::head::Tip;
use crate::backup::policy::Own;
use crate::backup::state::{BackupStep, age};

impl Task {
    /// A member that does not upload reads only enough to know whether there is something to store.
    pub(super) fn read_log(&mut self, is_uploading: bool, linearizable: bool) {
        if !self.continues() {
            return;
        }
        let bytes_max = match (is_uploading, self.shipper.has_data()) {
            (true, _) => SEGMENT_BYTES,
            (false, false) => SEGMENT_BYTES / 1024,
            (false, true) => 0,
        };
        let now = linearizable.then(|| self.archive.clocks().now());
        match self.shipper.fill(&*self.context.member, bytes_max, now) {
            Ok(relation) => self.timelines.relation = Some(relation),
            Err(error) => debug!(%error, "the sidecar cannot read core's log"),
        }
    }

    /// A new timeline needs the entries after its checkpoint, so core keeps all until it begins.
    pub(super) fn keep_log(&self) {
        if self.continues() && self.running != Some(true) {
            self.context.keep_from.store(self.shipper.tip().position.index, Ordering::Relaxed);
        }
    }

    /// Stores a segment or a heartbeat if that is due. Returns whether another segment is.
    pub(super) fn log(&mut self, own: &Own, urgency: Urgency, is_fresh: bool) -> bool {
        let is_turn = self.is_log_turn(own) || urgency == Urgency::Now;
        if is_turn && (urgency == Urgency::Soon || own.applied_index > self.shipper.last_index()) {
            self.read_log(true, false);
        }
        let is_late = self.is_older(self.shipped, self.context.settings.log_interval);
        let is_due = if self.shipper.has_data() {
            let has_failed =
                self.context.report.state.borrow().failures.contains_key(&BackupStep::Log);
            let is_full = self.shipper.has(self.archive.body_bytes_max());
            is_turn && (is_late || urgency != Urgency::Scheduled || is_full && !has_failed)
        } else {
            urgency == Urgency::Now || is_late && self.is_heartbeat_turn(own, is_fresh)
        };
        if !is_due || !self.continues() {
            return false;
        }
        let started = self.now();
        // Another member may have stored these entries meanwhile.
        if !is_fresh && !self.refresh(own) || self.is_unencrypted() {
            self.shipped = Some(started);
            return false;
        }
        let is_turn = match self.shipper.has_data() {
            true => self.is_log_turn(own),
            false => self.is_heartbeat_turn(own, true),
        };
        if !is_turn && urgency != Urgency::Now {
            return false;
        }
        self.shipped = Some(started);
        self.read_log(true, true);
        self.continues() && self.store(own, urgency)
    }

    pub(super) fn is_log_turn(&mut self, own: &Own) -> bool {
        let interval = self.context.settings.log_interval;
        let now = self.now();
        let settled = match self.shipper.has_data() {
            true => self.shipper.tip().position.index,
            false => self.shipper.last_index(),
        };
        self.waits.note_log(own, settled, interval, now);
        self.waits.stores_log(own, self.head().uploader(), interval, now)
    }

    /// That of the uploader, or of the member that has stepped in for it.
    fn is_heartbeat_turn(&self, own: &Own, is_fresh: bool) -> bool {
        let head = self.head();
        let now = self.archive.clocks().now();
        let delay = own.log_delay(head.uploader(), self.context.settings.log_interval);
        let last_ms = head.logged_ms(now.other_ms()).max(head.backups.first().map(|it| it.unix_ms));
        let is_own =
            |it: Heartbeat| it.member.0 == own.id && it.index == self.shipper.tip().position.index;
        own.has_leader
            && (head.uploader() == Some(own.id)
                || head.heartbeat.is_some_and(is_own)
                || is_fresh && last_ms.is_none_or(|it| age(it, now.earliest_ms()) >= delay))
    }

    fn store(&mut self, own: &Own, urgency: Urgency) -> bool {
        let context = Arc::clone(&self.context);
        let bytes_max = self.archive.body_bytes_max();
        let Context { settings, report, .. } = &*context;
        let Some(segment) = self.shipper.segment(own.id, bytes_max) else {
            self.store_heartbeat(own);
            return false;
        };
        let stored = self.archive.put_segment(segment, &settings.recipients);
        if stored.is_err() && self.archive.body_bytes_max() < bytes_max {
            // A proxy has refused the segment, and a smaller one may pass.
            self.shipped = None;
            return true;
        }
        let Some((name, bytes)) = report.record(BackupStep::Log, stored) else { return false };
        debug!(first = name.first, last = name.last, bytes, "a log segment is stored");
        report.metrics.uploaded_bytes.inc_by(bytes);
        let was_full = self.shipper.has(bytes_max);
        let head = self.timelines.head_mut();
        head.segment = Some(name);
        head.tip = Some(Tip::of(&name));
        self.shipper.advance(Tip::of(&name));
        self.keep_log();
        self.publish(own);
        was_full || urgency != Urgency::Scheduled && self.shipper.has_data()
    }

    fn store_heartbeat(&mut self, own: &Own) {
        let Some(until_ms) = self.shipper.complete_ms() else { return };
        let Tip { timeline, position, .. } = self.shipper.tip();
        let member = Id(own.id);
        let index = position.index;
        let checksum = position.checksum;
        let last_ms = self.last_label_ms();
        // With a clock that is known to be behind, a heartbeat would look like a step back.
        let is_behind = self.archive.clocks().now().skew_ms != 0;
        let until_ms = if is_behind { until_ms.max(last_ms) } else { until_ms };
        // The heartbeats around a step back stay: a restore may have no other sign of it.
        let went_back = last_ms - until_ms > STEP_BACK_MS;
        let new = Heartbeat { timeline, index, until_ms, checksum, member };
        let old = self.heartbeat.filter(|old| old.timeline == timeline && !went_back);
        let stored = self.archive.put_heartbeat(&new, old);
        if self.context.report.record(BackupStep::Log, stored).is_some() {
            self.heartbeat = Some(new).filter(|_| !went_back);
            self.labelled = Some((new, self.head().segment));
            self.publish(own);
        }
    }

    /// The time of this process's last heartbeat, or that of a later segment.
    fn last_label_ms(&self) -> i64 {
        let segment = self.head().segment;
        let own = self.labelled.filter(|(it, _)| it.timeline == self.shipper.tip().timeline);
        let later = segment.filter(|_| own.is_none_or(|(_, known)| known != segment));
        own.map(|(it, _)| it.until_ms).max(later.map(|it| it.until_ms)).unwrap_or_default()
    }
}
