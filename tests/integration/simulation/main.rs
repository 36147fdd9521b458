//! Seeded simulation of one member or a cluster: crashes at every persist point, checked against a
//! model.
//!
//! One seed is one run, to the byte. `METASTORE_TESTS_SEED=7 make test ONLY=simulation` replays
//! seed 7; `METASTORE_SIM_SEEDS=100000` runs as many. The parts: [`world`] moves a [`member`] over
//! [`disk`]s that lose power; [`clients`] send the requests that [`workload`] makes, and follow
//! [`streams`] of events; each file of [`checkers`] checks one property. Real members have some of
//! the same checkers ([`metastore_tests::checkers`]). Every third seed has users and roles.
//!
//! With syncs that stay slow, up to 2 s at any members, a write must succeed within 7 s, or within
//! 20 s with an election. The leader and a lease must stay, unless a majority is far faster.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and names its seeds"
)]

mod checkers;
mod clients;
mod cluster;
mod disk;
mod ending;
mod member;
mod meter;
mod probe;
mod replay;
mod responses;
mod rng;
mod run;
mod scripts;
mod standby;
mod streams;
mod trace;
mod workload;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;

use checkers::history::Tally;
use cluster::changes::Changes;
use disk::Point;
use metastore_tests::checkers::finding;
use metastore_tests::seed::{given_seed, variable};
use run::{Failure, Plan, Report, run, run_all, run_cluster, run_standby};

/// The seeds of `make test`. The other tests begin after them.
const FIRST_SEEDS: Range<u64> = 0..6;
const SEEDS: u64 = 500;
/// Seeds that run once with traces and once without.
const TRACED_SEEDS: u64 = 20;

/// A part of the seeds that follow the first ones. `SEED` skips as many.
fn later_seeds(divisor: u64) -> Range<u64> {
    let count = variable("METASTORE_SIM_SEEDS").unwrap_or(SEEDS) / divisor;
    let first = FIRST_SEEDS.end + variable("SEED").unwrap_or(0);
    first..first + count
}

/// Runs these seeds, or the one seed that is to be replayed.
fn passing(
    seeds: impl Iterator<Item = u64>,
    plan: Plan,
    run: fn(u64, Plan) -> Result<Report, Failure>,
) -> Vec<Report> {
    let seeds = given_seed().map_or_else(|| seeds.collect(), |seed| vec![seed]);
    run_all(&seeds, plan, run).unwrap_or_else(|failure| panic!("{failure}"))
}

#[test]
fn the_first_seeds_of_one_member_pass() {
    passing(replay::SEEDS.iter().copied().chain(FIRST_SEEDS), Plan::Honest, run);
}

#[test]
fn the_first_seeds_of_a_cluster_pass() {
    use Plan::{Grow, Honest, Load, Operate, Renewals, RestoreCopies, SlowDisks};
    for plan in [Honest, Grow, Operate, RestoreCopies, Load, SlowDisks, Renewals] {
        passing(FIRST_SEEDS, plan, run_cluster);
    }
}

#[test]
fn a_leader_whose_disk_hangs_waits_for_a_slow_successor() {
    passing([replay::SLOW_SUCCESSOR].into_iter(), Plan::SlowDisks, run_cluster);
}

#[test]
fn the_first_seeds_of_a_standby_pass() {
    passing(FIRST_SEEDS, Plan::Honest, run_standby);
}

#[test]
fn nothing_acknowledged_is_lost_whatever_the_seed() {
    let reports = passing(later_seeds(1), Plan::Honest, run);
    if reports.len() as u64 >= SEEDS {
        check_coverage(&reports);
        check_tally(&reports);
    }
}

/// Crashes came at every persist point, and while replaying too.
fn check_coverage(reports: &[Report]) {
    let seen: BTreeSet<_> = reports.iter().flat_map(|report| report.crashes.keys()).collect();
    for point in Point::ALL {
        assert!(seen.contains(&(Some(point), false)), "no crash at {point:?}");
    }
    let replaying =
        [Point::BeforeLogAppend, Point::LogAppended, Point::LogSynced, Point::StoreWritten];
    for point in replaying {
        assert!(seen.contains(&(Some(point), true)), "no crash at {point:?} of a replay");
    }
}

/// Rights have mattered in each way, in at least one of 25 runs on average.
fn check_tally(reports: &[Report]) {
    let counts: [fn(Tally) -> usize; 4] =
        [|it| it.allowed, |it| it.denied, |it| it.outdated, |it| it.revoked];
    let seen = counts.map(|count| reports.iter().map(|it| count(it.tally)).sum::<usize>());
    assert!(
        reports.len() < 100 || seen.iter().all(|count| 25 * count >= reports.len()),
        "{seen:?}"
    );
}

fn clusters(plan: Plan, divisor: u64) -> Vec<Report> {
    passing(later_seeds(divisor), plan, run_cluster)
}

/// Each of these things has happened in at least one of 25 runs, on average. A few runs prove
/// nothing.
fn check_seen<const N: usize>(reports: &[Report], counts: fn(&Changes) -> [usize; N]) {
    let seen: Vec<usize> =
        (0..N).map(|at| reports.iter().map(|it| counts(&it.changes)[at]).sum()).collect();
    assert!(
        reports.len() < 100 || seen.iter().all(|count| 25 * count >= reports.len()),
        "{seen:?}"
    );
}

/// The same for three and five members.
#[test]
fn a_cluster_keeps_what_it_has_acknowledged_whatever_the_seed() {
    let reports = clusters(Plan::Honest, 1);
    // With too many faults there is seldom a leader, and the checkers see little.
    let applied = reports.iter().map(|report| report.applied).sum::<usize>() / reports.len();
    assert!(reports.len() < SEEDS as usize || applied > 50, "{applied} entries in a run");
    check_tally(&reports);
    check_seen(&reports, |seen| {
        [
            seen.lost_volumes,
            seen.lost_parts,
            seen.new_members,
            seen.replaced_states,
            seen.damaged_snapshots,
            seen.full_disks,
        ]
    });
}

/// The same for a cluster that begins with one member.
#[test]
fn a_cluster_keeps_what_it_has_acknowledged_while_it_grows() {
    let reports = clusters(Plan::Grow, 4);
    let joined: usize = reports.iter().map(|report| report.changes.new_members).sum();
    assert!(joined >= reports.len(), "only {joined} members have joined");
}

#[test]
fn a_cluster_keeps_what_it_has_acknowledged_whatever_its_operator_does() {
    check_seen(&clusters(Plan::Operate, 2), |seen| {
        [seen.filled_vacancies, seen.removals, seen.lost_volumes]
    });
}

#[test]
fn a_cluster_keeps_the_history_of_the_majority_after_a_restore_of_old_copies() {
    check_seen(&clusters(Plan::RestoreCopies, 4), |it| [it.diverged]);
}

#[test]
fn a_cluster_keeps_its_leader_and_its_leases_under_load() {
    clusters(Plan::Load, 10);
}

#[test]
fn a_cluster_keeps_a_lease_for_its_ttl_after_each_acknowledged_renewal() {
    clusters(Plan::Renewals, 4);
}

#[test]
fn a_cluster_has_a_leader_while_its_disks_are_slow() {
    clusters(Plan::SlowDisks, 1);
}

#[test]
fn a_standby_equals_its_source_whatever_the_seed() {
    passing(later_seeds(2), Plan::Honest, run_standby);
}

#[test]
fn one_seed_is_one_run() {
    for seed in [1, 2, 3, 20] {
        for run in [run, run_cluster] {
            let [first, second] = [(); 2].map(|()| run(seed, Plan::Honest).unwrap());
            assert_eq!(first.digest, second.digest, "two runs of seed {seed} differ");
        }
    }
}

#[test]
fn a_run_with_traced_commands_is_the_same() {
    for seed in 0..TRACED_SEEDS {
        let [plain, traced] = [Plan::Honest, Plan::Traced].map(|plan| run(seed, plan).unwrap());
        assert_eq!(plain.digest, traced.digest, "seed {seed} ends differently with traces");
        assert!(plain.traced == 0 && traced.traced > 0, "{}", traced.traced);
    }
}

#[test]
fn acknowledging_before_the_sync_is_found() {
    let what = planted(Plan::SkipLogSyncs);
    assert!(what.contains("a committed write is lost"), "found for another reason: {what}");
}

#[test]
fn forgetting_the_log_before_the_store_is_flushed_is_found() {
    let what = planted(Plan::SkipFlushes);
    assert!(what.contains("the entries between them are lost"), "found for another reason: {what}");
}

#[test]
fn a_flush_of_columns_that_do_not_fit_together_is_found() {
    planted(Plan::TearFlushes);
}

#[test]
fn a_value_that_is_swept_too_early_is_found() {
    let what = planted(Plan::SweepTooMuch);
    assert!(what.contains("column values"), "found for another reason: {what}");
}

#[test]
fn an_event_that_is_lost_is_found() {
    let what = planted(Plan::LoseEvents);
    assert!(what.contains("events"), "found for another reason: {what}");
}

#[test]
fn bugs_of_several_members_are_found() {
    let missed = [
        (Plan::SkipLogSyncs, "ends at"),
        (Plan::SkipFlushes, "the entries between them are lost"),
        (Plan::ForgetVotes, "has the leaders"),
        (Plan::ForgetVoteWithFiles, "has the leaders"),
        (Plan::AnnounceTermsEarly, "has the leaders"),
        (Plan::ForgetCommits, "an honest packet is refused"),
        (Plan::ForgetMembers, "the raft library has other members"),
        (Plan::CountAppliedEarly, "has the leaders"),
        (Plan::KeepWipedIds, "the disk has lost entries that were synced"),
        (Plan::ReadWithoutQuorum, "a stale read"),
        (Plan::RepeatReadIndex, "a stale read"),
        (Plan::RepeatProposals, "is in the log twice"),
        (Plan::KeepDeadlines, "and had time until"),
        (Plan::RenewWhileLeading, "and had time until"),
        (Plan::LoseEvents, "events"),
        (Plan::LoseRows, "the revision of a member"),
        (Plan::TrustOldLists, "an entry that"),
        (Plan::ForgetLastCommit, "without faults there is no leader"),
        (Plan::HideLineages, "an entry that"),
        (Plan::SkipVerification, "the damage has spread"),
        (Plan::SpareNoMember, "does not step aside"),
        (Plan::KeepEndedProposals, "is sent after its call has ended"),
        (Plan::IgnoreExpiry, "ms after its call has ended"),
        (Plan::CountEntries, "load alone has cost the leader"),
        (Plan::BlockWhenFull, "load alone has cost the leader"),
    ]
    .into_iter()
    .filter(|(plan, because)| {
        // A bug may do harm in several ways. Some seed must show this one.
        let shows =
            |seed: &u64| run_cluster(*seed, *plan).is_err_and(|it| it.finding.contains(because));
        (0..1000)
            .find(shows)
            .inspect(|seed| eprintln!("{plan:?} is found by seed {seed}"))
            .is_none()
    });
    let missed: Vec<_> = missed.collect();
    assert!(missed.is_empty(), "not found within 1,000 seeds: {missed:?}");
}

/// What the checkers find if the program has this bug.
fn planted(plan: Plan) -> String {
    let seeds: Vec<_> = (0..SEEDS).collect();
    let found = run_all(&seeds, plan, run);
    found.expect_err(&format!("no checker found the planted bug {plan:?}")).finding
}
