//! The tests. Each is a series of episodes: faults begin and end in a random order, and then the
//! members must recover.

use std::time::Duration;

use metastore_tests::cluster::LIMIT;
use metastore_tests::rounds::seconds;
use metastore_tests::seed::{given_seed, seeded, seeded_with};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::Instant;

use super::faults::Fault;
use super::overload::OVERLOAD_MAX;
use super::pod::Pod;
use super::report::Report;
use super::setup::{MANY_LEASES, Setup, Users};
use super::sites::{Held, Sites};

/// In `make chaos`, a majority has this time to serve, and a watch to advance or end. The other
/// tests do not require an idle machine, so they allow the time of a hang.
const STRICT_LIMIT: Duration = Duration::from_secs(10);
/// In `make chaos`, the next seed begins after this time.
const SEED_SPAN: Duration = Duration::from_secs(150);
/// Faults that last at the same time.
const ACTIVE_MAX: usize = 4;
/// A stall of this time outlasts a TTL of [`STRICT_LIMIT`] after the disks count as hung.
const LONG_STALL: Duration = Duration::from_secs(18);
/// A cut of this time outlasts the request timeout and [`STRICT_LIMIT`].
const LONG_CUT: Duration = Duration::from_secs(12);

/// How long new episodes begin: `METASTORE_TESTS_SECONDS`, or as usual.
fn span(usual_s: u64) -> Duration {
    Duration::from_secs(seconds(usual_s))
}

/// The faults that are still to come. Each comes once before any comes again.
#[derive(Default)]
struct Schedule(Vec<Fault>);

impl Schedule {
    /// Begins the first fault that is possible now.
    async fn begin_next(&mut self, sites: &mut Sites<'_>) -> Fault {
        for position in 0.. {
            if position == self.0.len() {
                let mut more = Fault::ALL.to_vec();
                more.retain(|fault| !self.0.contains(fault));
                more.shuffle(&mut sites.rng);
                self.0.extend(more);
            }
            let fault = self.0[position];
            if sites.allows(fault) && sites.begin(fault).await {
                return self.0.remove(position);
            }
        }
        unreachable!("a crash is always possible")
    }
}

impl Sites<'_> {
    async fn episode(&mut self, schedule: &mut Schedule, is_first: bool) {
        let began = Instant::now();
        // Renewals are checked only until a fault begins that may stop them.
        if self.rng.random_bool(0.1) && self.allows(Fault::StallAllDisks) {
            self.begin(Fault::StallAllDisks).await;
            self.wait(LONG_STALL).await;
        } else if is_first || self.rng.random_bool(0.35) {
            self.check_slow_disks().await;
        }
        for _ in 0..self.rng.random_range(4..=9) {
            while (self.active.len() >= ACTIVE_MAX || self.rng.random_bool(0.35))
                && self.end_one().await
            {
                self.wait_and_check(Duration::ZERO).await;
            }
            let least = match schedule.begin_next(self).await {
                Fault::LongCut => LONG_CUT,
                Fault::CutSites if self.rng.random() => LONG_CUT,
                Fault::Overload => self.rng.random_range(LONG_CUT / 4..LONG_CUT),
                _ => Duration::ZERO,
            };
            self.wait_and_check(least).await;
        }
        while self.end_one().await {
            self.wait_and_check(Duration::ZERO).await;
        }
        let ended = Instant::now();
        self.recover().await;
        let faulty = ended - began;
        eprintln!("faults for {faulty:.1?}, recovered and checked after {:.1?}", ended.elapsed());
    }

    /// Returns whether there was a fault to end.
    async fn end_one(&mut self) -> bool {
        let can_end =
            |position: &usize| !matches!(self.active[*position].held, Held::Replacement(_));
        let positions: Vec<_> = (0..self.active.len()).filter(can_end).collect();
        let Some(&position) = positions.choose(&mut self.rng) else { return false };
        self.end_and_check(position).await;
        true
    }

    /// An overload suspends the checks of progress, so one always follows it.
    async fn end_and_check(&mut self, position: usize) {
        let fault = self.active[position].fault;
        self.end(position).await;
        if fault == Fault::Overload {
            self.check_progress().await;
        }
    }

    /// Without the check, the next step can hit an election or a start.
    async fn wait_and_check(&mut self, least: Duration) {
        let time = least + Duration::from_millis(self.rng.random_range(0..1200));
        self.wait(time).await;
        let expired = self.active.iter().position(|active| {
            active.fault == Fault::Overload && active.since.elapsed() >= OVERLOAD_MAX
        });
        if let Some(position) = expired {
            self.end_and_check(position).await;
        } else if !least.is_zero() || self.rng.random_bool(0.5) {
            self.check_progress().await;
        }
    }
}

async fn run(setup: Setup, limit: Duration, span: Duration, rng: StdRng, report: &mut Report) {
    eprintln!("{setup:?}");
    let mut sites = Sites::start(setup, limit, rng, report).await;
    sites.recover().await;
    let mut schedule = Schedule::default();
    let began = Instant::now();
    for number in (0..).take_while(|_| began.elapsed() < span) {
        sites.episode(&mut schedule, number == 0).await;
    }
    let totals = sites.load.take().unwrap().stop().await;
    sites.report.writes += totals.written;
    sites.report.voluntary_transfers +=
        sites.pods.iter().map(Pod::voluntary_transfers).sum::<usize>();
}

/// The setup is fixed, so the seed chooses only the faults.
async fn run_fixed(setup: Setup, usual_s: u64) {
    let mut report = Report::default();
    run(setup, LIMIT, span(usual_s), seeded(), &mut report).await;
    eprintln!("{report}");
}

const EVERYTHING: Setup = Setup {
    members: 3,
    standby_members: 1,
    released_members: 0,
    has_tls: true,
    users: Users::WithCertificates,
    has_backups: true,
    has_quotas: true,
    has_distant_members: true,
    has_small_limits: true,
    leases: MANY_LEASES,
    has_impatient_clients: true,
    may_overload: false,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn one_member_outlives_random_faults() {
    run_fixed(Setup { members: 1, standby_members: 0, ..EVERYTHING }, 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn three_members_and_a_standby_outlive_random_faults() {
    run_fixed(EVERYTHING, 60).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn five_members_outlive_random_faults() {
    let users = Users::WithPasswords;
    let setup = Setup { members: 5, standby_members: 0, has_tls: false, users, ..EVERYTHING };
    run_fixed(setup, 40).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "takes as long as it is told to: make chaos"]
async fn random_setups_outlive_random_faults() {
    let mut report = Report::default();
    let end = Instant::now() + span(600);
    let mut seed = given_seed().unwrap_or_else(rand::random);
    while Instant::now() < end {
        let mut rng = seeded_with(seed);
        let setup = Setup::choose(&mut rng);
        run(setup, STRICT_LIMIT, SEED_SPAN.min(end - Instant::now()), rng, &mut report).await;
        seed = seed.wrapping_add(1);
    }
    eprintln!("{report}");
}
