//! Limits client connections to the number for which there are memory and file descriptors.
//!
//! The member stays ready at that limit. Otherwise a flood of clients would take one pod after
//! another out of the Kubernetes Service. So that health checks still get an answer, a few
//! short-lived connections are accepted beyond the limit. They are called *probes*.
//!
//! Connections are *overcommitted* if they are admitted after connections have taken a quarter of
//! the memory budget. They are the ones that are closed if the process nears its memory limit.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::handshake::Stage;
use super::slots::ConnectionSlot;
use crate::api::Context;
use crate::api::facts::resident_bytes;
use crate::api::limits::{ConnectionMemory, MemoryKind, Overcommit, Share, connection_bytes};

/// The bounds of `probes_max`. Up to `probes_max` probes may wait for their request, and the same
/// number may be served. The client URLs and the metrics URLs are counted separately.
const PROBES_MIN: usize = 4;
const PROBES_MAX: usize = 32;
/// Probes need this many sets of file descriptors: the client URLs and the metrics URLs each have
/// probes that wait for a request, that are served, and that were evicted.
const PROBE_FILE_SETS: usize = 6;
/// A connection beyond the limit is closed unless it begins a request within this time.
const PROBE_BEGINS_WITHIN: Duration = Duration::from_secs(1);
/// How often a probe that waits for admission checks whether evicted connections have closed.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often the resident memory is checked while connections are overcommitted.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const NO_FILES: &str = "new connections are refused because of the limit of open files; raise \
    RLIMIT_NOFILE";
const NO_MEMORY: &str = "new connections are refused because there is no memory for more clients; \
    raise core's memory limit";
const CLOSED_FOR_MEMORY: &str = "its connection was closed because core is near its memory limit; \
    raise that limit";
const CLOSED_FOR_PROBE: &str =
    "its connection was beyond the limit, and was closed for a newer one";

/// Connections, the oldest first. Some may have ended. A connection is closed, or *evicted*,
/// through its [`ConnectionMemory`].
type Connections = Mutex<VecDeque<Weak<ConnectionMemory>>>;

pub(super) struct ConnectionLimit {
    pub context: Arc<Context>,
    pub connections_max: usize,
    files_max: usize,
    memory_limit: Option<u64>,
    overcommitted: Connections,
    /// Wakes [`Self::evict_near_memory_limit`] when a connection is added to `overcommitted`.
    overcommit_added: Notify,
    /// The connections beyond the limit that are not admitted as probes yet. If the set is full, a
    /// new connection displaces the oldest one.
    before_request: Stage,
    /// The admitted probes, including evicted ones that have not closed yet.
    probes: Connections,
    probes_max: usize,
}

impl ConnectionLimit {
    /// `files_max` is the number of connections that the limit of open files allows.
    pub(super) fn new(context: &Arc<Context>, files_max: usize, memory_limit: Option<u64>) -> Self {
        let connections_max = files_max.min(context.admission.memory.connections_max());
        let files_per_set = (files_max - connections_max) / PROBE_FILE_SETS;
        let probes_max = files_per_set.clamp(PROBES_MIN, PROBES_MAX);
        Self {
            context: Arc::clone(context),
            connections_max,
            files_max,
            memory_limit,
            overcommitted: Mutex::default(),
            overcommit_added: Notify::new(),
            before_request: Stage::new(probes_max),
            probes: Mutex::default(),
            probes_max,
        }
    }

    /// Counts a new connection, and charges its memory. If the connection is beyond the limit, the
    /// refusal is recorded and the result has no `memory`. The connection may then serve only as a
    /// probe.
    pub(super) fn admit(
        &self,
        client: SocketAddr,
        has_tls: bool,
        connection: &Arc<ConnectionMemory>,
    ) -> ConnectionSlot {
        let connections = &self.context.replica.status.connections;
        let already_open = connections.load(Ordering::Relaxed);
        let mut slot = ConnectionSlot::count(connections);
        if already_open < self.connections_max {
            slot.memory = self.charge(has_tls, connection);
        }
        if slot.memory.is_none() {
            let reason = if already_open >= self.files_max { NO_FILES } else { NO_MEMORY };
            self.note_refusal(reason);
            self.context.telemetry.abuse.log(client, reason);
        }
        slot
    }

    /// Runs `opening`, in which a connection beyond the limit waits for its first bytes and for its
    /// admission. Returns `None` after the timeout, or if newer connections displace this one.
    pub(super) async fn open_probe<T>(&self, opening: impl Future<Output = T>) -> Option<T> {
        timeout(PROBE_BEGINS_WITHIN, self.before_request.hold(opening)).await.ok()?
    }

    /// Admits a probe, and evicts the oldest ones if there are too many. A real health check is
    /// short, so the oldest connection is unlikely to be one. Waits while too many evicted
    /// connections still hold their file descriptors.
    pub(super) async fn admit_probe(&self, connection: &Arc<ConnectionMemory>) {
        while !self.try_admit_probe(connection) {
            sleep(PROBE_POLL_INTERVAL).await;
        }
    }

    fn try_admit_probe(&self, connection: &Arc<ConnectionMemory>) -> bool {
        let mut probes = self.probes.lock();
        probes.retain(|probe| probe.strong_count() > 0);
        // There is room for `probes_max` probes that are served, and for as many evicted ones.
        if probes.len() >= 2 * self.probes_max {
            return false;
        }
        probes.push_back(Arc::downgrade(connection));
        let excess_probes = probes.iter().rev().skip(self.probes_max);
        for probe in excess_probes.filter_map(Weak::upgrade) {
            probe.evict(CLOSED_FOR_PROBE);
        }
        true
    }

    /// Closes the newest overcommitted connections before the kernel would kill the process. Never
    /// returns.
    pub(super) async fn evict_near_memory_limit(self: Arc<Self>) {
        loop {
            match self.overcommit() {
                Overcommit::None => self.overcommit_added.notified().await,
                Overcommit::Fits | Overcommit::Full => {}
                Overcommit::Excess(count) => self.evict_newest_overcommitted(count),
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn evict_newest_overcommitted(&self, count: usize) {
        let mut overcommitted = self.overcommitted.lock();
        let mut evicted_count = 0;
        while evicted_count < count {
            let Some(newest) = overcommitted.pop_back() else { break };
            // A connection that has already ended does not count.
            let Some(connection) = newest.upgrade() else { continue };
            connection.evict(CLOSED_FOR_MEMORY);
            self.note_refusal(NO_MEMORY);
            evicted_count += 1;
        }
    }

    /// Charges a new connection to the memory budget. Returns `None` if there is no memory for it.
    fn charge(&self, has_tls: bool, connection: &Arc<ConnectionMemory>) -> Option<Share> {
        let share = self.context.admission.memory.common_share(MemoryKind::Connections);
        let share = share.try_with_bytes(connection_bytes(has_tls))?;
        match self.overcommit() {
            Overcommit::None => {}
            Overcommit::Fits => self.add_overcommitted(connection),
            Overcommit::Full | Overcommit::Excess(_) => return None,
        }
        Some(share)
    }

    fn add_overcommitted(&self, connection: &Arc<ConnectionMemory>) {
        let mut overcommitted = self.overcommitted.lock();
        // Remove the ended connections before the queue would have to grow.
        if overcommitted.len() == overcommitted.capacity() {
            overcommitted.retain(|weak| weak.strong_count() > 0);
        }
        overcommitted.push_back(Arc::downgrade(connection));
        self.overcommit_added.notify_one();
    }

    /// Whether connections are overcommitted, and if so, whether the free memory allows another one
    /// (`Fits`), allows no more (`Full`), or requires that some are closed (`Excess`).
    fn overcommit(&self) -> Overcommit {
        let Some(limit) = self.memory_limit else { return Overcommit::None };
        let free_bytes = || limit.saturating_sub(resident_bytes()) as usize;
        self.context.admission.memory.overcommit(free_bytes)
    }

    fn note_refusal(&self, reason: &'static str) {
        self.context.readiness.note_refusal(reason);
        self.context.telemetry.metrics.memory.refused_connections.inc();
    }
}
