//! Runs the commands, and computes what they must report from etcd's API alone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use metastore_messages::admin::{KeyGroup, UsageReport};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::KeyValue;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{
    Operation, delete, delete_span, everything, prefix_end, put, txn, watch_everything,
};
use metastore_tests::client::watching::Watching;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, core_binary, sidecar_binary};
use prost::Message;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);
pub(crate) const OFTEN: (&str, &str) = ("METASTORE_USAGE_INTERVAL", "1s");
pub(crate) const DEPTH: &str = "METASTORE_USAGE_PUBLIC_DEPTH";
/// Makes the metrics and the page name prefixes.
pub(crate) const NAMED: (&str, &str) = (DEPTH, "2");

#[derive(Debug)]
pub(crate) struct Ran {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ran {
    #[track_caller]
    pub(crate) fn text(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.stdout
    }

    #[track_caller]
    pub(crate) fn json(self) -> Value {
        serde_json::from_str(&self.text()).unwrap()
    }

    #[track_caller]
    pub(crate) fn report(self) -> UsageReport {
        serde_json::from_value(self.json()).unwrap()
    }

    /// The last line is the error, after any lines of progress.
    #[track_caller]
    pub(crate) fn assert_refused(&self, code: i32, text: &str) {
        let has_text = self.stderr.lines().last().is_some_and(|it| it.contains(text));
        assert!(self.code == Some(code) && has_text && self.stdout.is_empty(), "{self:?}");
    }
}

pub(crate) async fn run(mut command: Command) -> Ran {
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    Ran { code: output.status.code(), stdout, stderr }
}

pub(crate) async fn usage(data: &Path, arguments: &[&str]) -> Ran {
    let mut command = Command::new(sidecar_binary());
    command.env_clear().arg("usage").arg("--data-dir").arg(data).args(arguments);
    run(command).await
}

/// The report of a new scan, with all levels.
pub(crate) async fn measured(core: &Core) -> UsageReport {
    usage(core.data(), &["--json", "--depth=6", "--wait=60"]).await.report()
}

/// Panics if the command leaves anything in its temporary directory.
pub(crate) async fn inspect(source: &Path, arguments: &[&str]) -> Ran {
    let mut command = Command::new(core_binary());
    let scratch = tempfile::tempdir().unwrap();
    command.env_clear().env("TMPDIR", scratch.path()).arg("inspect").arg(source).args(arguments);
    let ran = run(command).await;
    assert_eq!(scratch.path().read_dir().unwrap().count(), 0, "{ran:?}");
    ran
}

/// A sidecar that stores a core's backups and log in a directory.
pub(crate) struct Backups {
    pub url: String,
    pub sidecar: Sidecar,
    pub bucket: tempfile::TempDir,
}

impl Backups {
    /// Returns after the first backup.
    pub(crate) async fn start(core: &Core) -> Self {
        let bucket = tempfile::tempdir().unwrap();
        let url = format!("file://{}", bucket.path().display());
        let sidecar = Sidecar::start(core, &backup_settings(&url)).await;
        let backups = Self { url, sidecar, bucket };
        backups.wait_for(core.client().revision().await).await;
        backups
    }

    pub(crate) fn settings(&self) -> [(&str, &str); 2] {
        backup_settings(&self.url)
    }

    /// Makes another backup now.
    pub(crate) async fn make(&self, core: &Core) {
        let mut command = Command::new(sidecar_binary());
        command.env_clear().envs(self.settings()).arg("backup").arg("--data-dir").arg(core.data());
        run(command).await.text();
    }

    /// The files of the stored log.
    pub(crate) fn segments(&self) -> BTreeSet<PathBuf> {
        let entries =
            |directory: PathBuf| directory.read_dir().unwrap().map(|it| it.unwrap().path());
        entries(self.bucket.path().to_owned())
            .flat_map(|cluster| entries(cluster.join("log")))
            .flat_map(entries)
            .flat_map(entries)
            .collect()
    }

    pub(crate) async fn wait_for(&self, revision: i64) {
        let is_stored = async || {
            let ran = inspect(self.bucket.path(), &["--json"]).await;
            (ran.code == Some(0) && ran.json()["revision"] == revision).then_some(())
        };
        eventually("the revision is in the backups", LIMIT, is_stored).await;
    }
}

fn backup_settings(url: &str) -> [(&str, &str); 2] {
    [("METASTORE_BACKUP_URL", url), ("METASTORE_BACKUP_LOG_INTERVAL", "1s")]
}

#[track_caller]
pub(crate) fn group<'r>(report: &'r UsageReport, name: &str) -> &'r KeyGroup {
    let found = report.total.iter().chain(&report.prefixes).find(|it| it.name == name);
    found.unwrap_or_else(|| panic!("{name} is missing: {report:?}"))
}

/// Puts and deletes below a few heavy prefixes and very many light ones, with some large values.
pub(crate) async fn write_randomly(client: &Client, random: &mut StdRng, transactions: usize) {
    for _ in 0..transactions {
        let kind = ["pods", "pods", "events", "leases"][random.random_range(0..4)];
        let space =
            if random.random() { random.random_range(0..3) } else { random.random_range(0..5000) };
        let prefix = format!("/registry/{kind}/{space}/");
        if random.random_ratio(1, 50) {
            client.delete(delete_span(&prefix, prefix_end(prefix.as_bytes()))).await.unwrap();
            continue;
        }
        let changes = (0..40).map(|number| {
            let key = match number % 4 {
                0 => format!("{prefix}{number}-{}", random.random_range(0..20)),
                1 => format!("session:{number}-{}:user", random.random_range(0..200)),
                2 => format!("/hosts/{number}-{}/state", random.random_range(0..200)),
                _ => format!("plain{number}"),
            };
            let bytes = if random.random_ratio(1, 40) { 5000 } else { random.random_range(0..200) };
            if random.random_ratio(1, 8) {
                delete(key).op()
            } else {
                put(key, vec![b'v'; bytes]).op()
            }
        });
        client.txn(txn(changes.collect::<Vec<_>>())).await.unwrap();
    }
}

/// The bytes of each live version and of each version in the history.
pub(crate) struct Listed {
    live: BTreeMap<Bytes, u64>,
    history: Vec<(Bytes, u64)>,
}

/// The fields of a version, its key, and 48 bytes.
pub(crate) fn sized(kv: KeyValue) -> (Bytes, u64) {
    let key = kv.key.clone();
    let bytes = KeyValue { key: Bytes::new(), ..kv }.encoded_len() + key.len() + 48;
    (key, bytes as u64)
}

impl Listed {
    /// Lists all keys at `revision`, and watches all changes from `compacted` up to it.
    pub(crate) async fn at(client: &Client, compacted: i64, revision: i64) -> Self {
        let kvs = client.range(pb::RangeRequest { revision, ..everything() }).await.unwrap().kvs;
        let start_revision = compacted + 1;
        let create = pb::WatchCreateRequest { start_revision, prev_kv: true, ..watch_everything() };
        let mut watch = Watching::one(client, create).await;
        let mut history = Vec::new();
        let mut seen = compacted.max(1);
        while seen < revision {
            for event in watch.next().await.events {
                seen = event.kv.unwrap().mod_revision;
                history.extend(event.prev_kv.filter(|_| seen <= revision).map(sized));
            }
        }
        Self { live: kvs.into_iter().map(sized).collect(), history }
    }

    /// Keys, live bytes and bytes of history.
    fn sums(&self, matches: impl Fn(&[u8]) -> bool) -> [u64; 3] {
        let live = || self.live.iter().filter(|(key, _)| matches(key)).map(|(_, bytes)| *bytes);
        let history = self.history.iter().filter(|(key, _)| matches(key)).map(|(_, bytes)| bytes);
        [live().count() as u64, live().sum(), history.sum()]
    }

    #[track_caller]
    pub(crate) fn assert_within_error(&self, report: &UsageReport) {
        let prefixes = report.total.iter().chain(&report.prefixes);
        let prefixes =
            prefixes.map(|it| (it, self.sums(|key| key.starts_with(it.name.as_bytes()))));
        let keys =
            report.largest_keys.iter().map(|it| (it, self.sums(|key| key == it.name.as_bytes())));
        for (it, [keys, live, history]) in prefixes.chain(keys) {
            assert!(
                it.keys.abs_diff(keys) <= it.keys_error
                    && it.live_bytes.abs_diff(live) <= it.bytes_error
                    && it.history_bytes.abs_diff(history) <= it.bytes_error,
                "{it:?} has {keys} keys, {live} live bytes and {history} bytes of history"
            );
        }
    }
}
