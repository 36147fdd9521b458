//! What is measured, and how fast it may grow.

use metastore_tests::bucket::files_below;
use metastore_tests::client::http;
use metastore_tests::data::{manifest_bytes, tables};
use metastore_tests::member::Process;

use super::pod::Pod;

const FIVE_YEARS_DAYS: f64 = 5.0 * 365.0;

pub(super) struct Figure {
    name: &'static str,
    value: u64,
    /// The growth that would matter in five years.
    matters: u64,
    /// Less growth within one run cannot be told from chance.
    noise: u64,
}

pub(super) async fn measure(pod: &mut Pod) -> Vec<Figure> {
    let series =
        |page: http::Response| page.body.lines().filter(|line| !line.starts_with('#')).count();
    let series = series(http::get(&pod.core().address(), "/metrics").await.unwrap())
        + series(pod.sidecar.probe("/metrics").await);
    // Checkpoints are links to the same files, and come and go.
    let mut files = files_below(pod.core().data());
    let all_files = files.len();
    files.retain(|file| !file.iter().any(|part| part == "checkpoints"));
    let bytes: u64 = files.iter().filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    let [core, sidecar] =
        [pod.members.cores[0].process(), pod.sidecar.process()].map(|process| Used::by(process));
    let figures = [
        ("core's memory, KiB", core.memory_kib, 128 << 10, 8 << 10),
        ("core's descriptors", core.descriptors, 500, 25),
        ("core's threads", core.threads, 50, 3),
        ("the sidecar's memory, KiB", sidecar.memory_kib, 64 << 10, 4 << 10),
        ("the sidecar's descriptors", sidecar.descriptors, 500, 5),
        ("the sidecar's threads", sidecar.threads, 50, 3),
        ("tables", tables(pod.core()).len() as u64, 500, 25),
        ("all files", all_files as u64, 500, 50),
        ("the MANIFEST, KiB", manifest_bytes(pod.core()) >> 10, 8 << 10, 256),
        ("the data directory, KiB", bytes >> 10, 1 << 20, 32 << 10),
        ("stored objects", pod.bucket.names("").len() as u64, 5000, 150),
        ("metric series", series as u64, 500, 10),
    ];
    figures.map(|(name, value, matters, noise)| Figure { name, value, matters, noise }).into()
}

struct Used {
    memory_kib: u64,
    descriptors: u64,
    threads: u64,
}

impl Used {
    fn by(process: &Process) -> Self {
        let count =
            |name| std::fs::read_dir(format!("/proc/{}/{name}", process.pid())).unwrap().count();
        Self {
            memory_kib: process.figure("status", "RssAnon:").unwrap(),
            descriptors: count("fd") as u64,
            threads: count("task") as u64,
        }
    }
}

/// By how much the last third exceeds the second. Most figures rise and fall in cycles, so both the
/// lowest and the highest value must have risen.
fn growth(values: &[u64]) -> u64 {
    let mut thirds = values.rchunks_exact(values.len() / 3);
    let mut bounds = || {
        let third = thirds.next().unwrap();
        (*third.iter().min().unwrap(), *third.iter().max().unwrap())
    };
    let (lowest, highest) = bounds();
    let (lowest_before, highest_before) = bounds();
    lowest.saturating_sub(lowest_before).min(highest.saturating_sub(highest_before))
}

/// Prints all figures, and returns the names of those that grow too fast. The samples are spread
/// evenly over an age of `days`.
pub(super) fn growing(samples: &[Vec<Figure>], days: f64) -> Vec<&'static str> {
    assert!(samples.len() >= 30, "the run is too short: {} samples", samples.len());
    eprintln!(
        "{:28}{:>10}{:>10}{:>10}{:>10}{:>10}",
        "", "at 1/3", "at 2/3", "at last", "growth", "allowed"
    );
    let mut growing = Vec::new();
    for (index, &Figure { name, matters, noise, .. }) in samples[0].iter().enumerate() {
        let values: Vec<_> = samples.iter().map(|sample| sample[index].value).collect();
        let [first, second, last] = [1, 2, 3].map(|third| values[values.len() * third / 3 - 1]);
        let growth = growth(&values);
        let allowed = (matters as f64 * days / 3.0 / FIVE_YEARS_DAYS).max(noise as f64);
        eprintln!("{name:28}{first:>10}{second:>10}{last:>10}{growth:>10}{allowed:>10.0}");
        growing.extend((growth as f64 > allowed).then_some(name));
    }
    growing
}

#[test]
fn a_trend_is_growth_and_neither_a_cycle_nor_a_warm_up_is() {
    let of = |value: fn(u64) -> u64| growth(&Vec::from_iter((0..90).map(value)));
    assert_eq!(of(|time| time + time % 10 * 100), 30);
    assert_eq!(of(|time| time % 23), 0);
    assert_eq!(of(|time| time.min(50)), 0);
}
