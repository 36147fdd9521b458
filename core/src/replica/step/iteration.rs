//! One *iteration* of the replica, which has three parts:
//!
//! 1. [`Replica::begin`] appends the waiting proposals to the log, and collects raft's messages and
//!    the newly committed entries.
//! 2. `apply.rs` applies the committed entries.
//! 3. [`Replica::finish`] collects the results of the log's syncs, and publishes the new state.
//!
//! Syncs normally run in the background. An iteration waits for a sync only in a cluster of one
//! member with a fast disk, and only if it has nothing else to do.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::peer::Message as WireMessage;

use super::replica::Replica;
use crate::raft::{RaftStatus, Role};
use crate::replica::outputs::Outputs;
use crate::replica::status::Operation;
use crate::replica::timing::stages::WriteTimes;

impl Replica {
    /// The first part of an iteration: appends the waiting proposals to the log, and normally
    /// starts its sync. Returns whether raft had any work.
    pub fn begin(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        let raft_status = self.driver.raft_status();
        self.submit_proposals(&raft_status, outputs);
        self.request_read_index(&raft_status, outputs);
        self.request_confirmation(&raft_status);
        let append_began = (self.config.clock)();
        self.status.set_consensus_call(Operation::LogAppend);
        self.driver.withhold_committed(self.is_backlog_full());
        let iteration = self.driver.begin()?;
        let has_committed = iteration.as_ref().is_some_and(|it| !it.committed.is_empty());
        // The sync is left to `finish` only if that waits for it and there is nothing to apply
        // meanwhile. It is started even if raft had no work, because entries that were appended
        // during an earlier sync may still need one.
        if !self.waits_for_syncs() || has_committed {
            self.driver.start_sync()?;
        }
        self.status.clear_consensus_call();

        let Some(iteration) = iteration else { return Ok(false) };
        let append_ended = (self.config.clock)();
        self.entry_times.record_append(self.driver.last_index(), append_began, append_ended);
        for (request_number, index) in iteration.reads {
            if let Some(leadership) = &mut self.leadership {
                leadership.renewal_right.confirm(request_number);
            }
            for (member, read_index) in self.read_index.complete(request_number, index) {
                outputs.packet_to(member).read_index = Some(read_index);
            }
        }
        if let Some(last) = iteration.committed.last() {
            self.entry_times.record_commit(last.index, (self.config.clock)());
            let bytes = iteration.committed.iter().map(|entry| entry.payload.len());
            self.status.add_applied_bytes(bytes.sum());
            self.backlog.extend(iteration.committed);
        }

        self.fill_packets(iteration.messages, &raft_status, outputs);
        Ok(true)
    }

    /// Adds raft's `messages`, each given with its receiver, to the outgoing packets, together with
    /// the reports that accompany them. `raft_status` is from the start of the iteration.
    fn fill_packets(
        &mut self,
        messages: Vec<(u64, WireMessage)>,
        raft_status: &RaftStatus,
        outputs: &mut Outputs,
    ) {
        let has_messages = !messages.is_empty();
        if has_messages {
            // Publish the role before the messages leave. They may let another member lead, and
            // then no reader may still treat this member as the sole voter.
            self.publish(&self.driver.raft_status());
            if self.leads() {
                self.keep_from = Some(self.driver.durable_everywhere() + 1);
            }
        }
        let progress =
            if has_messages { std::mem::take(&mut self.unsent_progress) } else { Vec::new() };
        for member in self.driver.take_behind() {
            outputs.packet_to(member).is_behind = true;
        }
        for (to, mut message) in messages {
            message.leader_clock = (raft_status.role == Role::Leader).then_some(self.now_ms);
            let packet = outputs.packet_to(to);
            // An empty list must not replace the progress that an earlier iteration has added.
            if !progress.is_empty() {
                packet.progress.clone_from(&progress);
            }
            packet.messages.push(message);
            packet.keep_for_snapshot = self.status.sent_snapshots.report(self.leads(), self.now_ms);
            self.add_space_report(raft_status, to, packet);
            if self.leads() {
                packet.keep_from = self.keep_from.unwrap_or_default();
                packet.commit = self.last_commit;
            }
        }
    }

    /// Marks the committed entries as applied, before they are. Only the simulator calls it, as a
    /// planted bug that its checks must find.
    #[cfg(debug_assertions)]
    pub fn count_as_applied(&mut self) {
        if let Some(last) = self.backlog.last_index() {
            self.driver.pretend_applied_to(last);
        }
    }

    /// Whether [`Self::finish`] waits for the sync, instead of letting it run in the background.
    /// Waiting saves two thread switches.
    fn waits_for_syncs(&self) -> bool {
        self.driver.is_alone() && self.applier.is_some() && self.driver.syncs_quickly()
    }

    /// The time until the replica has work to do even without a new input, or `None` if it has
    /// none. Ticks, and the ends of syncs and jobs, are not considered.
    pub fn due_in(&self) -> Option<Duration> {
        if self.driver.needs_sync() {
            return self.driver.sync_delay();
        }
        // Otherwise only proposals can be due, which wait until the log is ready for another sync.
        let delay = self.driver.sync_delay()?;
        let might_have_waiting_proposals = self.leads() && (self.is_paced || !delay.is_zero());
        might_have_waiting_proposals.then_some(delay)
    }

    /// Whether a new proposal could be appended or forwarded at once. If not, it has to wait until
    /// [`Self::due_in`] has passed or a sync has ended.
    pub fn takes_proposals(&self) -> bool {
        !self.leads() || self.driver.sync_delay() == Some(Duration::ZERO)
    }

    /// The last part of an iteration: takes the result of the log's sync, and publishes the new
    /// state. Returns whether there may be more to do.
    pub fn finish(&mut self, outputs: &mut Outputs) -> Result<bool, Fault> {
        let status = Arc::clone(&self.status);
        let wait = self.waits_for_syncs();
        let sync_took_us = self.driver.finish(wait, &mut |is_syncing| {
            if is_syncing {
                status.set_consensus_call(Operation::LogSync);
            } else {
                status.clear_consensus_call();
            }
        })?;
        let has_synced = sync_took_us.is_some();
        if has_synced || !self.driver.is_syncing() {
            self.status.set_synced_term(self.driver.synced_term());
        }
        if let Some(took_us) = sync_took_us {
            self.record_sync(took_us, outputs);
        }
        self.update_syncing_since(has_synced);

        self.driver.applied_to(self.applied.index);
        let raft_status = self.driver.raft_status();
        self.update_from_raft(&raft_status);
        self.set_vacancy(&raft_status)?;
        self.send_checksums(&raft_status, outputs);
        if !self.replications.is_empty() {
            let followers = self.driver.followers();
            let now = (self.config.clock)();
            self.replications.collect(&followers, now, &mut outputs.replicated);
        }
        self.publish(&raft_status);
        self.read_index.take_ready(self.applied.index, &mut outputs.reads);
        Ok(has_synced || self.driver.must_append_commit_index())
    }

    /// Records that a sync of the log has ended, and completes the traces that waited for it.
    fn record_sync(&mut self, took_us: u64, outputs: &mut Outputs) {
        self.status.set_sync(took_us);
        let synced = (self.config.clock)();
        self.entry_times.record_sync(self.driver.durable(), synced);
        for (trace, times) in self.unsynced_traces.drain(..) {
            outputs.traced.push((trace, WriteTimes { synced, ..times }));
        }
        outputs.synced = true;
    }

    /// Updates and publishes since when the log has been syncing without any sign of progress.
    fn update_syncing_since(&mut self, has_synced: bool) {
        let stages = self.driver.rollover_stages();
        // A completed stage of the switch to a new log file also shows that the disk works.
        let has_rollover_advanced = stages != self.seen_rollover_stages;
        self.seen_rollover_stages = stages;
        if !self.driver.is_syncing() {
            self.syncing_since = None;
        } else if has_synced || has_rollover_advanced || self.syncing_since.is_none() {
            self.syncing_since = Some(self.now_ms);
        }
        self.status.set_syncing(self.syncing_since);
    }

    /// On the leader: asks the voters to confirm the leadership, for the right to renew leases.
    fn request_confirmation(&mut self, raft_status: &RaftStatus) {
        if !raft_status.leads_with_commit || raft_status.is_sole_voter {
            return;
        }
        let right = &mut self.leadership.get_or_insert_default().renewal_right;
        if let Some(request) = right.next_request(self.now_ms) {
            self.driver.read_index_with_heartbeat(request);
        }
    }

    /// Requests a read index for the waiting reads: from raft on the leader, else from the leader.
    fn request_read_index(&mut self, raft_status: &RaftStatus, outputs: &mut Outputs) {
        let is_leader = raft_status.role == Role::Leader;
        if !is_leader {
            self.read_index.retain_local_reads();
        }
        // The raft library drops a ReadIndex request that comes before the first commit of the
        // term.
        if raft_status.leader == 0 || (is_leader && !raft_status.leads_with_commit) {
            return;
        }
        let Some(request) = self.read_index.next(raft_status.term, self.now_ms) else { return };
        if is_leader {
            self.driver.read_index(request);
        } else {
            // The peer protocol calls the number of a ReadIndex request a *question*.
            outputs.packet_to(raft_status.leader).question = request;
        }
    }
}
