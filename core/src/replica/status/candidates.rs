//! Collects the facts by which a leader ranks the other voters as its successors. The consensus
//! thread adds their replication progress, and the peer connections add what each member reports
//! about itself. Any thread can then choose a successor.

use std::collections::BTreeMap;

use metastore_domain::cluster::leadership::{self, Candidate, Replication, Report, Speed, Voter};
use parking_lot::Mutex;

/// A report is dropped after this time. Members report every 2 s, but a leader that is short of CPU
/// time misses some of the reports.
const REPORT_AGE_MAX_MS: i64 = 10_000;

#[derive(Debug, Default)]
pub struct Candidates(Mutex<Inputs>);

#[derive(Debug, Default)]
struct Inputs {
    own_speed: Speed,
    /// The replication progress of the other voters. It is not cleared when this member loses the
    /// leadership.
    voters: Vec<Replication>,
    /// The newest report of each member, with the time of its arrival.
    reports: BTreeMap<u64, (Report, i64)>,
}

impl Candidates {
    /// The other voters, the best first. `own_id` is this member, which leads.
    pub fn ranked(&self, own_id: u64) -> Vec<Candidate> {
        let inputs = self.0.lock();
        let voter = |replication: &Replication| {
            let report = inputs.reports.get(&replication.id).map(|(report, _)| report.clone());
            Voter { replication: *replication, report: report.unwrap_or_default() }
        };
        let voters: Vec<_> = inputs.voters.iter().map(voter).collect();
        leadership::rank(own_id, inputs.own_speed, &voters)
    }

    pub(in crate::replica) fn set_voters(&self, voters: Vec<Replication>) {
        self.0.lock().voters = voters;
    }

    pub fn own_speed(&self) -> Speed {
        self.0.lock().own_speed
    }

    /// Records this member's own speed, and drops the reports that are too old. Call this once a
    /// second.
    pub fn sample(&self, own_speed: Speed, now_ms: i64) {
        let mut inputs = self.0.lock();
        inputs.own_speed = own_speed;
        inputs.reports.retain(|_id, (_, at_ms)| now_ms - *at_ms < REPORT_AGE_MAX_MS);
    }

    pub fn record_report(&self, id: u64, report: Report, now_ms: i64) {
        self.0.lock().reports.insert(id, (report, now_ms));
    }

    /// Marks a member as hanging, because it has not responded in time.
    pub fn record_silence(&self, id: u64, now_ms: i64) {
        let mut inputs = self.0.lock();
        let (report, _) = inputs.reports.entry(id).or_insert((Report::default(), now_ms));
        report.hangs = true;
    }
}
