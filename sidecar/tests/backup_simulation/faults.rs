//! What happens to pods, volumes, clocks and the object store.

use rand::RngExt;

use crate::world::{Cluster, Pod, World};

/// A run has some of these.
pub(crate) const KINDS: [&str; 14] = [
    "pod crash",
    "sidecar crash",
    "partition",
    "lost volume",
    "short log",
    "wrong clock",
    "wrong clock of the store",
    "wrong shared clock",
    "outage",
    "forced recovery",
    "copied volume",
    "failing request",
    "slow request",
    "immutable bucket",
];
const MINUTE_MS: i64 = 60_000;
const SKEWS_MS: [i64; 4] = [10_000, MINUTE_MS, 5 * MINUTE_MS, 30 * 24 * 60 * MINUTE_MS];
const CLUSTERS_MAX: usize = 4;

impl World {
    pub(crate) fn fault(&mut self) {
        let Some(kind) = self.pick(&self.faults.clone()) else { return };
        let cluster = self.pick(&self.living()).unwrap();
        let pods = self.pods_of(cluster);
        let is_crowded = self.clusters.len() >= CLUSTERS_MAX;
        let pod = self.pick(&pods).unwrap();
        let skew_ms = self.pick(&SKEWS_MS).unwrap() * if self.one_in(2) { 1 } else { -1 };
        match kind {
            "pod crash" => self.crash(pod),
            "sidecar crash" => self.crash_sidecar(pod),
            "partition" if pods.len() > 1 => self.pods[pod].is_cut_off = true,
            // It returns with a snapshot, and a new id.
            "lost volume" if pods.len() > 1 && self.clusters[cluster].leader.is_some() => {
                self.crash(pod);
                let applied = self.clusters[cluster].log.len() as u64;
                let Pod { skew_ms, .. } = self.pods[pod];
                let id = self.rng.random();
                let first = applied + 1;
                self.pods[pod] = Pod { cluster, id, first, applied, skew_ms, ..Pod::default() };
            }
            "short log" => self.pods[pod].first = self.pods[pod].first.max(self.pods[pod].applied),
            "wrong clock" => self.pods[pod].skew_ms = skew_ms,
            "wrong shared clock" if self.shared_skew_ms == 0 => {
                self.shared_skew_ms = 120 * MINUTE_MS * skew_ms.signum();
            }
            "outage" => {
                self.bucket.down_until_ms = self.now_ms + self.rng.random_range(0..MINUTE_MS);
            }
            "forced recovery" if !is_crowded => {
                self.lose(cluster);
                // Often the member that has missed the most.
                let stalest = pods.iter().min_by_key(|it| self.pods[**it].applied).copied();
                let survivor = stalest.filter(|_| self.one_in(2)).unwrap_or(pod);
                self.copy(survivor);
            }
            "copied volume" if !is_crowded => self.copy(pod),
            _ => return,
        }
        self.count(kind, (cluster, pod, skew_ms));
    }

    /// Loses the cluster of a pod while its backup is ahead of the stored log.
    pub(crate) fn after_a_backup(&mut self, pod: usize) {
        let cluster = self.pods[pod].cluster;
        let stalest = self.pods_of(cluster).into_iter().min_by_key(|it| self.pods[*it].applied);
        let may =
            self.has("forced recovery") && !self.is_calm && self.clusters.len() < CLUSTERS_MAX;
        if may && !self.clusters[cluster].is_lost && self.one_in(4) {
            self.count("forced recovery", (cluster, stalest));
            self.lose(cluster);
            self.copy(stalest.unwrap());
        }
    }

    /// Undoes one fault at a time, or all.
    pub(crate) fn heal(&mut self) {
        for cluster in self.living() {
            for pod in self.pods_of(cluster) {
                if !self.pods[pod].is_up && (self.is_calm || self.one_in(12)) {
                    self.pods[pod].is_up = true;
                    self.pods[pod].boot_id = self.rng.random();
                }
                self.pods[pod].is_cut_off &= !(self.is_calm || self.one_in(30));
                if self.is_calm || self.one_in(60) {
                    self.pods[pod].skew_ms = 0;
                }
            }
        }
        if self.shared_skew_ms != 0 && (self.is_calm || self.one_in(40)) {
            self.trace(format_args!("the shared clock is corrected"));
            self.shared_skew_ms = 0;
        }
        // Of a cluster and its copies, any may stay.
        let living = self.living();
        if living.len() > 1 && (self.is_calm || self.one_in(40)) {
            let stopped =
                if self.one_in(4) { self.pick(&living).unwrap() } else { living[living.len() - 1] };
            self.trace(format_args!("cluster {stopped} is stopped"));
            self.lose(stopped);
        }
    }

    /// Starts a cluster with one member on a copy of the pod's volume.
    fn copy(&mut self, pod: usize) {
        let Pod { cluster, id, first, applied, .. } = self.pods[pod];
        let log = self.clusters[cluster].log[..applied as usize].to_vec();
        let term = log.last().unwrap().entry.term;
        self.clusters.push(Cluster { log, term, ..Cluster::default() });
        let cluster = self.clusters.len() - 1;
        let boot_id = self.rng.random();
        self.pods.push(Pod { cluster, id, boot_id, first, applied, is_up: true, ..Pod::default() });
    }

    fn lose(&mut self, cluster: usize) {
        self.pods_of(cluster).into_iter().for_each(|pod| self.crash(pod));
        self.clusters[cluster].is_lost = true;
        self.lost_ms = self.now_ms;
    }

    fn crash(&mut self, pod: usize) {
        self.crash_sidecar(pod);
        let Pod { cluster, .. } = self.pods[pod];
        self.pods[pod].is_up = false;
        self.pods[pod].store_skew_ms = None;
        self.clusters[cluster].leader.take_if(|leader| *leader == pod);
    }

    fn crash_sidecar(&mut self, pod: usize) {
        if let Some(sidecar) = self.pods[pod].sidecar.take() {
            self.processes[sidecar.process] = false;
        }
    }
}
