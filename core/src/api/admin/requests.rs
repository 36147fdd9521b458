//! Reports to the sidecar how many requests have arrived recently, how long they took, and which
//! calls have failed. The figures are differences between samples of existing metrics, so they add
//! no work to a request.

use std::collections::VecDeque;
use std::time::Duration;

use metastore_messages::admin as pb;
use parking_lot::Mutex;
use prometheus::core::Metric as _;

use crate::api::telemetry::durations::{Durations, Request};
use crate::api::telemetry::metrics::Metrics;
use crate::api::telemetry::rpc_metrics::RpcMetrics;

/// The time between two samples of the counters.
const SAMPLE_MS: i64 = 5_000;
/// The request rate covers the last minute.
const RATE_WINDOW_MS: i64 = 60_000;
/// The counts of failed calls cover the last five minutes.
const FAILURES_WINDOW_MS: i64 = 300_000;

const READS: [Request; 2] = [Request::Range, Request::ReadonlyTxn];
const WRITES: [Request; 3] = [Request::Put, Request::DeleteRange, Request::Txn];

/// The samples of the last five minutes and the last sample before them, oldest first.
#[derive(Debug, Default)]
pub(super) struct Requests(Mutex<VecDeque<Sample>>);

/// The counters at one time.
#[derive(Debug)]
struct Sample {
    at_ms: i64,
    reads: Vec<Bucket>,
    writes: Vec<Bucket>,
    /// The number of failed calls, by the name of their code. The order is the same in each sample.
    failed: Vec<(&'static str, u64)>,
}

/// A bucket of a cumulative histogram. The last bucket counts all requests.
#[derive(Debug)]
struct Bucket {
    longest_seconds: f64,
    /// The number of requests that took at most that long.
    count: u64,
}

impl Requests {
    /// Takes a new sample if one is due, and returns the current figures. This runs about once a
    /// second, at the sidecar's request.
    pub(super) fn report(&self, metrics: &Metrics, now_ms: i64) -> pb::Requests {
        let mut samples = self.0.lock();
        update_samples(&mut samples, metrics, now_ms);
        let (Some(oldest), Some(newest)) = (samples.front(), samples.back()) else {
            return pb::Requests::default();
        };
        let is_a_minute_old = |sample: &&Sample| now_ms - sample.at_ms >= RATE_WINDOW_MS;
        let minute_ago = samples.iter().rfind(is_a_minute_old).unwrap_or(oldest);
        // Divides by at least a minute: a rate extrapolated from a few seconds would mislead.
        let span_ms = (newest.at_ms - minute_ago.at_ms).max(RATE_WINDOW_MS).unsigned_abs();
        let failed: u64 = failures(minute_ago, newest).iter().map(|failure| failure.calls).sum();
        pb::Requests {
            reads: Some(rate(&minute_ago.reads, &newest.reads, span_ms)),
            writes: Some(rate(&minute_ago.writes, &newest.writes, span_ms)),
            failures: failures(oldest, newest),
            failed_per_minute: Some(per_minute(failed, span_ms)),
        }
    }
}

/// Takes a new sample if one is due, and removes the samples that are no longer needed.
fn update_samples(samples: &mut VecDeque<Sample>, metrics: &Metrics, now_ms: i64) {
    // No sidecar has asked for five minutes, so the samples are stale.
    if samples.back().is_some_and(|last| now_ms - last.at_ms > FAILURES_WINDOW_MS) {
        samples.clear();
    }
    if samples.back().is_none_or(|last| now_ms - last.at_ms >= SAMPLE_MS) {
        samples.push_back(Sample {
            at_ms: now_ms,
            reads: buckets(&metrics.durations, &READS),
            writes: buckets(&metrics.durations, &WRITES),
            failed: RpcMetrics::failed(metrics.rpcs),
        });
    }
    // One sample from before the window stays, as the base of the differences.
    while samples.get(1).is_some_and(|second| now_ms - second.at_ms >= FAILURES_WINDOW_MS) {
        samples.pop_front();
    }
}

fn per_minute(count: u64, span_ms: u64) -> u64 {
    (count * 60_000).div_ceil(span_ms)
}

/// Adds up the histograms of the given kinds of requests, bucket by bucket.
fn buckets(durations: &Durations, requests: &[Request]) -> Vec<Bucket> {
    let mut sums: Vec<Bucket> = Vec::new();
    for histogram in requests.iter().flat_map(|request| durations.histograms_of(*request)) {
        let metric = histogram.metric();
        let histogram = metric.get_histogram();
        let buckets = histogram.get_bucket().iter();
        let buckets = buckets.map(|bucket| Bucket {
            longest_seconds: bucket.upper_bound(),
            count: bucket.cumulative_count(),
        });
        let all = Bucket { longest_seconds: f64::INFINITY, count: histogram.get_sample_count() };
        for (at, bucket) in buckets.chain([all]).enumerate() {
            match sums.get_mut(at) {
                Some(sum) => sum.count += bucket.count,
                None => sums.push(bucket),
            }
        }
    }
    sums
}

/// The rate and the latency percentiles of the requests between two samples.
fn rate(first: &[Bucket], last: &[Bucket], span_ms: u64) -> pb::RequestRate {
    // There is no histogram before the first request.
    let earlier_counts = first.iter().map(|it| it.count).chain(std::iter::repeat(0));
    let added: Vec<_> = last
        .iter()
        .zip(earlier_counts)
        .map(|(bucket, earlier)| Bucket { count: bucket.count - earlier, ..*bucket })
        .collect();
    let all = added.last().map_or(0, |it| it.count);
    // Returns the bound, in milliseconds, of the first bucket that contains `percent` of the
    // requests.
    let within = |percent: u64| {
        let bucket = added.iter().find(|it| all > 0 && it.count * 100 >= all * percent)?;
        // The last bucket has no bound.
        let longest = Duration::try_from_secs_f64(bucket.longest_seconds).ok()?;
        u64::try_from(longest.as_millis()).ok()
    };
    pb::RequestRate {
        per_minute: per_minute(all, span_ms),
        half_within_ms: within(50),
        most_within_ms: within(99),
    }
}

/// Counts the calls that failed between two samples, by status code. The most frequent code is
/// first.
fn failures(first: &Sample, last: &Sample) -> Vec<pb::Failure> {
    let mut failures = Vec::new();
    for (&(code, calls_now), &(_, calls_then)) in last.failed.iter().zip(&first.failed) {
        let calls = calls_now - calls_then;
        if calls > 0 {
            failures.push(pb::Failure { code: code.to_owned(), calls });
        }
    }
    failures.sort_by_key(|failure| std::cmp::Reverse(failure.calls));
    failures
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;
    use tonic::Code;

    use super::*;

    async fn put(metrics: &Metrics, count: usize, took: Duration) {
        let running: Vec<_> = (0..count).map(|_| metrics.durations.start(Request::Put)).collect();
        advance(took).await;
        running.into_iter().for_each(|it| it.succeeded());
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_those_of_the_last_minute() {
        let metrics = Metrics::new(false, 7).unwrap();
        let requests = Requests::default();
        let writes = |now_ms| {
            let writes = requests.report(&metrics, now_ms).writes.unwrap();
            (writes.per_minute, writes.half_within_ms, writes.most_within_ms)
        };
        assert_eq!(writes(0), (0, None, None));
        put(&metrics, 98, Duration::ZERO).await;
        put(&metrics, 2, Duration::from_millis(3)).await;
        assert_eq!(writes(SAMPLE_MS - 1), (0, None, None), "there is no new sample yet");
        assert_eq!(writes(30_000), (100, Some(1), Some(4)));
        put(&metrics, 100, Duration::from_secs(10)).await;
        assert_eq!(writes(60_000), (200, Some(4), None));
        assert_eq!(writes(90_000), (100, None, None));
        assert_eq!(writes(150_000), (0, None, None));
        assert_eq!(requests.report(&metrics, 150_000).reads.unwrap().per_minute, 0);
    }

    #[test]
    fn failures_are_those_of_the_last_five_minutes() {
        let metrics = Metrics::new(false, 7).unwrap();
        let requests = Requests::default();
        let failures = |now_ms| {
            let failures = requests.report(&metrics, now_ms).failures;
            failures.into_iter().map(|it| (it.code, it.calls)).collect::<Vec<_>>()
        };
        assert_eq!(failures(0), []);
        let rpc = metrics.find("/etcdserverpb.KV/Put").unwrap();
        for code in
            [Code::Ok, Code::Cancelled, Code::NotFound, Code::Unavailable, Code::Unavailable]
        {
            rpc.record_end(code, None);
        }
        let both = [("Unavailable".to_owned(), 2), ("NotFound".to_owned(), 1)];
        assert_eq!(failures(SAMPLE_MS), both);
        assert_eq!(failures(FAILURES_WINDOW_MS), both);
        assert_eq!(failures(SAMPLE_MS + FAILURES_WINDOW_MS), []);
        for second in 0..1000 {
            requests.report(&metrics, 1_000_000 + 1000 * second);
        }
        assert!(requests.0.lock().len() < 70);
    }
}
