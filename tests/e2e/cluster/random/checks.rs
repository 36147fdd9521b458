//! What the members must do while faults last, and after them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use metastore_backups::Span;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::bucket::{self, Bucket};
use metastore_tests::client::Access;
use metastore_tests::client::requests::everything;
use metastore_tests::cluster::{LIMIT, compare_hashes, voters};
use metastore_tests::etcd::site::{Ended, text};
use metastore_tests::eventually::{eventually, pause};
use metastore_tests::member::{Core, Process, core_binary};
use metastore_tests::operator::ROOT;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, timeout};

use super::faults::{Fault, Part};
use super::pod::Pod;
use super::setup::Users;
use super::sites::Sites;

/// In revisions. The history must not forget a revision while it is restored.
const RESTORED_AGE_MAX: i64 = 5000;
/// Retention takes much less time in these tests.
const RETENTION_MAX: Duration = Duration::from_secs(15);

impl Sites<'_> {
    /// While the faults stay, a connected majority of the primary with working disks must serve new
    /// clients, and the probes must say so.
    pub(super) async fn check_progress(&mut self) {
        let began = Instant::now();
        loop {
            self.supervise().await;
            // Between the steps of a take-over, both sites may refuse writes. Under overload, no
            // deadline holds.
            if self.take_over.is_some() || self.is_active(Fault::Overload) {
                return;
            }
            let wrong = self.wrong_probes().await;
            self.notice_joins().await;
            let healthy = self.healthy_majority(self.primary);
            let late = self.without_progress(&healthy).await;
            self.supervise().await;
            if wrong.is_empty() && late.is_empty() {
                self.report.progress_checks += usize::from(!healthy.is_empty());
                return self.note(format!(
                    "{} members serve after {:.1?}",
                    healthy.len(),
                    began.elapsed()
                ));
            }
            // A crash at a failpoint is another fault.
            let waited = began.max(self.disturbed).elapsed();
            assert!(wrong.is_empty() || waited < self.limit, "after {waited:.1?}: {wrong:?}");
            let limit = self.limit_for(&healthy, &late);
            assert!(waited < limit, "after {waited:.1?}: {:?}", late.values());
            self.wait(self.limit / 100).await;
        }
    }

    /// The time within which the `late` ones of the `healthy` members must serve.
    fn limit_for(&self, healthy: &[usize], late: &BTreeMap<usize, String>) -> Duration {
        let majority_serves = 2 * (healthy.len() - late.len()) > self.pods_of(self.primary).len();
        // A member installs a snapshot by restarting, so it may have to start twice.
        if majority_serves && late.keys().all(|index| self.pods[*index].has_needed_snapshot()) {
            return 2 * self.limit;
        }
        self.limit
    }

    async fn notice_joins(&mut self) {
        for pod in self.pods.iter_mut().filter(|pod| pod.is_joining) {
            pod.is_joining = pod.probe("/readiness").await != Some(200);
        }
    }

    /// The members that do not serve or are not ready, each with a description.
    async fn without_progress(&self, healthy: &[usize]) -> BTreeMap<usize, String> {
        let is_full = self.is_active(Fault::FillDisk);
        let check = async |index: &usize| {
            let pod = &self.pods[*index];
            if !self.load().serves(*index, self.limit * 3 / 10, is_full).await {
                return Some((*index, format!("{} serves no new client", pod.name)));
            }
            (pod.probe("/readiness").await != Some(200))
                .then(|| (*index, format!("{} is not ready", pod.name)))
        };
        join_all(healthy.iter().map(check)).await.into_iter().flatten().collect()
    }

    /// No fault of the network or the disk fails liveness. A dead or isolated member is not ready.
    async fn wrong_probes(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for (index, pod) in self.pods.iter().enumerate() {
            let process = self.fault_of(index, Part::Process).map(|active| active.fault);
            if process.is_none() && pod.probe("/liveness").await != Some(200) {
                wrong.push(format!("{} fails liveness", pod.name));
            }
            let has_peers = self.pods_of(self.site_of(index)).len() > 1;
            let network = self.fault_of(index, Part::Network).filter(|_| has_peers);
            let is_isolated =
                network.is_some_and(|it| it.fault.isolates() && it.since.elapsed() > self.limit);
            let is_dead = matches!(process, Some(Fault::Kill | Fault::KillAll));
            if (is_dead || is_isolated) && pod.probe("/readiness").await == Some(200) {
                wrong.push(format!("{} is ready", pod.name));
            }
        }
        wrong
    }

    /// The faults have ended. Waits until every member votes and serves, and all have the same
    /// history.
    pub(super) async fn recover(&mut self) {
        let revision = *self.load().known_revisions().end();
        self.check_progress().await;
        self.until_whole().await;
        // Until now, the recovery could reach them.
        self.pods.iter().for_each(|pod| pod.disarm());
        pause().await;
        self.until_whole().await;
        self.pods.iter_mut().for_each(Pod::end_episode);
        self.has_lost_disk = [false; 2];
        self.load_mut().settle().await;
        self.load_mut().check().await;
        self.check_restore(revision).await;
        self.note(format!("recovered, at revision {}", self.load().known_revisions().end()));
    }

    async fn until_whole(&mut self) {
        let began = Instant::now();
        loop {
            self.supervise().await;
            let checked = Instant::now();
            let lacking = timeout(LIMIT, self.lacking()).await;
            let lacking = lacking.unwrap_or_else(|_late| Some("a member does not respond".into()));
            self.supervise().await;
            match lacking {
                None if self.disturbed < checked => return,
                None => {}
                Some(what) => assert!(began.elapsed() < 3 * LIMIT, "no recovery: {what}"),
            }
            self.wait(self.limit / 50).await;
        }
    }

    /// The first thing that keeps the sites from being whole.
    async fn lacking(&self) -> Option<String> {
        if !self.active.is_empty() || !self.calls.is_empty() || self.take_over.is_some() {
            return Some("the operator's calls do not succeed".into());
        }
        for pod in &self.pods {
            for path in ["/readiness", "/health"] {
                if pod.probe(path).await != Some(200) {
                    return Some(format!("{} fails {path}", pod.name));
                }
            }
        }
        let all: Vec<_> = (0..self.pods.len()).collect();
        if let Some((_, lacking)) = self.without_progress(&all).await.pop_first() {
            return Some(lacking);
        }
        let urls: Vec<_> = self.pods.iter().map(|pod| pod.url()).collect();
        let Ok(clients) = try_join_all(urls.iter().map(|url| self.root.connect(url))).await else {
            return Some("root cannot log in".into());
        };
        for pods in self.sites().map(|site| self.pods_of(site)) {
            if voters(&clients[pods.start]).await.ok() != Some(pods.len()) {
                return Some("not every member votes".into());
            }
        }
        compare_hashes(&clients).await.is_none().then(|| "the hashes cannot be compared".into())
    }

    /// The backups of a site reach `last`, and a random moment of them equals the history.
    async fn check_restore(&mut self, last: i64) {
        if self.buckets.is_empty() {
            return;
        }
        let bucket = &self.buckets[self.rng.random_range(0..self.buckets.len())];
        // The users are added at revision 1, so a backup of that revision may have no root.
        let earliest = if self.setup.users == Users::None { 1 } else { 2 };
        let moments =
            eventually(&format!("revision {last} is stored"), bucket::LIMIT, async || {
                expire_retention_locks(bucket);
                let spans = bucket.spans().await;
                spans.iter().find(|span| span.last_revision >= last)?;
                let known = self.load().known_revisions();
                let oldest = (*known.start()).max(known.end() - RESTORED_AGE_MAX).max(earliest);
                let known_part =
                    |it: &Span| it.first_revision.max(oldest)..=it.last_revision.min(*known.end());
                let moments: Vec<_> =
                    spans.iter().map(known_part).filter(|it| !it.is_empty()).collect();
                (!moments.is_empty()).then_some(moments)
            })
            .await;
        let moments = moments.choose(&mut self.rng).unwrap().clone();
        let revision = self.rng.random_range(moments);
        let url = bucket.url.clone();
        self.note(format!("restore revision {revision} from {url}"));
        let response = self.restore(&url, revision).await;
        self.load().assert_restored(revision, response);
        self.report.restores += 1;
    }

    /// All keys of a backup at `revision`.
    async fn restore(&self, url: &str, revision: i64) -> pb::RangeResponse {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let to = revision.to_string();
        let arguments = [
            "restore",
            url,
            "--data-dir",
            text(&data),
            "--to-revision",
            &to,
            "--bump-revision",
            "0",
        ];
        let output = directory.path().join("output");
        Ended::of(Process::start_with(&core_binary(), &arguments, &output, &[]))
            .await
            .assert(0, "");
        let mut core = Core::launch_on(&data, &[]);
        core.ready().await;
        let root = Access { tls: None, login: (self.setup.users != Users::None).then_some(ROOT) };
        let client =
            eventually("root logs in", LIMIT, async || root.connect(&core.url()).await.ok()).await;
        // Leases may have expired since, which only deletes keys.
        let newest = client.range(everything()).await.unwrap().kvs;
        assert!(newest.iter().all(|kv| kv.mod_revision <= revision), "the restore went too far");
        client.range(pb::RangeRequest { revision, ..everything() }).await.unwrap()
    }
}

/// A sidecar that dies during retention leaves a lock, which blocks backups until it expires after
/// five minutes. The test does not wait that long.
fn expire_retention_locks(bucket: &Bucket) {
    for lock in bucket.files_in("locks").iter().filter(|it| text(it).ends_with(".prune")) {
        let age = lock.metadata().ok().and_then(|it| it.modified().ok()?.elapsed().ok());
        if age.is_some_and(|age| age > RETENTION_MAX) {
            std::fs::remove_file(lock).ok();
        }
    }
}
