//! The pods of one StatefulSet as processes. Each has a loopback address, and a name while it
//! exists.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::backups::commands::{Ran, run};
use metastore_tests::client::Client;
use metastore_tests::client::requests::{key, put};
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, Sidecar, core_binary, free_port};
use rustix::process::Signal;

use super::fake_api::{FakeApi, TOKEN};
use crate::harness::preload::Preload;

pub(super) struct Pod {
    pub core: Core,
    pub sidecar: Sidecar,
    /// Those of core's container.
    variables: Vec<(String, String)>,
}

pub(super) struct StatefulSet {
    pub api: FakeApi,
    pub pods: BTreeMap<u32, Pod>,
    /// Variables of pods that start from now on. They replace the usual ones.
    pub variables: Vec<(&'static str, &'static str)>,
    /// Its directory also has the volumes, the service account and the settings file.
    names: Preload,
    pub port: u16,
    /// The namespace in the names of pods that start from now on.
    pub namespace: &'static str,
    written: usize,
}

impl StatefulSet {
    /// No pod runs yet.
    pub(super) async fn new() -> Self {
        let api = FakeApi::start().await;
        let names = Preload::new();
        for (name, text) in [("token", TOKEN), ("namespace", "ns"), ("run.env", "")] {
            fs::write(names.file(name), text).unwrap();
        }
        let (pods, variables) = Default::default();
        Self { api, pods, variables, names, port: free_port(), namespace: "ns", written: 0 }
    }

    /// A cluster of `replicas` pods that has a write.
    pub(super) async fn install(replicas: u32) -> Self {
        let mut set = Self::new().await;
        set.scale(replicas).await;
        set.settled(replicas).await;
        set
    }

    pub(super) fn volume(&self, ordinal: u32) -> PathBuf {
        self.names.file(&format!("data-{ordinal}"))
    }

    fn host(&self, ordinal: u32) -> String {
        format!("store-{ordinal}.store.{}.svc.pods.test", self.namespace)
    }

    pub(super) fn url(&self, ordinal: u32) -> String {
        format!("http://{}:{}", self.host(ordinal), self.port)
    }

    /// The file with the address that DNS has for a pod.
    pub(super) fn record(&self, ordinal: u32) -> PathBuf {
        self.names.file(&self.host(ordinal))
    }

    /// The settings file, which the sidecars reload.
    pub(super) fn configure(&self, text: &str) {
        fs::write(self.names.file("run.new"), text).unwrap();
        fs::rename(self.names.file("run.new"), self.names.file("run.env")).unwrap();
    }

    /// Sets the number of replicas, and does what the controller and kubelet would do.
    pub(super) async fn scale(&mut self, replicas: u32) {
        self.api.replicas.send_replace(Some(replicas));
        let unwanted: Vec<_> = self.pods.range(replicas..).map(|(at, _)| *at).collect();
        self.stop(&unwanted).await;
        for ordinal in 0..replicas {
            if !self.pods.contains_key(&ordinal) {
                self.start(ordinal);
            }
        }
    }

    pub(super) fn start(&mut self, ordinal: u32) {
        let address = format!("127.0.30.{}", ordinal + 1);
        fs::write(self.record(ordinal), &address).unwrap();
        self.start_at(ordinal, &address);
    }

    /// Starts a pod at an address of which DNS does not learn.
    pub(super) fn start_at(&mut self, ordinal: u32, address: &str) {
        let name = format!("store-{ordinal}");
        let listen = format!("http://{address}:{}", self.port);
        let [account, file] = ["", "run.env"].map(|it| self.names.file(it).display().to_string());
        let url = self.url(ordinal);
        let volume = self.volume(ordinal);
        let mut variables = vec![
            ("METASTORE_NAME", &*name),
            ("METASTORE_STATEFUL_SET", "store"),
            ("METASTORE_MANAGE_MEMBERS", "true"),
            ("METASTORE_INITIAL_ADVERTISE_PEER_URLS", &url),
            ("METASTORE_LISTEN_PEER_URLS", &listen),
            ("METASTORE_KUBERNETES_URL", &self.api.url),
            ("METASTORE_SERVICE_ACCOUNT_DIR", &account),
            ("POD_REVISION", *self.api.revision.borrow()),
        ];
        variables.extend(&self.variables);
        fs::create_dir_all(&volume).unwrap();
        let core = Core::launch_on(&volume, &self.names.with(&variables));
        let client_url = core.url();
        variables.extend([
            ("METASTORE_ENV_FILE", &*file),
            ("METASTORE_LISTEN_CLIENT_URLS", &client_url),
        ]);
        let sidecar = Sidecar::launch(&volume, &variables);
        let data = volume.display().to_string();
        variables.push(("METASTORE_DATA_DIR", &data));
        let variables = variables.iter().map(|(name, it)| ((*name).into(), (*it).into())).collect();
        self.pods.insert(ordinal, Pod { core, sidecar, variables });
    }

    /// Restarts the core of a pod on a disk that the test can slow down.
    pub(super) async fn with_own_disk(&mut self, ordinal: u32) -> Preload {
        let disk = Preload::new();
        for other in self.pods.keys() {
            fs::copy(self.record(*other), disk.file(&self.host(*other))).unwrap();
        }
        let core = &mut self.pods.get_mut(&ordinal).unwrap().core;
        core.kill();
        disk.with(&[]).into_iter().for_each(|(name, value)| core.set(name, value));
        core.restart().await;
        disk
    }

    /// Starts the preStop hook of a pod whose sidecar listens.
    pub(super) fn prestop(&self, ordinal: u32, limit: &str) -> Process {
        let Pod { sidecar, variables, .. } = &self.pods[&ordinal];
        let mut variables = variables.clone();
        variables.push(("METASTORE_SIDECAR_LISTEN".into(), sidecar.address()));
        let output = self.names.file(&format!("prestop-{ordinal}"));
        fs::write(&output, "").unwrap();
        Process::start_with(&core_binary(), &["prestop", "0", limit], &output, &variables)
    }

    /// Runs a command of core in a pod, as `kubectl exec` does.
    pub(super) async fn exec(&self, ordinal: u32, arguments: &[&str]) -> Ran {
        let variables = self.pods[&ordinal].variables.iter();
        let variables: Vec<_> = variables.map(|(name, value)| (&**name, &**value)).collect();
        run(&core_binary(), arguments, &variables).await
    }

    /// Stops these pods at the same time, each core before its sidecar. Returns their logs.
    pub(super) async fn stop(&mut self, ordinals: &[u32]) -> Vec<String> {
        self.signal(ordinals, Signal::TERM);
        let mut logs = Vec::new();
        for ordinal in ordinals {
            logs.push(self.stopped(*ordinal).await);
        }
        logs
    }

    /// Sends a signal to the cores of these pods.
    pub(super) fn signal(&mut self, ordinals: &[u32], signal: Signal) {
        for ordinal in ordinals {
            self.core(*ordinal).process().signal(signal);
        }
    }

    /// Waits until the pod's core has exited with success, and deletes the pod. Returns its log.
    pub(super) async fn stopped(&mut self, ordinal: u32) -> String {
        assert!(self.core(ordinal).process().ended().await.success(), "pod {ordinal}");
        let log = self.core(ordinal).output();
        self.kill(ordinal);
        log
    }

    /// Deletes a pod by force.
    pub(super) fn kill(&mut self, ordinal: u32) {
        self.pods.remove(&ordinal);
        fs::remove_file(self.record(ordinal)).unwrap();
    }

    pub(super) fn lose_volume(&mut self, ordinal: u32) {
        self.kill(ordinal);
        fs::remove_dir_all(self.volume(ordinal)).unwrap();
    }

    pub(super) fn core(&mut self, ordinal: u32) -> &mut Core {
        &mut self.pods.get_mut(&ordinal).unwrap().core
    }

    pub(super) fn client(&self, ordinal: u32) -> Client {
        self.pods[&ordinal].core.client()
    }

    pub(super) async fn logs(&self, ordinal: u32, text: &str) {
        let has_text = async || self.pods[&ordinal].core.output().contains(text).then_some(());
        eventually(&format!("pod {ordinal} logs {text:?}"), LIMIT, has_text).await;
    }

    /// Waits until the first `replicas` pods, and no others, are voters, and each is ready. Each
    /// must have every earlier write; then one more is made. Returns their member ids.
    pub(super) async fn settled(&mut self, replicas: u32) -> Vec<u64> {
        for (ordinal, pod) in self.pods.range(..replicas) {
            let read = eventually("the pod is ready", LIMIT, async || {
                let address = pod.sidecar.address();
                let probe =
                    metastore_tests::client::http::get(&address, "/readiness").await.ok()?;
                pod.core.client().range(key("count")).await.ok().filter(|_| probe.status == 200)
            });
            let writes = read.await.kvs.first().map_or(0, |kv| kv.version);
            assert_eq!(writes, i64::try_from(self.written).unwrap(), "writes at pod {ordinal}");
        }
        // Only now: a member that is being replaced has the name of its successor.
        let wanted: Vec<_> = (0..replicas).map(|at| format!("store-{at}")).collect();
        let ids = eventually(&format!("the voters are {wanted:?}"), LIMIT, async || {
            let request = pb::MemberListRequest { linearizable: true };
            let mut members = self.client(0).member_list(request).await.ok()?.members;
            members.sort_by(|one, other| one.name.cmp(&other.name));
            let names = members.iter().map(|it| if it.is_learner { "a learner" } else { &it.name });
            names.eq(&wanted).then(|| members.iter().map(|it| it.id).collect())
        })
        .await;
        self.client(0).put(put("count", "")).await.unwrap();
        self.written += 1;
        ids
    }
}
