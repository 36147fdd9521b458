//! The real etcd, etcdctl, etcdutl and bbolt, as `tests/tools/build` makes them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::checkout;
use crate::client::Client;
use crate::client::http;
use crate::eventually::eventually;
use crate::member::{Process, START_LIMIT, free_port};
use crate::skip::skip;

/// The programs of one version of etcd.
#[derive(Debug)]
pub struct Programs {
    /// The directory with this version's etcd and etcdutl.
    version: PathBuf,
    etcdctl: PathBuf,
    bbolt: PathBuf,
}

/// The directory with the programs of a folder in `tests/tools`. Skips the test without Go, or
/// without conda for etcd 3.4.
pub fn build(tools: &str) -> Option<PathBuf> {
    const WITHOUT_TOOL: i32 = 3;
    let mut command = Command::new(checkout::path("tests/tools/build"));
    let built = command.arg(tools).stderr(Stdio::inherit()).output().unwrap();
    if built.status.code() == Some(WITHOUT_TOOL) {
        let tool = if tools == "etcd-3.4" { "micromamba or conda" } else { "Go" };
        skip(&format!("{tools} needs {tool}"));
        return None;
    }
    assert!(built.status.success(), "{tools} cannot be built");
    Some(String::from_utf8_lossy(&built.stdout).trim().into())
}

/// Runs a program to its end. Returns its standard output; panics unless it succeeds
/// within two minutes.
pub async fn run(program: &Path, arguments: &[&(dyn AsRef<OsStr> + Sync)]) -> String {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "120"]).arg(program).args(arguments).stdin(Stdio::null());
    let shown = format!("{command:?}");
    // The programs refuse the variables of the tests, and would obey those of the developer.
    command.env_clear();
    let ended = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let [out, errors] = [ended.stdout, ended.stderr].map(|it| String::from_utf8(it).unwrap());
    assert!(ended.status.success(), "{shown}: {}\n{out}\n{errors}", ended.status);
    out
}

impl Programs {
    /// etcd 3.7.
    pub fn newest() -> Option<Self> {
        Self::of("etcd")
    }

    /// `tools` is a folder in `tests/tools`.
    pub fn of(tools: &str) -> Option<Self> {
        let etcdctl = build("etcd")?.join("etcdctl");
        let bbolt = build("bbolt")?.join("bbolt");
        Some(Self { version: build(tools)?, etcdctl, bbolt })
    }

    /// `etcdctl snapshot save`. `user` is `name:password`, or empty.
    pub async fn save(&self, url: &str, user: &str, file: &Path) {
        let endpoints = format!("--endpoints={url}");
        let user = format!("--user={user}");
        let patient = "--dial-timeout=30s";
        run(&self.etcdctl, &[&endpoints, &user, &patient, &"snapshot", &"save", &file]).await;
    }

    /// Panics unless bbolt finds every page in its place.
    pub async fn check(&self, file: &Path) {
        assert_eq!(run(&self.bbolt, &[&"check", &file]).await.trim(), "OK");
    }

    /// `etcdutl snapshot status`.
    pub async fn status(&self, file: &Path) -> serde_json::Value {
        let etcdutl = self.version.join("etcdutl");
        serde_json::from_str(&run(&etcdutl, &[&"snapshot", &"status", &file, &"-w=json"]).await)
            .unwrap()
    }

    /// `etcdutl snapshot restore`, which also checks the hash.
    pub async fn restore(&self, file: &Path, data: &Path) {
        let etcdutl = self.version.join("etcdutl");
        run(&etcdutl, &[&"snapshot", &"restore", &file, &"--data-dir", &data]).await;
    }

    /// The same, as etcd recommends it for Kubernetes.
    pub async fn restore_with_bump(&self, file: &Path, data: &Path) {
        let etcdutl = self.version.join("etcdutl");
        let bump = "--bump-revision=1000";
        let mark = "--mark-compacted";
        run(&etcdutl, &[&"snapshot", &"restore", &file, &"--data-dir", &data, &bump, &mark]).await;
    }

    /// Starts etcd, and does not wait until it serves at `address`.
    pub fn launch(&self, data: &Path, address: &str) -> Process {
        let flags = [
            format!("--listen-client-urls=http://{address}"),
            format!("--advertise-client-urls=http://{address}"),
            format!("--listen-peer-urls=http://127.0.0.1:{}", free_port()),
        ];
        self.launch_with(data, flags)
    }

    pub fn launch_with(&self, data: &Path, flags: impl IntoIterator<Item = String>) -> Process {
        let own = [format!("--data-dir={}", data.display()), "--bcrypt-cost=4".to_owned()];
        let arguments: Vec<_> = own.into_iter().chain(flags).collect();
        let etcd = self.version.join("etcd");
        let output = data.with_extension("output");
        let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
        Process::start_with(&etcd, &arguments, &output, &[])
    }

    /// Starts etcd on a new or a restored directory, and waits until it serves.
    pub async fn start(&self, data: &Path) -> Etcd {
        let address = format!("127.0.0.1:{}", free_port());
        let mut process = self.launch(data, &address);
        eventually("etcd serves", START_LIMIT, async || {
            assert_eq!(process.has_ended(), None, "etcd has ended");
            http::get(&address, "/health").await.ok().filter(|it| it.status == 200)
        })
        .await;
        Etcd { process, url: format!("http://{address}") }
    }

    /// Checks and restores a snapshot file, and starts etcd on it, in a directory beside the file.
    pub async fn serve(&self, file: &Path) -> Etcd {
        let data = file.with_extension("etcd");
        self.check(file).await;
        self.restore(file, &data).await;
        self.start(&data).await
    }
}

/// A running etcd with one member.
#[derive(Debug)]
pub struct Etcd {
    pub process: Process,
    pub url: String,
}

impl Etcd {
    pub fn client(&self) -> Client {
        Client::new(&self.url)
    }
}
