//! An in-memory model of a cluster, on which the tests run the rules of a migration.
//!
//! A *move in* ([`Direction::In`]) converts etcd's data and replaces etcd with metastore. A *move
//! out* exports metastore's data as a snapshot, restores that *export* on each host, and switches
//! to etcd. The operator runs each [`Step`] on a host. The rules turn the step into actions, which
//! [`Cluster::perform`] simulates, or refuse it with [`Advice`] on what to run instead.
//!
//! A member's data is modelled as the number of writes that it contains. Clients write whenever a
//! quorum runs. Each write reaches only a quorum, and if possible not the *converter*, the member
//! whose data is converted. Converting outdated data therefore fails an assertion.

mod operator;

use super::order::quorum;
use super::*;

const SERVERS: [Server; 2] = [Server::Etcd, Server::Metastore];

/// A copy of the data, represented by the number of writes that it contains. `None` means that the
/// copy does not exist, and compares as less than any existing copy.
type Data = Option<u32>;

/// etcd or metastore on one host.
#[derive(Clone, Copy, Debug, Default)]
struct Store {
    runs: bool,
    /// Whether a reboot starts the server.
    is_enabled: bool,
    /// Whether anything else can start it, such as a dependency.
    may_start: bool,
    writes: Data,
}

#[derive(Clone, Debug, Default)]
struct Host {
    /// What `metastore-migrate` remembers on this host between steps.
    record: Option<Record>,
    etcd: Store,
    metastore: Store,
    /// Whether metastore's data may contain writes that etcd's data lacks.
    has_metastore_served: bool,
    /// Whether etcd has stored a write since a move out restored its data.
    has_restored_etcd_served: bool,
    /// The server that a move has stopped, and whether it has run since.
    stopped: Option<(Server, bool)>,
    /// metastore's data after a switch to etcd.
    set_aside: Data,
    /// The snapshot file of a move out.
    export: Data,
    /// The export that was restored beside etcd's data.
    restored: Data,
    /// Whether the Kubernetes API server runs. It matters only for [`Route::Kubeadm`].
    runs_api_server: bool,
}

impl Host {
    fn store_mut(&mut self, server: Server) -> &mut Store {
        match server {
            Server::Etcd => &mut self.etcd,
            Server::Metastore => &mut self.metastore,
        }
    }

    fn store(&self, server: Server) -> Store {
        match server {
            Server::Etcd => self.etcd,
            Server::Metastore => self.metastore,
        }
    }

    /// Whether etcd runs on its data from before the migration, and not on a restored export.
    fn runs_old_etcd(&self) -> bool {
        self.etcd.runs && self.set_aside.is_none()
    }

    /// Starts `server`, unless the other one has the ports.
    fn launch(&mut self, server: Server) {
        if self.seen() != Seen::Stopped {
            return;
        }
        self.store_mut(server).runs = true;
        if self.stopped == Some((server, false)) {
            self.stopped = Some((server, true));
        }
    }

    /// What another host finds at this host's port.
    fn seen(&self) -> Seen {
        let running = SERVERS.into_iter().find(|server| self.store(*server).runs);
        running.map_or(Seen::Stopped, Seen::Runs)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    route: Route,
    hosts: Vec<Host>,
    /// Whether all members of metastore have run at once. Converted data is served only after that.
    has_formed: bool,
    /// The number of writes that clients have made.
    acknowledged: u32,
    /// The members that the operator names with `--assume-stopped`.
    assumed_stopped: Vec<String>,
    /// A stop only disables metastore's own unit, and nothing notices if that runs again. The tests
    /// set this to show that they find the resulting faults.
    pub only_disables: bool,
    /// What has happened, for the message of a failed test.
    pub history: Vec<String>,
}

fn name(host: usize) -> String {
    format!("host-{host}")
}

fn index(name: &str) -> usize {
    name.trim_start_matches("host-").parse().unwrap()
}

impl Cluster {
    pub(super) fn of_etcd(route: Route, size: usize) -> Self {
        let etcd = Store { runs: true, is_enabled: true, may_start: true, writes: Some(0) };
        let metastore = Store { may_start: route == Route::OwnUnits, ..Store::default() };
        let host = Host { etcd, metastore, runs_api_server: true, ..Host::default() };
        Self {
            route,
            hosts: vec![host; size],
            has_formed: false,
            acknowledged: 0,
            assumed_stopped: Vec::new(),
            only_disables: false,
            history: Vec::new(),
        }
    }

    pub(super) fn size(&self) -> usize {
        self.hosts.len()
    }

    pub(super) fn converter(&self) -> usize {
        index(&Order::of(&self.members()).converter)
    }

    fn members(&self) -> Vec<Member> {
        (0..self.size())
            .map(|host| Member {
                name: name(host),
                peer_urls: Vec::new(),
                client_ports: Vec::new(),
            })
            .collect()
    }

    fn running(&self, server: Server) -> Vec<usize> {
        (0..self.size()).filter(|host| self.hosts[*host].store(server).runs).collect()
    }

    /// The hosts on which a move has stopped the old server, and has not yet switched to the new
    /// one.
    pub(super) fn stopped_hosts(&self) -> Vec<usize> {
        let is_stopped =
            |record: &Record| (Stage::Stopped..Stage::Switching).contains(&record.stage);
        (0..self.size())
            .filter(|host| self.hosts[*host].record.as_ref().is_some_and(is_stopped))
            .collect()
    }

    fn serves(&self, server: Server) -> bool {
        self.running(server).len() >= quorum(self.size())
            && (server == Server::Etcd || self.has_formed)
    }

    /// The newest data among the running members.
    fn newest(&self, server: Server) -> Data {
        self.running(server).iter().filter_map(|host| self.hosts[*host].store(server).writes).max()
    }

    /// Once all members of metastore run for the first time, each of them gets the converted data.
    fn form_if_all_run(&mut self) {
        if !self.has_formed && self.running(Server::Metastore).len() == self.size() {
            self.has_formed = true;
            let copied = self.newest(Server::Metastore);
            for host in &mut self.hosts {
                host.metastore.writes = copied;
                host.has_metastore_served = true;
            }
        }
    }

    /// Lets time pass: metastore's cluster forms if it can, and clients make one write to each
    /// store that serves. Asserts that such a store contains every acknowledged write.
    fn let_clients_write(&mut self) {
        self.form_if_all_run();
        for server in SERVERS {
            if !self.serves(server) {
                continue;
            }
            let history = self.history.join("\n");
            assert_eq!(
                self.newest(server),
                Some(self.acknowledged),
                "{server} lacks an acknowledged write:\n{history}"
            );
            self.acknowledged += 1;
            let mut running = self.running(server);
            // Sort the converter last, so that it misses the write if the others form a quorum.
            running.sort_by_key(|host| *host == self.converter());
            for host in running.into_iter().take(quorum(self.size())) {
                self.hosts[host].store_mut(server).writes = Some(self.acknowledged);
                let is_restored = self.hosts[host].set_aside.is_some();
                self.hosts[host].has_restored_etcd_served = server == Server::Etcd && is_restored;
            }
        }
    }

    fn others(&self, host: usize) -> Vec<Other> {
        let others = (0..self.size()).filter(|other| *other != host);
        others.map(|other| Other { name: name(other), seen: self.hosts[other].seen() }).collect()
    }

    /// The API servers of all hosts. A probe of a running one only finds that its port is open.
    fn api_servers(&self) -> Vec<Other> {
        if self.route != Route::Kubeadm {
            return Vec::new();
        }
        let api_server = |(number, host): (usize, &Host)| Other {
            name: name(number),
            seen: if host.runs_api_server { Seen::Open } else { Seen::Stopped },
        };
        self.hosts.iter().enumerate().map(api_server).collect()
    }

    /// Models a linearizable read, which makes the host's member catch up.
    fn read_linearizably(&mut self, host: usize, server: Server) -> Result<View, String> {
        if !self.serves(server) {
            return Err("no leader".to_owned());
        }
        self.hosts[host].store_mut(server).writes = self.newest(server);
        Ok(View { members: self.members(), not_voting: Vec::new() })
    }

    /// Gathers the facts for a step. Like the real program, it may also create or correct the
    /// host's record, and make a linearizable read.
    pub(super) fn facts(&mut self, host: usize, step: Step) -> Facts {
        // A host whose etcd was stopped before any step gets an idle record.
        if self.hosts[host].record.is_none() && !self.hosts[host].etcd.runs {
            self.hosts[host].record = Some(self.new_record(host, Direction::In, Stage::Idle));
        }
        let is_serving = self.hosts[host].metastore.runs;
        // If metastore runs again, an earlier `undo stop` no longer counts.
        if is_serving && let Some(record) = &mut self.hosts[host].record {
            record.is_halted = false;
        }
        let own = &self.hosts[host];
        let local = |Store { runs, is_enabled, may_start, writes }| Local {
            runs,
            may_start: if self.only_disables { is_enabled } else { may_start },
            has_data: writes.is_some(),
        };
        let mut facts = Facts {
            route: self.route,
            record: own.record.clone(),
            etcd: local(own.etcd),
            metastore: local(own.metastore),
            has_metastore_served: own.has_metastore_served,
            has_unfinished_join: false,
            has_etcd_served: own.has_restored_etcd_served,
            has_source_changed: own.stopped.is_some_and(|(_server, has_run)| has_run)
                && own.record.as_ref().is_some_and(Record::is_in_outage)
                && !self.only_disables,
            is_undone_elsewhere: Some(self.hosts.iter().any(Host::runs_old_etcd)),
            added: Vec::new(),
            has_export: own.export.is_some(),
            sources: self.others(host),
            targets: self.others(host),
            api_servers: self.api_servers(),
            view: None,
            discards_writes: false,
            assumed_stopped: self.assumed_stopped.clone(),
        };
        if let Step::Prepare(direction) | Step::Stop(direction) = step
            && reads_cluster(step, &facts)
        {
            facts.view = Some(self.read_linearizably(host, direction.source()));
        }
        facts
    }

    fn new_record(&self, host: usize, direction: Direction, stage: Stage) -> Record {
        Record {
            direction,
            route: self.route,
            stage,
            is_halted: false,
            name: name(host),
            sources: self.members(),
            target_name: name(host),
            targets: self.members(),
            details: Details::default(),
            evidence: Evidence::default(),
            is_adopted: false,
        }
    }

    /// Simulates the effect of one action on `host`.
    fn perform(&mut self, host: usize, action: Action) -> Result<(), Refusal> {
        let newest_etcd = self.newest(Server::Etcd);
        let own = &mut self.hosts[host];
        match action {
            Action::Record(stage) => own.record.as_mut().unwrap().set_stage(stage),
            Action::RecordHalt => {
                if let Some(record) = &mut own.record {
                    record.is_halted = true;
                }
            }
            Action::Rehearse(direction) => self.rehearse(host, direction)?,
            Action::Stop(server) => {
                let may_start = self.only_disables
                    && (self.route, server) == (Route::OwnUnits, Server::Metastore);
                *own.store_mut(server) =
                    Store { runs: false, is_enabled: false, may_start, ..own.store(server) };
            }
            Action::NoteStoppedData => {
                own.stopped = own.record.as_ref().map(|record| (record.direction.source(), false));
            }
            Action::Start(server) => {
                assert!([Seen::Stopped, Seen::Runs(server)].contains(&own.seen()), "both servers");
                *own.store_mut(server) =
                    Store { runs: true, is_enabled: true, may_start: true, ..own.store(server) };
            }
            Action::Convert(Direction::In) => {
                // If the step is repeated, the data that metastore already has is kept.
                own.metastore.writes = own.metastore.writes.or(own.etcd.writes);
                self.has_formed = false;
            }
            Action::Convert(Direction::Out) => own.export = own.metastore.writes,
            Action::RestoreExport => {
                let is_converter = host == self.converter();
                let export = self.hosts[host].export;
                // Other hosts restore a copy of the converter's export. The copy must not contain
                // more writes than the members of etcd that already run.
                assert!(is_converter || export <= newest_etcd, "the copy is not the export");
                self.hosts[host].restored = export;
            }
            Action::SetExportAside => own.export = None,
            Action::CheckDirectory(_)
            | Action::NoteContents
            | Action::NoteLocalContents
            | Action::CheckMovedData
            | Action::Verify
            | Action::Switch(Direction::In) => {}
            Action::Switch(Direction::Out) => {
                own.etcd.writes = own.restored.take();
                // If metastore's data was already set aside, it stays there.
                own.set_aside = own.metastore.writes.take().or(own.set_aside);
                own.has_metastore_served = false;
            }
            Action::RequireUnusedEtcd if own.has_restored_etcd_served => {
                let refusal = Refusal::new("etcd has had a quorum");
                return Err(refusal.then(Step::Start(Direction::Out), Hosts::This));
            }
            Action::RequireUnusedEtcd => {}
            Action::UndoSwitchOut => {
                // If nothing is set aside, metastore's data is already in place.
                own.metastore.writes = own.set_aside.take().or(own.metastore.writes);
                own.etcd.writes = None;
                own.has_metastore_served = true;
            }
            Action::UndoSwitchIn => {
                own.metastore.writes = None;
                own.has_metastore_served = false;
            }
            Action::StopApiServer => own.runs_api_server = false,
            Action::StartApiServer => own.runs_api_server = true,
        }
        Ok(())
    }

    /// Refuses the move if it has an obstacle. Otherwise begins it, with a new record and without
    /// the export of an earlier move.
    fn rehearse(&mut self, host: usize, direction: Direction) -> Result<(), Refusal> {
        let view = View { members: self.members(), not_voting: Vec::new() };
        if self.hosts[host].store(direction.source()).runs
            && let Some(obstacle) = obstacles(direction, &view, &self.others(host)).pop()
        {
            return Err(obstacle);
        }
        self.hosts[host].record = Some(self.new_record(host, direction, Stage::Prepared));
        self.hosts[host].export = None;
        self.hosts[host].stopped = None;
        Ok(())
    }

    /// Runs a step, and kills it after `actions_max` actions. Returns the number of actions of the
    /// complete step.
    pub(super) fn run(
        &mut self,
        host: usize,
        step: Step,
        actions_max: usize,
    ) -> Result<usize, Refusal> {
        let decision = decide(step, &self.facts(host, step));
        self.history.push(format!("{}: {step:?}, up to {actions_max}: {decision:?}", name(host)));
        let actions = decision?;
        for action in actions.iter().take(actions_max) {
            self.let_clients_write();
            self.perform(host, *action)?;
        }
        self.let_clients_write();
        Ok(actions.len())
    }

    pub(super) fn cancel_without_the_converter(&mut self, host: usize) -> Result<usize, Refusal> {
        self.assumed_stopped = vec![name(self.converter())];
        let outcome = self.run(host, Step::Cancel, usize::MAX);
        self.assumed_stopped.clear();
        outcome
    }

    /// Removes metastore's data from all hosts but the converter, as if they had been stopped while
    /// they were still copying it.
    pub(super) fn drop_copies(&mut self) {
        let converter = self.converter();
        for host in (0..self.size()).filter(|host| *host != converter) {
            self.hosts[host].metastore.writes = None;
            self.hosts[host].has_metastore_served = false;
        }
        self.has_formed = false;
    }

    /// The host's servers end, as in a crash or with `systemctl stop`.
    pub(super) fn stop_by_hand(&mut self, host: usize) {
        self.history.push(format!("{}: stopped by hand", name(host)));
        for server in SERVERS {
            self.hosts[host].store_mut(server).runs = false;
        }
        self.let_clients_write();
    }

    pub(super) fn reboot(&mut self, host: usize) {
        self.stop_by_hand(host);
        self.history.push(format!("{}: booted", name(host)));
        for server in SERVERS {
            if self.hosts[host].store(server).is_enabled {
                self.hosts[host].launch(server);
            }
        }
        self.let_clients_write();
    }

    /// A dependency or `systemctl start` starts each server that is not blocked. A metastore
    /// without data stays down, because its settings forbid a new cluster.
    pub(super) fn start_what_is_not_blocked(&mut self, host: usize) {
        self.history.push(format!("{}: started what is not blocked", name(host)));
        for server in SERVERS {
            let store = self.hosts[host].store(server);
            if store.may_start && (store.is_enabled || store.writes.is_some()) {
                self.hosts[host].launch(server);
            }
        }
        self.let_clients_write();
    }

    /// The operator removes what blocks `server`, and starts it.
    pub(super) fn force_start(&mut self, host: usize, server: Server) {
        self.history.push(format!("{}: {server} was forced to start", name(host)));
        self.hosts[host].store_mut(server).may_start = true;
        self.hosts[host].launch(server);
        self.let_clients_write();
    }

    pub(super) fn copy_export(&mut self, from: usize, to: usize) {
        self.hosts[to].export = self.hosts[from].export;
    }
}
