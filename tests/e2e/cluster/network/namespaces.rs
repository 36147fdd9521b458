//! First starts of members that have a network and a directory of their own, as on three machines.
//! Their environments differ only in the name.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::http;
use metastore_tests::eventually::pause;
use metastore_tests::member::{Process, core_binary};
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use metastore_tests::skip::skip;
use rand::RngExt;
use rand::rngs::StdRng;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Addresses for benchmarks (RFC 2544).
const NETWORK: &str = "198.18.79";
const BRIDGE: &str = "ms-first";
/// Bootstraps in CI; `METASTORE_TESTS_ROUNDS` is another number.
const TRIES: usize = 6;
/// All members serve after this time, or a person must act.
const TIMEOUT: Duration = Duration::from_secs(20);

fn ip(words: &str) -> Result<(), String> {
    let done = Command::new("ip").args(words.split(' ')).output().map_err(|it| it.to_string())?;
    if done.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&done.stderr).into()) }
}

/// A namespace for each member, and a bridge between them.
struct Networks;

impl Networks {
    fn new() -> Result<Self, String> {
        let networks = Self;
        networks.remove();
        ip(&format!("link add {BRIDGE} type bridge"))?;
        ip(&format!("address add {NETWORK}.1/24 dev {BRIDGE}"))?;
        ip(&format!("link set {BRIDGE} up"))?;
        for (index, name) in NAMES.iter().enumerate() {
            let space = format!("{BRIDGE}-{name}");
            ip(&format!("netns add {space}"))?;
            ip(&format!("link add {space} type veth peer name eth0 netns {space}"))?;
            ip(&format!("link set {space} master {BRIDGE} up"))?;
            ip(&format!("-n {space} address add {}/24 dev eth0", host(index)))?;
            ip(&format!("-n {space} link set lo up"))?;
            ip(&format!("-n {space} link set eth0 up"))?;
        }
        Ok(networks)
    }

    /// Also what an earlier run has left.
    fn remove(&self) {
        for name in NAMES {
            ip(&format!("netns delete {BRIDGE}-{name}")).ok();
        }
        ip(&format!("link delete {BRIDGE}")).ok();
    }
}

impl Drop for Networks {
    fn drop(&mut self) {
        self.remove();
    }
}

fn host(index: usize) -> String {
    format!("{NETWORK}.{}", index + 10)
}

fn start(directory: &Path, index: usize) -> Process {
    let name = NAMES[index];
    let own = directory.join(name);
    std::fs::create_dir_all(&own).unwrap();
    let listed = NAMES.iter().enumerate();
    let listed = listed.map(|(index, name)| format!("{name}=http://{}:2380", host(index)));
    let variables = [
        ("METASTORE_NAME", name.to_owned()),
        ("METASTORE_INITIAL_CLUSTER", listed.collect::<Vec<_>>().join(",")),
        ("METASTORE_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379".to_owned()),
        ("METASTORE_BALLAST_BYTES", "1MiB".to_owned()),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value));
    let own = own.display();
    let core = core_binary();
    let command = format!("cd {own} && exec ip netns exec {BRIDGE}-{name} {}", core.display());
    let output = directory.join(format!("{name}.log"));
    Process::start_with(Path::new("/bin/sh"), &["-c", &command], &output, &variables)
}

fn data(directory: &Path, index: usize) -> PathBuf {
    directory.join(NAMES[index]).join("data")
}

async fn are_ready() -> bool {
    for index in 0..NAMES.len() {
        let response = http::get(&format!("{}:2379", host(index)), "/readyz").await;
        if !response.is_ok_and(|response| response.status == 200) {
            return false;
        }
    }
    true
}

/// Starts the members in any order and at any delay. Now and then one loses its directory
/// meanwhile.
async fn first_start(rng: &mut StdRng) {
    let directory = TempDir::new().unwrap();
    let mut members: Vec<Option<Process>> = vec![None, None, None];
    let mut order = [0, 1, 2];
    rand::seq::SliceRandom::shuffle(&mut order[..], rng);
    // What the test is about: when the members start.
    for index in order {
        sleep(Duration::from_millis(rng.random_range(0..600))).await;
        members[index] = Some(start(directory.path(), index));
    }
    let is_wiped = rng.random_bool(0.5);
    if is_wiped {
        sleep(Duration::from_millis(rng.random_range(0..800))).await;
        members[0].as_mut().unwrap().kill();
        std::fs::remove_dir_all(data(directory.path(), 0)).ok();
        members[0] = Some(start(directory.path(), 0));
    }
    let until = Instant::now() + TIMEOUT;
    while !are_ready().await && Instant::now() < until {
        pause().await;
    }
    let identity = |index| std::fs::read(data(directory.path(), index).join("IDENTITY")).ok();
    let identities = (0..NAMES.len()).filter_map(identity);
    let clusters: BTreeSet<_> = identities
        .map(|text| serde_json::from_slice::<serde_json::Value>(&text).unwrap())
        .map(|identity| identity["identity"]["cluster_id"].as_u64())
        .collect();
    assert!(clusters.len() < 2, "two clusters: {clusters:x?}");
    if are_ready().await {
        let client = Client::new(&format!("http://{}:2379", host(0)));
        let request = pb::MemberListRequest { linearizable: true };
        assert!(client.member_list(request).await.unwrap().members.len() >= NAMES.len());
    } else {
        // The volume was lost after all had agreed to it, and before the cluster began.
        assert!(is_wiped && clusters.is_empty(), "no cluster, wiped: {is_wiped}, {clusters:x?}");
        eprintln!("a person must delete the directories");
    }
    members.iter_mut().flatten().for_each(Process::kill);
}

#[tokio::test]
async fn members_on_machines_of_their_own_are_one_cluster() {
    let _networks = match Networks::new() {
        Ok(networks) => networks,
        Err(why) => return skip(&format!("needs network namespaces (root): {why}")),
    };
    let mut rng = seeded();
    for number in 0..rounds(TRIES) {
        first_start(&mut rng).await;
        eprintln!("first start {number}: one cluster");
    }
}
