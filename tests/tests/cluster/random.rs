//! Random faults of real members, one after the other, while clients write, read and watch.

use std::time::{Duration, Instant};

use metastore_messages::etcdserverpb as pb;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::filler;
use metastore_tests::member::Core;
use metastore_tests::relay::Network;
use metastore_tests::seed::seeded;
use metastore_tests::volume::Volume;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::time::sleep;

use crate::harness::world::World;
use metastore_tests::load::{Load, Totals};

const SECONDS: u64 = 15;
const LONG_CUT: Duration = Duration::from_secs(8);
/// The volume of one member. The image is sparse, so this costs nothing until it is written.
const VOLUME_MIB: u64 = 2048;
/// The exit code of a member whose disk is full.
const DISK_FAILED: i32 = 74;

/// How long new rounds begin: `METASTORE_TESTS_SECONDS` (`make test-cluster`), or as usual.
fn span() -> Duration {
    let given = std::env::var("METASTORE_TESTS_SECONDS");
    Duration::from_secs(given.map_or(SECONDS, |given| given.parse().unwrap()))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// `kill -9` of a minority, or of the only member.
    Kill,
    KillAll,
    /// SIGTERM.
    Stop,
    /// SIGTERM of each member, when the one before serves again.
    RollingRestart,
    /// SIGSTOP.
    Freeze,
    /// Nothing that others send arrives.
    Deafen,
    /// Nothing that it sends arrives.
    Mute,
    /// Neither it nor the others reach each other.
    Cut,
    /// The same for longer than the request timeout.
    LongCut,
    /// A slow network in one direction, or in both.
    Delay,
    /// `kill -9`, and the data directory is gone.
    Wipe,
    MoveLeader,
    /// Another program takes the space of the last member's volume, and gives it back.
    FillDisk,
    /// Every write and sync of the last member waits.
    HangDisk,
    /// They wait again and again for a short time.
    SlowDisk,
}

const FAULTS: [Fault; 15] = [
    Fault::Kill,
    Fault::KillAll,
    Fault::Stop,
    Fault::RollingRestart,
    Fault::Freeze,
    Fault::Deafen,
    Fault::Mute,
    Fault::Cut,
    Fault::LongCut,
    Fault::Delay,
    Fault::Wipe,
    Fault::MoveLeader,
    Fault::FillDisk,
    Fault::HangDisk,
    Fault::SlowDisk,
];
/// What a member without others outlives.
const ALONE: [Fault; 4] = [Fault::Kill, Fault::Stop, Fault::Freeze, Fault::FillDisk];
/// They need a volume.
const OF_THE_DISK: [Fault; 3] = [Fault::FillDisk, Fault::HangDisk, Fault::SlowDisk];

/// What a fault of the network does to a member.
fn network(fault: Fault, rng: &mut StdRng) -> Network {
    match fault {
        Fault::Deafen => Network::DEAF,
        Fault::Mute => Network::MUTE,
        Fault::Cut | Fault::LongCut => Network::CUT,
        _ => {
            let late = Some(Duration::from_millis(rng.random_range(20..=300)));
            match rng.random_range(0..3) {
                0 => Network { incoming: late, ..Network::WHOLE },
                1 => Network { outgoing: late, ..Network::WHOLE },
                _ => Network { incoming: late, outgoing: late, ..Network::WHOLE },
            }
        }
    }
}

impl World {
    /// Every fault that this machine can make, in a random order.
    fn faults(&self, rng: &mut StdRng) -> Vec<Fault> {
        let is_alone = self.members.cores.len() == 1;
        let mut faults = if is_alone { ALONE.to_vec() } else { FAULTS.to_vec() };
        faults.retain(|fault| self.volume.is_some() || !OF_THE_DISK.contains(fault));
        faults.shuffle(rng);
        faults
    }

    /// Causes the fault, waits for a while, and ends it.
    async fn suffer(&mut self, fault: Fault, rng: &mut StdRng) {
        let count = self.members.cores.len();
        let mut indexes: Vec<_> = (0..count).collect();
        indexes.shuffle(rng);
        let (one, minority) = (indexes[0], &indexes[..rng.random_range(1..=(count / 2).max(1))]);
        // This is what the test is about: how long the fault lasts.
        let lasts = Duration::from_millis(rng.random_range(0..3000));
        let cores = &mut self.members.cores;
        match fault {
            Fault::Kill => {
                minority.iter().for_each(|index| cores[*index].kill());
                sleep(lasts).await;
                minority.iter().for_each(|index| cores[*index].launch_again());
            }
            Fault::KillAll => {
                cores.iter_mut().for_each(Core::kill);
                cores.iter_mut().for_each(Core::launch_again);
            }
            Fault::Stop => {
                assert!(cores[one].stop().await.success());
                cores[one].launch_again();
            }
            Fault::RollingRestart => {
                for core in cores {
                    assert!(core.stop().await.success());
                    core.restart().await;
                }
            }
            Fault::Freeze => {
                minority.iter().for_each(|index| cores[*index].pause());
                sleep(lasts).await;
                minority.iter().for_each(|index| cores[*index].resume());
            }
            Fault::Deafen | Fault::Mute | Fault::Cut | Fault::LongCut | Fault::Delay => {
                let network = network(fault, rng);
                minority.iter().for_each(|index| self.relays.set(*index, network));
                sleep(if fault == Fault::LongCut { lasts + LONG_CUT } else { lasts }).await;
                minority.iter().for_each(|index| self.relays.set(*index, Network::WHOLE));
            }
            Fault::Wipe => {
                cores[one].kill();
                std::fs::remove_dir_all(cores[one].data()).unwrap();
                cores[one].launch_again();
            }
            Fault::MoveLeader => self.move_leader().await,
            // Core measures its disk once a second.
            Fault::FillDisk => self.fill_disk(2 * lasts, rng.random_bool(0.5)).await,
            Fault::HangDisk => {
                let frozen = self.volume.as_ref().expect("a volume").freeze();
                sleep(2 * lasts).await;
                drop(frozen);
            }
            Fault::SlowDisk => {
                let (volume, until) =
                    (self.volume.as_ref().expect("a volume"), Instant::now() + 2 * lasts);
                while Instant::now() < until {
                    let frozen = volume.freeze();
                    sleep(Duration::from_millis(rng.random_range(10..200))).await;
                    drop(frozen);
                }
            }
        }
    }

    async fn move_leader(&self) {
        let leader = self.members.leader().await;
        let next = self.members.client((leader + 1) % self.members.cores.len());
        let target_id = next.status(pb::StatusRequest {}).await.unwrap().header.unwrap().member_id;
        let request = pb::MoveLeaderRequest { target_id };
        // Another election may be faster.
        self.members.client(leader).move_leader(request).await.ok();
    }

    /// Little is left on the volume, or nothing. A member that can write no more ends, also a
    /// moment after there is space again. It is started again until it takes a write.
    async fn fill_disk(&mut self, lasts: Duration, to_the_last_byte: bool) {
        let volume = self.volume.as_ref().expect("a volume").path();
        filler::fill_at_once(&volume, if to_the_last_byte { 0 } else { 64 << 20 });
        sleep(lasts).await;
        filler::free(&volume);
        let core = self.members.cores.last_mut().unwrap();
        let client = core.client();
        eventually("the member whose disk was full takes writes", LIMIT, async || {
            if let Some(status) = core.process().has_ended() {
                assert_eq!(status.code(), Some(DISK_FAILED), "{}", core.output());
                core.launch_again();
            }
            // A lease needs space too, and it makes no revision that the checkers do not know.
            client.grant(pb::LeaseGrantRequest { ttl: 1, id: 0 }).await.ok()
        })
        .await;
    }

    /// Waits until every member votes and serves, and all have the same history.
    async fn heal(&mut self, load: &Load) {
        self.members.ready().await;
        let written = load.written();
        eventually("writes go on", LIMIT, async || (load.written() > written + 20).then_some(()))
            .await;
        self.members.all_vote().await;
        self.members.assert_same_history().await;
    }
}

async fn random_faults(count: usize) {
    let mut rng = seeded();
    let what = format!("full and hanging disks in a cluster of {count}");
    let mut world = World::start(count, Volume::new(VOLUME_MIB, &what)).await;
    let urls = world.members.cores.iter().map(Core::url).collect();
    let mut load = Load::start(urls, &mut rng);
    let (began, span) = (Instant::now(), span());
    let mut faults = Vec::new();
    for round in 1.. {
        if faults.is_empty() {
            faults = world.faults(&mut rng);
        }
        let fault = faults.pop().expect("there are faults");
        let since = Instant::now();
        world.suffer(fault, &mut rng).await;
        world.heal(&load).await;
        load.check().await;
        load.compact().await;
        eprintln!(
            "round {round}: {fault:?}, well after {:.1?}, {} writes",
            since.elapsed(),
            load.written()
        );
        if began.elapsed() > span {
            break;
        }
    }
    let Totals { written, read, events, longest_pause } = load.stop().await;
    eprintln!(
        "cluster of {count}: {written} writes, {read} reads, {events} events; the longest pause of a writer was {longest_pause:.1?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_outlives_random_faults() {
    random_faults(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_outlive_random_faults() {
    random_faults(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_members_outlive_random_faults() {
    random_faults(5).await;
}
