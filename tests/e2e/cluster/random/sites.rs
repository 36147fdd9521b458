//! The primary and its standby under load. As a kubelet does, this restarts a core that has ended.

use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use metastore_messages::authpb::Permission;
use metastore_messages::authpb::permission::Type;
use metastore_tests::bucket::Bucket;
use metastore_tests::client::Access;
use metastore_tests::client::requests::{OPEN, bytes};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::load::{Chaos, Load};
use metastore_tests::member::{Core, Process, free_port};
use metastore_tests::operator::{ROOT, add_user, enable_auth};
use metastore_tests::relay::{Network, Relays, source_address};
use metastore_tests::volume::{Frozen, Volume};
use rand::RngExt;
use rand::rngs::StdRng;
use tempfile::TempDir;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::faults::{Fault, Part};
use super::operator::Operator;
use super::overload::Overload;
use super::pod::{Machine, Pod};
use super::report::Report;
use super::setup::{Credentials, DISTANCE, Settings, Setup, USER, Users};

/// The volume of one member. The image is sparse, so this costs nothing until it is written.
const VOLUME_MIB: u64 = 2048;
const TICK: Duration = Duration::from_millis(100);
/// The exit code of a take-over that was refused, undone or interrupted.
const UNFINISHED: i32 = 69;
const TAKE_OVER_RETRY: Duration = Duration::from_secs(1);

/// A fault that has begun.
pub(super) struct Active {
    pub fault: Fault,
    pub pods: Vec<usize>,
    pub since: Instant,
    pub has_overlapped: bool,
    pub held: Held,
}

/// What a fault needs until it ends.
pub(super) enum Held {
    Nothing,
    Frozen(#[expect(dead_code, reason = "dropping it thaws the volume")] Frozen),
    Overload(#[expect(dead_code, reason = "dropping it ends the threads")] Overload),
    Network(Network),
    /// The copy, and its directory.
    Clone(Box<(Core, TempDir)>),
    /// The fault ends by itself when the operator has added the new member.
    Replacement(JoinHandle<()>),
}

/// An attempt of a change of sites, and when it began. It is repeated until it succeeds.
pub(super) struct TakeOver {
    pub command: Process,
    pub since: Instant,
}

pub(super) struct Sites<'r> {
    pub setup: Setup,
    /// How long a majority may take to serve, and a watch to advance or end.
    pub limit: Duration,
    pub rng: StdRng,
    pub report: &'r mut Report,
    pub load: Option<Load>,
    /// Before `pods`, so that a volume is thawed before its process is killed.
    pub active: Vec<Active>,
    pub take_over: Option<TakeOver>,
    /// The operator's calls that are under way.
    pub calls: JoinSet<()>,
    pub pods: Vec<Pod>,
    /// The site that accepts writes.
    pub primary: usize,
    pub cluster_ids: Vec<u64>,
    /// The sites that have lost a disk in this episode.
    pub has_lost_disk: [bool; 2],
    /// When a core last reached a failpoint.
    pub disturbed: Instant,
    /// Between the members of a site. The relay after the last pod's is for a clone.
    pub peers: Relays,
    /// To the client ports, for the other site.
    pub wan: Relays,
    /// One for each site, if there are backups.
    pub buckets: Vec<Bucket>,
    pub credentials: Credentials,
    pub root: Access,
    /// Where each pod listens for clients, and for members.
    pub ports: [Vec<u16>; 2],
}

impl<'r> Sites<'r> {
    pub(super) async fn start(
        setup: Setup,
        limit: Duration,
        rng: StdRng,
        report: &'r mut Report,
    ) -> Self {
        let count: usize = setup.sizes().iter().sum();
        let ports = [(); 2].map(|()| (0..=count).map(|_| free_port()).collect::<Vec<_>>());
        let credentials = Credentials::new(setup);
        let mut sites = Self {
            setup,
            limit,
            rng,
            report,
            load: None,
            active: Vec::new(),
            take_over: None,
            calls: JoinSet::new(),
            pods: Vec::new(),
            primary: 0,
            cluster_ids: Vec::new(),
            has_lost_disk: [false; 2],
            disturbed: Instant::now(),
            peers: Relays::start(&ports[1]),
            wan: Relays::start(&ports[0]),
            buckets: setup
                .sizes()
                .iter()
                .filter(|_| setup.has_backups)
                .map(|_| Bucket::new())
                .collect(),
            root: credentials.access(ROOT),
            credentials,
            ports,
        };
        sites.set_networks();
        for site in sites.sites() {
            sites.start_site(site).await;
        }
        if setup.standby_members > 0 {
            // An empty member with these settings would have copied the standby.
            for index in sites.pods_of(0) {
                let follow = sites.follow(0);
                sites.pods[index].configure(follow);
                sites.pods[index].terminate();
                sites.await_stop(index).await;
                sites.pods[index].start_core();
            }
            sites.until_ready().await;
        }
        let urls: Vec<_> = sites.sites().map(|site| sites.operator(site).urls).collect();
        let access = sites.credentials.access([USER; 2]);
        let Setup { leases, has_impatient_clients, .. } = setup;
        let chaos = Chaos { access, limit, leases, has_impatient_clients };
        sites.load = Some(Load::start_chaotic(&urls, chaos, &mut sites.rng));
        sites.set_exceptions();
        sites
    }

    async fn start_site(&mut self, site: usize) {
        for index in self.pods_of(site) {
            let has_volumes = self.pods.iter().all(|pod| pod.machine.volume.is_some());
            let what = "random power cuts, full disks and hanging disks";
            let mut machine =
                Machine::new(has_volumes.then(|| Volume::new(VOLUME_MIB, what)).flatten());
            machine.leader_priority = self.rng.random_range(-1..=2);
            if self.setup.has_small_limits {
                machine.shrink_limits(&mut self.rng);
            }
            let is_released = index < self.setup.released_members;
            let mut pod = Pod::launch(machine, self.settings(index), is_released);
            pod.configure([("METASTORE_INITIAL_CLUSTER_STATE".into(), "existing".into())].into());
            self.pods.push(pod);
        }
        self.until_ready().await;
        let url = self.pods[self.pods_of(site).start].url();
        if site == 0 && self.setup.users != Users::None {
            let client = self.root.client(&url);
            let perm_type = Type::Readwrite.into();
            let all_keys = Permission { perm_type, key: bytes(OPEN), range_end: bytes(OPEN) };
            add_user(&client, USER, all_keys).await;
            enable_auth(&client).await;
        }
        let status = async || self.root.connect(&url).await.ok()?.status(<_>::default()).await.ok();
        let header = eventually("root can log in", LIMIT, status).await.header;
        self.cluster_ids.push(header.unwrap().cluster_id);
    }

    async fn until_ready(&mut self) {
        for index in 0..self.pods.len() {
            eventually("the member is ready", 2 * LIMIT, async || {
                self.supervise().await;
                (self.pods[index].probe("/readiness").await? == 200).then_some(())
            })
            .await;
        }
    }

    fn settings(&self, index: usize) -> Settings {
        let site = self.site_of(index);
        let name = |index: usize| format!("{}{index}", ["a", "b"][site]);
        let pair = |index| format!("{}={}", name(index), self.setup.url(&self.peers.urls[index]));
        let mut settings = self.credentials.settings();
        settings.extend(self.addresses(index));
        let mut set = |name: &str, value: String| settings.insert(name.into(), value);
        set("METASTORE_NAME", name(index));
        set(
            "METASTORE_INITIAL_CLUSTER",
            self.pods_of(site).map(pair).collect::<Vec<_>>().join(","),
        );
        if let Some(bucket) = self.buckets.get(site) {
            set("METASTORE_BACKUP_URL", bucket.url.clone());
        }
        if site == 1 {
            settings.extend(self.follow(site));
        }
        settings
    }

    /// The addresses of the process behind the relays at `index`.
    pub(super) fn addresses(&self, index: usize) -> Settings {
        let own = |ports: &[u16]| self.setup.url(&format!("http://127.0.0.1:{}", ports[index]));
        let addresses = [
            ("METASTORE_LISTEN_CLIENT_URLS", own(&self.ports[0])),
            ("METASTORE_ADVERTISE_CLIENT_URLS", self.setup.url(&self.wan.urls[index])),
            ("METASTORE_LISTEN_PEER_URLS", own(&self.ports[1])),
            ("METASTORE_INITIAL_ADVERTISE_PEER_URLS", self.setup.url(&self.peers.urls[index])),
            ("PRELOAD_SOURCE_ADDRESS", source_address(index).to_string()),
        ];
        addresses.map(|(name, value)| (name.to_owned(), value)).into()
    }

    fn follow(&self, site: usize) -> Settings {
        let urls = self.pods_of(1 - site).map(|index| self.setup.url(&self.wan.urls[index]));
        self.credentials.follow(&urls.collect::<Vec<_>>())
    }

    pub(super) fn sites(&self) -> Range<usize> {
        0..self.setup.sizes().len()
    }

    pub(super) fn pods_of(&self, site: usize) -> Range<usize> {
        let Setup { members, standby_members, .. } = self.setup;
        if site == 0 { 0..members } else { members..members + standby_members }
    }

    pub(super) fn site_of(&self, index: usize) -> usize {
        usize::from(index >= self.setup.members)
    }

    pub(super) fn operator(&self, site: usize) -> Operator {
        Operator {
            root: self.root.clone(),
            urls: self.pods_of(site).map(|it| self.pods[it].url()).collect(),
        }
    }

    pub(super) fn load(&self) -> &Load {
        self.load.as_ref().expect("the clients run")
    }

    pub(super) fn load_mut(&mut self) -> &mut Load {
        self.load.as_mut().expect("the clients run")
    }

    pub(super) fn note(&mut self, event: impl Display) {
        self.report.note(self.load.as_ref().map_or(0, Load::now_ms), event);
    }

    pub(super) fn is_active(&self, fault: Fault) -> bool {
        self.active.iter().any(|active| active.fault == fault)
    }

    /// The fault that affects this part of a pod.
    pub(super) fn fault_of(&self, index: usize, part: Part) -> Option<&Active> {
        self.active.iter().find(|it| it.pods.contains(&index) && it.fault.parts().contains(&part))
    }

    /// Makes the relays do what the active faults require.
    pub(super) fn set_networks(&self) {
        for index in 0..self.peers.urls.len() {
            let network = |part| match self.fault_of(index, part).map(|it| &it.held) {
                Some(Held::Network(network)) => Some(*network),
                _ => None,
            };
            let between_members =
                if self.setup.has_distant_members { DISTANCE } else { Duration::ZERO };
            self.peers.set(index, network(Part::Network).unwrap_or(apart(between_members)));
            let fault = network(Part::Wan).or(network(Part::Network));
            self.wan.set(index, fault.unwrap_or(apart(DISTANCE)));
        }
    }

    /// Tells the clients which documented exceptions apply under the active faults.
    pub(super) fn set_exceptions(&self) {
        for index in 0..self.pods.len() {
            let site = self.site_of(index);
            // A process that gets no CPU time is paused, too.
            let is_paused = self.is_active(Fault::Overload)
                || self.fault_of(index, Part::Process).is_some_and(|it| it.fault == Fault::Freeze);
            let may_forward = site != self.primary || self.take_over.is_some();
            self.load().allow_late_writes(index, is_paused || may_forward);
            let hangs = |it: &Active| it.fault.hangs_disk() && self.site_of(it.pods[0]) == site;
            let all_disks_hang =
                self.active.iter().any(hangs) && self.healthy_majority(site).is_empty();
            self.load().allow_silent_watches(index, is_paused || all_disks_hang);
        }
    }

    /// The members of a site that no fault affects, if they are a majority.
    pub(super) fn healthy_majority(&self, site: usize) -> Vec<usize> {
        let is_healthy = |index: &usize| {
            let parts = [Part::Process, Part::Network, Part::Disk];
            !self.pods[*index].is_joining
                && parts.iter().all(|it| self.fault_of(*index, *it).is_none())
        };
        let healthy: Vec<_> = self.pods_of(site).filter(is_healthy).collect();
        if 2 * healthy.len() > self.pods_of(site).len() { healthy } else { Vec::new() }
    }

    /// Lets the faults last. This is what the test is about, so it waits for no condition.
    pub(super) async fn wait(&mut self, time: Duration) {
        let until = Instant::now() + time;
        loop {
            self.supervise().await;
            if Instant::now() >= until {
                return;
            }
            sleep(TICK.min(until - Instant::now())).await;
        }
    }

    /// Restarts what has crashed, continues the operator's work, and panics after a finding.
    pub(super) async fn supervise(&mut self) {
        if let Some(load) = &mut self.load {
            load.assert_no_finding().await;
            self.set_exceptions();
        }
        for index in 0..self.pods.len() {
            let ended = self.pods[index].core.process().has_ended();
            self.collect_points(index);
            if self.fault_of(index, Part::Process).is_some() {
                continue;
            }
            let pod = &mut self.pods[index];
            let sidecar = pod.sidecar.process().has_ended();
            assert_eq!(sidecar, None, "the sidecar of {} has ended by itself", pod.name);
            if let Some(status) = ended {
                pod.assert_explained(status);
                self.restart_after_crash(index);
            }
        }
        while let Some(call) = self.calls.try_join_next() {
            call.unwrap();
        }
        self.finish_replacements();
        self.follow_take_over();
    }

    fn collect_points(&mut self, index: usize) {
        for (point, action) in self.pods[index].take_reached() {
            self.note(format!("{} reaches {point:?}: {action:?}", self.pods[index].name));
            self.report.reached(point, action);
            self.disturbed = Instant::now();
        }
    }

    /// A crash keeps what the kernel has not written yet, so the power fails too, if it can.
    fn restart_after_crash(&mut self, index: usize) {
        let has_free_disk = self.fault_of(index, Part::Disk).is_none();
        let pod = &mut self.pods[index];
        let loses_power = has_free_disk && pod.machine.volume.is_some() && self.rng.random();
        if loses_power {
            pod.cut_power();
            pod.start_sidecar();
        }
        pod.start_core();
        let cause = if loses_power { "after a power cut" } else { "on the running machine" };
        self.note(format!("{} has ended, and starts again {cause}", self.pods[index].name));
    }

    /// Waits until core has ended after SIGTERM.
    pub(super) async fn await_stop(&mut self, index: usize) {
        let status = self.pods[index].core.process().ended().await;
        self.collect_points(index);
        if !status.success() {
            self.pods[index].assert_explained(status);
        }
    }

    fn finish_replacements(&mut self) {
        let is_done =
            |it: &mut Active| matches!(&it.held, Held::Replacement(task) if task.is_finished());
        for Active { fault, pods, has_overlapped, .. } in
            self.active.extract_if(.., is_done).collect::<Vec<_>>()
        {
            let index = pods[0];
            self.report.count(fault, has_overlapped);
            self.note(format!("{} is replaced, and starts empty", self.pods[index].name));
            self.pods[index].wipe();
            let operator = self.operator(self.site_of(index));
            self.calls.spawn(operator.promote(self.pods[index].peer_url()));
        }
    }

    /// Runs the command at one of the standby's members.
    pub(super) fn begin_take_over(&mut self) {
        let standby = self.pods_of(1 - self.primary);
        let index = standby.start + self.rng.random_range(0..standby.len());
        let id = format!("{:x}", self.cluster_ids[self.primary]);
        let command = self.pods[index].core.command(&["take-over", "--cluster-id", &id]);
        self.take_over = Some(TakeOver { command, since: Instant::now() });
    }

    fn follow_take_over(&mut self) {
        let Some(TakeOver { command, since }) = &mut self.take_over else { return };
        let Some(status) = command.has_ended() else { return };
        if status.success() {
            self.take_over = None;
            self.primary = 1 - self.primary;
            self.report.changes_of_sites += 1;
            self.note(format!("site {} is the primary", ["a", "b"][self.primary]));
        } else if since.elapsed() > TAKE_OVER_RETRY {
            let output = command.output();
            assert_eq!(status.code(), Some(UNFINISHED), "{output}");
            self.note(format!("take-over: {}", output.lines().last().unwrap_or_default()));
            self.begin_take_over();
        }
    }
}

/// The network of members that are `round_trip` apart. Both the sender and the receiver add a
/// delay.
fn apart(round_trip: Duration) -> Network {
    Network { incoming: Some(round_trip / 4), outgoing: Some(round_trip / 4), ..Network::WHOLE }
}

impl Drop for Sites<'_> {
    fn drop(&mut self) {
        let timeline = self.report.take_timeline();
        if !std::thread::panicking() {
            return;
        }
        let kept = tempfile::Builder::new().prefix("random-faults-").tempdir().unwrap().keep();
        for pod in &self.pods {
            std::fs::write(kept.join(format!("{}.core", pod.name)), pod.core.output()).ok();
            std::fs::write(kept.join(format!("{}.sidecar", pod.name)), pod.sidecar.output()).ok();
        }
        std::fs::write(kept.join("timeline"), &timeline).ok();
        let urls: Vec<_> =
            self.pods.iter().map(|pod| format!("{} {}", pod.name, pod.url())).collect();
        eprintln!("{:?}\n{}\n{timeline}", self.setup, urls.join(", "));
        eprintln!("The complete logs are in {}.", kept.display());
    }
}
