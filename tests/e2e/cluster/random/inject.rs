//! Begins and ends a fault.

use std::fs;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::{Action, Failpoint, Phase};
use metastore_tests::filler;
use metastore_tests::member::{Core, copy_directory, core_binary, free_port};
use metastore_tests::relay::Network;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::Instant;

use super::faults::{Extent, Fault};
use super::overload::Overload;
use super::pod::{Pod, assert_no_panic};
use super::setup::{Settings, variables};
use super::sites::{Active, Held, Sites};

const DAY_S: i64 = 24 * 3600;
const LIST: &str = "METASTORE_INITIAL_CLUSTER";
const PEER_URL: &str = "METASTORE_INITIAL_ADVERTISE_PEER_URLS";

impl Sites<'_> {
    /// Whether the setup and the programs allow this fault at all.
    pub(super) fn allows(&self, fault: Fault) -> bool {
        let has_volumes = self.pods.iter().all(|pod| pod.machine.volume.is_some());
        match fault {
            Fault::CutSites | Fault::ChangeSites => self.setup.standby_members > 0,
            Fault::ObjectStoreOutage => self.setup.has_backups,
            Fault::Overload => self.setup.may_overload,
            Fault::Upgrade => self.pods.iter().any(|pod| pod.is_released),
            _ if fault.needs_peers() || fault.isolates() => self.pods.len() > 1,
            _ => has_volumes || !fault.needs_volume(),
        }
    }

    /// The pods that the fault hits. None, if the active faults leave no room for it.
    fn choose_pods(&mut self, fault: Fault, site: usize) -> Vec<usize> {
        let size = self.pods_of(site).len();
        let is_busy = match fault {
            Fault::ChangeSites => self.take_over.is_some(),
            Fault::Compaction => self.load().compactable().is_none(),
            Fault::CutSites | Fault::Overload => self.is_active(fault),
            _ => fault.loses_disk() && self.has_lost_disk[site],
        };
        let fits = |index: &usize| {
            let pod = &self.pods[*index];
            let is_free = fault.parts().iter().all(|part| self.fault_of(*index, *part).is_none());
            // With wrong settings, an empty member would start another cluster.
            let is_unfit = (fault == Fault::WrongSetting && pod.is_joining)
                || (fault == Fault::Upgrade && !pod.is_released);
            is_free && !is_unfit && !is_busy && (size > 1 || !fault.needs_peers())
        };
        let mut pods: Vec<_> = self.pods_of(site).filter(fits).collect();
        pods.shuffle(&mut self.rng);
        pods.truncate(match fault.extent() {
            Extent::One => 1,
            Extent::Minority => self.rng.random_range(1..=(size / 2).max(1)),
            Extent::Any => self.rng.random_range(1..=2 * size),
            Extent::All => size,
        });
        pods
    }

    /// Returns whether the fault was possible.
    pub(super) async fn begin(&mut self, fault: Fault) -> bool {
        let is_at_standby = match fault {
            Fault::CutSites | Fault::ChangeSites => true,
            _ => self.setup.standby_members > 0 && self.rng.random_bool(0.3),
        };
        self.begin_at_site(fault, is_at_standby).await
    }

    pub(super) async fn begin_at_site(&mut self, fault: Fault, is_at_standby: bool) -> bool {
        self.supervise().await;
        let site = if is_at_standby { 1 - self.primary } else { self.primary };
        let pods = self.choose_pods(fault, site);
        let Some(&first) = pods.first() else { return false };
        self.note(format!("begin {fault:?} {}", self.names(&pods)));
        if !fault.spares_renewals() {
            self.load().disturb();
        }
        self.has_lost_disk[self.site_of(first)] |= fault.loses_disk();
        self.arm_for(fault, &pods);
        let has_overlapped = !self.active.is_empty() || self.take_over.is_some();
        self.active.iter_mut().for_each(|active| active.has_overlapped = true);
        match self.cause(fault, &pods).await {
            Some(held) => {
                self.active.push(Active {
                    fault,
                    pods,
                    since: Instant::now(),
                    has_overlapped,
                    held,
                });
                self.set_networks();
                self.set_exceptions();
            }
            None => self.report.count(fault, has_overlapped),
        }
        true
    }

    /// `None`: nothing remains that would have to be ended.
    async fn cause(&mut self, fault: Fault, pods: &[usize]) -> Option<Held> {
        let first = pods[0];
        let operator = self.operator(self.site_of(first));
        match fault {
            Fault::Deafen => return Some(Held::Network(Network::DEAF)),
            Fault::Mute => return Some(Held::Network(Network::MUTE)),
            Fault::Cut | Fault::LongCut => return Some(Held::Network(Network::CUT)),
            Fault::Delay => return Some(Held::Network(slow_network(&mut self.rng))),
            Fault::CutSites => {
                let networks = [Network::DEAF, Network::MUTE, Network::CUT];
                return Some(Held::Network(*networks.choose(&mut self.rng)?));
            }
            Fault::HangDisk => {
                return Some(Held::Frozen(self.pods[first].machine.volume.as_ref()?.freeze()));
            }
            Fault::Overload => return Some(self.overload()),
            Fault::ReplaceMember => return Some(self.replace(first)),
            Fault::Clone => return Some(self.start_clone(first).await),
            Fault::RollingRestart | Fault::Upgrade => self.restart(fault, pods).await,
            Fault::Wipe => self.pods[first].wipe(),
            Fault::MoveLeader => {
                self.calls.spawn(operator.move_leader(self.rng.random_range(0..pods.len())));
            }
            Fault::Compaction => {
                let revision = self.load().compactable()?;
                let physical = self.rng.random();
                self.calls.spawn(operator.compact(pb::CompactionRequest { revision, physical }));
            }
            Fault::ChangeSites => {
                (0..self.pods.len()).for_each(|index| self.load().allow_late_writes(index, true));
                self.begin_take_over();
            }
            // Their points are armed.
            Fault::Crash | Fault::Pause => {}
            Fault::ObjectStoreOutage => {
                self.buckets[self.site_of(first)].go_away();
                return Some(Held::Nothing);
            }
            _ => {
                pods.iter().for_each(|index| self.begin_at(fault, *index));
                return Some(Held::Nothing);
            }
        }
        None
    }

    /// Begins a fault that [`Self::end_at`] ends.
    fn begin_at(&mut self, fault: Fault, index: usize) {
        if fault == Fault::Freeze {
            self.load().allow_late_writes(index, true);
        }
        let other_ca = self.credentials.file("other-ca");
        let rng = &mut self.rng;
        let pod = &mut self.pods[index];
        let disk = &pod.machine.disk;
        match fault {
            Fault::Kill | Fault::KillAll => pod.core.kill(),
            Fault::Stop => pod.terminate(),
            Fault::Freeze => pod.core.pause(),
            Fault::PowerCut | Fault::PowerCutAll => pod.cut_power(),
            Fault::FillDisk => {
                pod.has_had_full_disk = true;
                let left = if rng.random() { 0 } else { 64 << 20 };
                filler::fill_at_once(&pod.machine.volume.as_ref().unwrap().path(), left);
            }
            Fault::SlowDisk => {
                let least_ms = *[10, 900, 900].choose(rng).unwrap();
                let sync_ms = rng.random_range(least_ms..=2000);
                disk.delay_syncs(sync_ms);
                self.note(format!("a sync of {} takes {sync_ms} ms", self.pods[index].name));
            }
            Fault::StallAllDisks => fs::write(disk.file("stall"), "").unwrap(),
            Fault::ClockJump => {
                let most_s = *[10, 3600, 10 * DAY_S].choose(rng).unwrap();
                pod.machine.clock.set(rng.random_range(-most_s..=most_s));
            }
            Fault::WrongSetting => {
                let wrong = wrong_settings(pod, &other_ca).choose(rng).unwrap().clone();
                start_with(pod, &wrong);
                self.note(format!("the wrong settings are {wrong:?}"));
            }
            _ => unreachable!("{fault:?} does not hit single members"),
        }
    }

    /// Ends the active fault at `position`.
    pub(super) async fn end(&mut self, position: usize) {
        let Active { fault, pods, has_overlapped, held, since } = self.active.remove(position);
        self.note(format!("end {fault:?} {}", self.names(&pods)));
        if let Held::Clone(copy) = &held {
            assert_no_panic("the clone", &copy.0.output());
        }
        drop(held);
        self.set_networks();
        if fault == Fault::Clone {
            // The copy may have taken the place of the original, which must then not start again.
            let held = self.replace(pods[0]);
            return self.active.push(Active { fault, pods, since, has_overlapped, held });
        }
        self.report.count(fault, has_overlapped);
        if fault == Fault::ObjectStoreOutage {
            self.buckets[self.site_of(pods[0])].come_back();
        }
        for index in pods {
            self.end_at(fault, index).await;
        }
    }

    async fn end_at(&mut self, fault: Fault, index: usize) {
        if fault == Fault::Stop {
            self.await_stop(index).await;
        }
        let pod = &mut self.pods[index];
        match fault {
            Fault::Kill | Fault::KillAll | Fault::Stop => pod.start_core(),
            Fault::Freeze => pod.core.resume(),
            Fault::PowerCut | Fault::PowerCutAll => {
                pod.start_core();
                pod.start_sidecar();
            }
            Fault::FillDisk => {
                let volume = pod.machine.volume.as_ref().unwrap();
                filler::free(&volume.path());
                volume.sync();
            }
            Fault::SlowDisk => fs::remove_file(pod.machine.disk.file("delay")).unwrap(),
            Fault::StallAllDisks => fs::remove_file(pod.machine.disk.file("stall")).unwrap(),
            Fault::ClockJump => pod.machine.clock.set(0),
            Fault::WrongSetting => start_with(pod, &Settings::new()),
            _ => {}
        }
    }

    async fn restart(&mut self, fault: Fault, pods: &[usize]) {
        for &index in pods {
            self.pods[index].terminate();
            self.await_stop(index).await;
            if fault == Fault::Upgrade {
                self.pods[index].upgrade().await;
            }
            self.pods[index].start_core();
            let pause = Duration::from_millis(self.rng.random_range(0..1000));
            self.wait(pause).await;
        }
    }

    fn overload(&mut self) -> Held {
        let threads_per_cpu = *[4, 16, 64].choose(&mut self.rng).unwrap();
        self.note(format!("{threads_per_cpu} threads compete for each CPU"));
        // The overload already slows down the start of its own threads.
        for index in 0..self.pods.len() {
            self.load().allow_late_writes(index, true);
            self.load().allow_silent_watches(index, true);
        }
        Held::Overload(Overload::start(threads_per_cpu))
    }

    fn replace(&mut self, index: usize) -> Held {
        let of_clone = self.addresses(self.pods.len())[PEER_URL].clone();
        let peer_urls = vec![self.pods[index].peer_url(), of_clone];
        let operator = self.operator(self.site_of(index));
        Held::Replacement(tokio::spawn(operator.replace(peer_urls, self.rng.random_bool(0.7))))
    }

    async fn start_clone(&mut self, index: usize) -> Held {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let original = &self.pods[index].core;
        original.pause();
        copy_directory(original.data(), &data);
        original.resume();
        let age = Duration::from_millis(self.rng.random_range(0..1000));
        self.wait(age).await;
        let addresses = self.addresses(self.pods.len());
        let pod = &mut self.pods[index];
        let mut settings = pod.settings.clone();
        // The copy does not share the original's disk, clock and failpoints.
        settings.retain(|name, _| name.starts_with("METASTORE_"));
        if self.rng.random() {
            let list = settings[LIST].replace(&pod.peer_url(), &addresses[PEER_URL]);
            settings.insert(LIST.into(), list);
        }
        settings.extend(addresses);
        if self.rng.random() {
            pod.core.kill();
            self.note("the original is killed");
        }
        let copy = Core::launch_program(&core_binary(), &data, &variables(&settings));
        Held::Clone(Box::new((copy, directory)))
    }

    /// Arms failpoints that the fault makes likely.
    fn arm_for(&mut self, fault: Fault, pods: &[usize]) {
        let phases: &[_] = match fault {
            Fault::Crash | Fault::Pause => &[Phase::Write; 3],
            Fault::Kill | Fault::PowerCut | Fault::Stop | Fault::Upgrade => &[Phase::Start],
            Fault::Wipe | Fault::ReplaceMember => &[Phase::Start, Phase::Snapshot],
            Fault::LongCut | Fault::Cut | Fault::Freeze | Fault::Deafen => &[Phase::Snapshot],
            Fault::ChangeSites => &[Phase::TakeOver; 2],
            _ => &[],
        };
        for phase in phases {
            let mut points: Vec<_> =
                Failpoint::ALL.iter().filter(|it| it.phase() == *phase).collect();
            // The points with the fewest crashes so far are the most likely.
            points.shuffle(&mut self.rng);
            points.sort_by_key(|point| self.report.crashes_at(**point));
            let most = self.rng.random_range(1..=points.len());
            let point = *points[self.rng.random_range(0..most)];
            let pause = Action::Pause(Duration::from_millis(self.rng.random_range(50..2000)));
            let crashes =
                fault == Fault::Crash || (fault != Fault::Pause && self.rng.random_bool(0.7));
            let action = if crashes { Action::Crash } else { pause };
            let targets: Vec<_> = match phase {
                Phase::Write | Phase::Start => pods.to_vec(),
                // Any member may be the sender.
                Phase::Snapshot => self.pods_of(self.site_of(pods[0])).collect(),
                Phase::TakeOver => (0..self.pods.len()).collect(),
            };
            targets.iter().for_each(|index| self.pods[*index].arm(point, action));
        }
    }

    fn names(&self, pods: &[usize]) -> String {
        pods.iter().map(|index| self.pods[*index].name.as_str()).collect::<Vec<_>>().join(" ")
    }
}

fn slow_network(rng: &mut StdRng) -> Network {
    let late = Some(Duration::from_millis(rng.random_range(20..=300)));
    match rng.random_range(0..3) {
        0 => Network { incoming: late, ..Network::WHOLE },
        1 => Network { outgoing: late, ..Network::WHOLE },
        _ => Network { incoming: late, outgoing: late, ..Network::WHOLE },
    }
}

/// Mistakes of an operator, each of which replaces some of the pod's settings.
fn wrong_settings(pod: &Pod, other_ca: &str) -> Vec<Settings> {
    let peer_url = pod.peer_url();
    let nowhere = format!("{}:{}", peer_url.rsplit_once(':').unwrap().0, free_port());
    let list = pod.settings[LIST].replace(&peer_url, &nowhere);
    let alone = format!("{}={peer_url}", pod.name);
    let mistakes: [&[(&str, &str)]; 8] = [
        &[("METASTORE_NAME", "wrong")],
        &[(PEER_URL, &nowhere)],
        &[(PEER_URL, &nowhere), (LIST, &list)],
        &[(LIST, &alone), ("METASTORE_INITIAL_CLUSTER_STATE", "new")],
        &[("METASTORE_INITIAL_CLUSTER_TOKEN", "wrong")],
        &[("METASTORE_ELECTION_TIMEOUT", "wrong")],
        &[("METASTORE_FOLLOW", &nowhere)],
        &[("METASTORE_PEER_TRUSTED_CA_FILE", other_ca)],
    ];
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    mistakes.iter().map(|mistake| mistake.iter().map(owned).collect()).collect()
}

/// Restarts core with its correct settings, except for `wrong`. Later starts use the correct ones.
fn start_with(pod: &mut Pod, wrong: &Settings) {
    pod.core.kill();
    wrong.iter().for_each(|(name, value)| pod.core.set(name, value));
    pod.start_core();
    wrong.keys().for_each(|name| pod.core.unset(name));
    pod.configure(pod.settings.clone());
}
