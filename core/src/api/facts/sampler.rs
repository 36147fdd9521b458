//! Samples this member once a second: the duration of log syncs, CPU throttling, calls that time
//! out, and how far it lags behind the other members. The samples feed the member's health report
//! and the ranking of candidates for the leadership.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_domain::cluster::leadership::Speed;
use metastore_domain::cluster::stall::LogEnd;
use tokio::time::sleep;

use crate::api::telemetry::measured::is_quick;
use crate::api::worker::context::Context;
use crate::cgroup::{Periods, Throttling};
use crate::clock;

const INTERVAL: Duration = Duration::from_secs(1);
/// The most samples that [`Sampler::unapplied`] keeps, which is one hour's worth.
const UNAPPLIED_MAX: usize = 3600;

/// Takes a sample each second. Never returns.
pub async fn sample(context: Arc<Context>) {
    let mut sampler = Sampler::default();
    // A long start does not count as time without a leader.
    context.measured.leader_seen_ms.store(clock::monotonic_ms(), Ordering::Relaxed);
    loop {
        sleep(INTERVAL).await;
        sampler.sample(&context, clock::monotonic_ms());
    }
}

/// What earlier samples have seen. Each cumulative counter has its value at the previous sample.
#[derive(Default)]
struct Sampler {
    syncs: u64,
    sync_us: u64,
    calls: u64,
    /// The highest index that any member has applied.
    cluster_applied: u64,
    throttling: Throttling,
    /// The highest applied index in the cluster at each sample, until this member has applied it.
    unapplied: VecDeque<Unapplied>,
}

/// An entry that another member has applied, but this member has not.
struct Unapplied {
    index: u64,
    first_seen_ms: i64,
}

/// The syncs of the log between two samples.
struct Syncs {
    count: u64,
    total_us: u64,
}

/// The calls that have ended between two samples.
struct EndedCalls {
    all: u64,
    timed_out: u64,
}

impl Sampler {
    fn sample(&mut self, context: &Context, now_ms: i64) {
        let status = &context.replica.status;
        let cluster_applied = context.newest_applied_index();
        let syncs = self.sample_syncs(context, now_ms);
        let Periods { throttled, all: periods } = self.throttling.sample();
        let calls = self.sample_calls(context);
        let lag_ms = self.sample_lag_ms(status.applied_index(), cluster_applied, now_ms);
        let (_last_term, last_index) = status.log_end();
        let log_end = LogEnd { boot: context.replica.proposer.boot, index: last_index };
        status.sidecar.count_second();
        context.peers.sample_links(now_ms);
        if context.reaches_leader() {
            context.measured.leader_seen_ms.store(now_ms, Ordering::Relaxed);
        }
        let newly_applied = advance(&mut self.cluster_applied, cluster_applied);
        if newly_applied > 0 {
            context.measured.progress_seen_ms.store(now_ms, Ordering::Relaxed);
        }

        // Each level is an average, to which a sample adds a sum and a count. The factor 1000 turns
        // a fraction into thousandths.
        let mut levels = context.measured.levels.lock();
        levels.sync_us.add(now_ms, syncs.total_us, syncs.count);
        levels.throttled_permille.add(now_ms, 1000 * throttled, periods);
        levels.timed_out_permille.add(now_ms, 1000 * calls.timed_out, calls.all);
        levels.lag_ms.add(now_ms, lag_ms, 1);
        levels.stall.record(log_end, cluster_applied, now_ms);
        let speed = Speed {
            sync_us: levels.sync_us.level(now_ms),
            newest_sync_us: status.last_sync_us(),
            throttled_permille: levels.throttled_permille.known_level(now_ms),
        };
        status.candidates.sample(speed, now_ms);
    }

    /// Returns the syncs since the previous sample. If none has finished because the disk hangs,
    /// the time so far is reported as one sync.
    fn sample_syncs(&mut self, context: &Context, now_ms: i64) -> Syncs {
        let histogram = &context.telemetry.metrics.log_sync;
        let total = Duration::try_from_secs_f64(histogram.get_sample_sum()).unwrap_or_default();
        let total_us = advance(&mut self.sync_us, total.as_micros() as u64);
        let count = advance(&mut self.syncs, histogram.get_sample_count());
        let status = &context.replica.status;
        if count == 0 && status.disk_hangs() {
            let hanging_us = (1000 * now_ms).abs_diff(status.disk_call().since_us);
            return Syncs { count: 1, total_us: hanging_us };
        }
        Syncs { count, total_us }
    }

    /// Returns the calls that have ended since the previous sample. RPCs that may take minutes,
    /// such as a lock, are not counted.
    fn sample_calls(&mut self, context: &Context) -> EndedCalls {
        let timed_out = context.measured.timed_out.swap(0, Ordering::Relaxed);
        let quick =
            context.telemetry.metrics.rpcs.iter().filter(|metrics| is_quick(metrics.definition));
        let all = advance(&mut self.calls, quick.map(|metrics| metrics.ended()).sum());
        EndedCalls { all, timed_out }
    }

    /// Records the cluster's `newest` applied index, and returns for how long this member has
    /// lacked an entry that another member has applied.
    fn sample_lag_ms(&mut self, applied_here: u64, newest: u64, now_ms: i64) -> u64 {
        if self.unapplied.len() < UNAPPLIED_MAX {
            self.unapplied.push_back(Unapplied { index: newest, first_seen_ms: now_ms });
        }
        self.unapplied.retain(|it| it.index > applied_here);
        self.unapplied.front().map_or(0, |oldest| now_ms.abs_diff(oldest.first_seen_ms))
    }
}

/// Stores the current value of a counter in `previous`, and returns by how much it has grown.
fn advance(previous: &mut u64, current: u64) -> u64 {
    current.saturating_sub(std::mem::replace(previous, current))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_entry_that_only_others_have_applied() {
        let mut sampler = Sampler::default();
        let samples = [(5, 5), (5, 8), (6, 12), (7, 20), (12, 30), (40, 40)];
        let lag =
            |(second, (own, newest)): (i64, _)| sampler.sample_lag_ms(own, newest, 1000 * second);
        let lags: Vec<_> = (0_i64..).zip(samples).map(lag).collect();
        assert_eq!(lags, [0, 0, 1000, 2000, 1000, 0]);
    }
}
