//! Three members under load change to TLS, renew their certificates, replace their CA and revoke
//! a client.

use std::sync::Arc;
use std::time::Duration;

use metastore_messages::authpb::permission::Type::Readwrite;
use metastore_tests::client::requests::watch;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::peers::is_met;
use crate::harness::caller::Caller;
use crate::harness::cluster::{Cluster, member};
use crate::harness::dial::{Dial, tls};
use crate::harness::server::{Settings, Site, setting, urls};
use crate::harness::users::on_prefix;
use metastore_tests::pki::{Authority, Leaf};

/// A client that writes and reads at each member in turn.
struct Load {
    state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    /// One for each member.
    callers: Vec<Caller>,
    /// A call that this member fails goes to the next one, as with etcd's clients.
    restarting: Option<usize>,
    served: usize,
    failures: Vec<String>,
}

impl Load {
    fn start(callers: Vec<Caller>) -> Self {
        let state = Arc::new(Mutex::new(State { callers, ..State::default() }));
        Self { task: tokio::spawn(Self::run(Arc::clone(&state))), state }
    }

    async fn run(state: Arc<Mutex<State>>) {
        for number in 0..=usize::MAX {
            let index = number % 3;
            let value = number.to_string();
            let (caller, restarting) = {
                let state = state.lock();
                (state.callers[index].clone(), state.restarting)
            };
            let outcome = async { caller.set(KEY, &value).await.and(caller.get(KEY).await) }.await;
            {
                let mut state = state.lock();
                match outcome {
                    Ok(read) if read == value => state.served += 1,
                    Err(_) if [restarting, state.restarting].contains(&Some(index)) => {}
                    other => state.failures.push(format!("m{index}, call {number}: {other:?}")),
                }
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits for 30 more calls. None has failed so far.
    async fn check(&self, step: &str) {
        let goal = self.state.lock().served + 30;
        eventually(step, LIMIT, async || {
            let state = self.state.lock();
            assert!(state.failures.is_empty(), "{step}: {:#?}", state.failures);
            (state.served >= goal).then_some(())
        })
        .await;
    }
}

const KEY: &str = "app/counter";

struct Rotation {
    site: Site,
    next_ca: Authority,
    cluster: Cluster,
    load: Load,
}

impl Rotation {
    /// Clients have TLS and users. The members speak plain text with each other.
    async fn start() -> Self {
        let site = Site::new();
        let next_ca = Authority::new("second CA");
        let both = site.ca.pem() + &next_ca.pem();
        let cluster = Cluster::launch("https", "http", &site.demanding());
        let cluster = cluster.ready_for(Some(tls(&both, Some(&site.ca.issue("good"))))).await;
        let root = cluster.servers[0].caller().enable_auth().await;
        for user in ["good", "doomed"] {
            root.add_certified(user, &[on_prefix(Readwrite, "app/")]).await;
        }
        let load = Load::start(cluster.servers.iter().map(|server| server.caller()).collect());
        Self { site, next_ca, cluster, load }
    }

    /// For each member, the way to its client port and to its peer port with this certificate.
    fn dials(&self, leaf: &Leaf) -> Vec<[Dial; 2]> {
        let client = tls(&(self.site.ca.pem() + &self.next_ca.pem()), Some(leaf));
        let members = self.cluster.servers.iter().zip(&self.cluster.peer_ports);
        let plain = members.map(|(server, port)| [server.plain(), Dial::plain(*port)]);
        plain.map(|dials| dials.map(|dial| dial.with_tls(client.clone()))).collect()
    }

    async fn restart_each(&mut self, step: &str, change: impl Fn(usize) -> Settings) {
        for (index, server) in self.cluster.servers.iter_mut().enumerate() {
            self.load.state.lock().restarting = Some(index);
            server.set(&change(index));
            server.restart().await;
            let caller = self.load.state.lock().callers[index].clone();
            eventually("the client is back", LIMIT, async || caller.get(KEY).await.ok()).await;
            self.load.state.lock().restarting = None;
            self.load.check(&format!("m{index} {step}")).await;
        }
    }

    async fn change_to_tls(&mut self) {
        let ports = self.cluster.peer_ports.clone();
        let files = self.site.for_peers();
        let both =
            |index: usize| setting("LISTEN_PEER_URLS", urls(&["http", "https"], ports[index]));
        let secure = |index| member(&ports, index, "https");
        self.restart_each("listens on both schemes", |index| both(index).and(&files)).await;
        self.restart_each("advertises https", |index| secure(index).and(&both(index))).await;
        eventually("every peer URL is https", LIMIT, async || {
            let members = self.cluster.servers[0].caller().members().await.ok()?;
            let mut urls = members.iter().flat_map(|member| &member.peer_ur_ls);
            urls.all(|url| url.starts_with("https://")).then_some(())
        })
        .await;
        self.restart_each("listens on https only", secure).await;
        for port in ports {
            assert!(!is_met(&Dial::plain(port)).await);
        }
    }

    /// Installs the members' certificate, and waits until every port shows it.
    async fn serve(&self, leaf: &Leaf, step: &str) {
        self.site.install(leaf);
        for dial in self.dials(leaf).concat() {
            eventually(step, LIMIT, async || dial.is_served(leaf).await.then_some(())).await;
        }
        self.load.check(step).await;
    }

    /// Waits until every port lets this certificate in, or none does.
    async fn until_trusted(&self, leaf: &Leaf, is_trusted: bool, step: &str) {
        for [client, peer] in self.dials(leaf) {
            let answers = async || [client.is_let_in().await, is_met(&peer).await];
            eventually(step, LIMIT, async || (answers().await == [is_trusted; 2]).then_some(()))
                .await;
        }
        self.load.check(step).await;
    }

    async fn replace_ca(&mut self) {
        let old = self.site.ca.issue("good");
        let good = self.next_ca.issue("good");
        self.site.files.write("ca.crt", self.site.ca.pem() + &self.next_ca.pem());
        self.until_trusted(&good, true, "both CAs are trusted").await;
        let dials: Vec<_> = self.dials(&good).into_iter().map(|[client, _]| client).collect();
        self.load.state.lock().callers = dials.iter().map(Dial::caller).collect();
        for (server, dial) in self.cluster.servers.iter_mut().zip(dials) {
            server.dial = dial;
        }
        self.serve(&self.next_ca.issue("server"), "the leaves are of the new CA").await;
        self.site.files.write("ca.crl", self.next_ca.revoke(&[]));
        self.site.files.write("ca.crt", self.next_ca.pem());
        self.until_trusted(&old, false, "the old CA is removed").await;
    }

    async fn revoke_a_client(&self) {
        let doomed = self.next_ca.issue("doomed");
        let mut open = Vec::new();
        for [dial, _] in self.dials(&doomed) {
            let caller = dial.caller();
            open.push((caller.watch(watch(KEY)).await.unwrap(), caller));
        }
        self.site.files.write("ca.crl", self.next_ca.revoke(&[&doomed]));
        let end = Instant::now() + Duration::from_secs(30);
        for (mut watches, caller) in open {
            while watches.next().await.is_ok() {
                assert!(Instant::now() < end, "the revoked client still gets events");
            }
            caller.get(KEY).await.expect_err("the revoked client connects again");
        }
        self.load.check("a client is revoked").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_sees_no_failed_call_while_every_certificate_changes() {
    let mut rotation = Rotation::start().await;
    rotation.change_to_tls().await;
    rotation.serve(&rotation.site.ca.issue("server"), "the leaves are renewed").await;
    rotation.replace_ca().await;
    rotation.revoke_a_client().await;
    rotation.load.task.abort();
}
