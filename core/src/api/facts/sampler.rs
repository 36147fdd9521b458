//! Measures this member once a second.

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
/// A lag is measured up to an hour.
const APPLIED_SAMPLES_MAX: usize = 3600;

/// Never returns.
pub async fn sample(context: Arc<Context>) {
    let mut sampler = Sampler::default();
    // A long start does not count as time without a leader.
    context.measured.leader_seen_ms.store(clock::monotonic_ms(), Ordering::Relaxed);
    loop {
        sleep(INTERVAL).await;
        sampler.sample(&context, clock::monotonic_ms());
    }
}

/// The counters at the last sample.
#[derive(Default)]
struct Sampler {
    syncs: u64,
    sync_us: u64,
    calls: u64,
    applied: u64,
    throttling: Throttling,
    unapplied: VecDeque<Unapplied>,
}

/// An entry that another member has applied, and this one has not.
struct Unapplied {
    index: u64,
    first_seen_ms: i64,
}

impl Sampler {
    fn sample(&mut self, context: &Context, now_ms: i64) {
        let status = &context.replica.status;
        let applied = context.newest_applied_index();
        let (sync_us, syncs) = self.syncs(context, now_ms);
        let Periods { throttled, all: periods } = self.throttling.sample();
        let (timed_out, calls) = self.calls(context);
        let lag_ms = self.lag_ms(status.applied_index(), applied, now_ms);
        let (_last_term, last_index) = status.log_end();
        let log_end = LogEnd { boot: context.replica.proposer.boot, index: last_index };
        status.sidecar.count_second();
        context.peers.sample_links(now_ms);
        if context.reaches_leader() {
            context.measured.leader_seen_ms.store(now_ms, Ordering::Relaxed);
        }
        if increase(&mut self.applied, applied) > 0 {
            context.measured.progress_seen_ms.store(now_ms, Ordering::Relaxed);
        }

        let mut levels = context.measured.levels.lock();
        levels.sync_us.add(now_ms, sync_us, syncs);
        levels.throttled_permille.add(now_ms, 1000 * throttled, periods);
        levels.timed_out_permille.add(now_ms, 1000 * timed_out, calls);
        levels.lag_ms.add(now_ms, lag_ms, 1);
        levels.stall.record(log_end, applied, now_ms);
        let speed = Speed {
            sync_us: levels.sync_us.level(now_ms),
            newest_sync_us: status.last_sync_us(),
            throttled_permille: levels.throttled_permille.known_level(now_ms),
        };
        status.candidates.sample(speed, now_ms);
    }

    /// The total duration and the number of the new syncs. One that hangs counts in each sample.
    fn syncs(&mut self, context: &Context, now_ms: i64) -> (u64, u64) {
        let histogram = &context.telemetry.metrics.log_sync;
        let total = Duration::try_from_secs_f64(histogram.get_sample_sum()).unwrap_or_default();
        let sync_us = increase(&mut self.sync_us, total.as_micros() as u64);
        let syncs = increase(&mut self.syncs, histogram.get_sample_count());
        let status = &context.replica.status;
        if syncs == 0 && status.disk_hangs() {
            return ((1000 * now_ms).abs_diff(status.disk_call().since_us), 1);
        }
        (sync_us, syncs)
    }

    /// The new timeouts, and all calls that have ended meanwhile.
    fn calls(&mut self, context: &Context) -> (u64, u64) {
        let timed_out = context.measured.timed_out.swap(0, Ordering::Relaxed);
        let quick = context.telemetry.metrics.rpcs.iter().filter(|metrics| is_quick(metrics.rpc));
        (timed_out, increase(&mut self.calls, quick.map(|metrics| metrics.ended()).sum()))
    }

    fn lag_ms(&mut self, applied_here: u64, newest: u64, now_ms: i64) -> u64 {
        if self.unapplied.len() < APPLIED_SAMPLES_MAX {
            self.unapplied.push_back(Unapplied { index: newest, first_seen_ms: now_ms });
        }
        self.unapplied.retain(|it| it.index > applied_here);
        self.unapplied.front().map_or(0, |oldest| now_ms.abs_diff(oldest.first_seen_ms))
    }
}

fn increase(before: &mut u64, now: u64) -> u64 {
    now.saturating_sub(std::mem::replace(before, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_entry_that_only_others_have_applied() {
        let mut sampler = Sampler::default();
        let samples = [(5, 5), (5, 8), (6, 12), (7, 20), (12, 30), (40, 40)];
        let lag = |(second, (own, newest)): (i64, _)| sampler.lag_ms(own, newest, 1000 * second);
        let lags: Vec<_> = (0_i64..).zip(samples).map(lag).collect();
        assert_eq!(lags, [0, 0, 1000, 2000, 1000, 0]);
    }
}
