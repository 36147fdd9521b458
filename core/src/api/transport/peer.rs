//! What this member knows about one other member (a *peer*).
//!
//! This member keeps one outgoing connection to each peer, called the *link* (`api/peer/link.rs`).
//! The link sends the packets in the peer's outbox, and pings the peer every 2 s with the `Meet`
//! RPC, whose response is an `Introduction`.
//!
//! A new link passes through three states:
//!
//! 1. The connection is open ([`Peer::is_linked`]).
//! 2. The peer has accepted the handshake ([`Peer::has_accepted`]).
//! 3. The link *works*: the peer has also answered a recent ping ([`Peer::link_status`]).

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use metastore_domain::cluster::disks::Report;
use metastore_domain::cluster::links::MemberList;
use metastore_domain::cluster::member::is_among;
use metastore_domain::cluster::stopping::Availability;
use metastore_messages::admin::Link;
use metastore_messages::peer::Introduction;
use metastore_messages::peer::peers_client::PeersClient;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tonic::transport::Channel;

use super::known;
use super::outbox::Outbox;
use super::peer_facts::{PeerFacts, shortened};
use crate::clock;
use crate::rpc::names;

/// An older report on a peer's disk is ignored. A link asks for a new report every 2 s.
const REPORT_AGE_MAX_MS: i64 = 3000;
/// A member counts as applying entries for this time after its applied index has changed.
const APPLIES_WITHIN_MS: i64 = 1500;
/// A link works if it has had a response within this time, which allows for one lost ping.
const WORKS_WITHIN_MS: i64 = 7000;
/// The most characters that are kept of a peer's version.
const VERSION_MAX: usize = 32;

/// A value that another member has reported, with a time on the monotonic clock.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Timed<T> {
    pub value: T,
    pub at_ms: i64,
}

/// Another member.
#[derive(Debug)]
pub struct Peer {
    pub id: u64,
    pub urls: Vec<String>,

    // The state of the link.
    pub(crate) outbox: Arc<Outbox>,
    /// The client of the newest connection, for unary calls.
    pub(crate) client: Mutex<Option<PeersClient<Channel>>>,
    /// The URL of the newest connection.
    pub(crate) url: Mutex<String>,
    /// The reason why the last connection ended or failed.
    pub(crate) last_failure: Mutex<String>,
    /// The peer has refused the last handshake. A refusal may come only after a wait, so the
    /// next connection does not count as working until it is accepted.
    pub(crate) has_refused_handshake: AtomicBool,
    /// Notified when the peer is probably reachable again, for example because it has connected to
    /// this member. This ends the link's backoff.
    pub(crate) arrived: Notify,
    /// The address at which any member last reached the peer, or from which the peer last called.
    /// `reach.rs` tries this address in addition to the peer's host name.
    pub(super) seen_at: watch::Sender<Option<IpAddr>>,
    /// The address at which this member last reached the peer. Set only if the URL has a host name.
    pub(super) reached_at: Mutex<Option<IpAddr>>,
    /// This member has refused a packet of the peer, so the peer's connection must end.
    pub(crate) has_invalid_packet: AtomicBool,
    /// When the peer's last packet arrived, on the monotonic clock, or 0 if none has.
    heard_at_ms: AtomicI64,
    /// When the peer last answered a ping. A peer may answer without taking part in consensus.
    responded_at_ms: AtomicI64,
    /// The shortest round trip of the newest connection. Longer round trips include queueing
    /// delays.
    shortest_round_trip: Mutex<Duration>,

    // What the peer has reported about itself. The fields without a comment are described at the
    // methods of the same names.
    /// The peer's member list. It is set once the peer has accepted the newest connection's
    /// handshake.
    pub(super) list: Mutex<Option<MemberList>>,
    /// The metastore version from the peer's handshake; empty: not known.
    version: ArcSwap<String>,
    availability: Mutex<Timed<Availability>>,
    level: AtomicU32,
    boot: AtomicU64,
    origin: AtomicU64,
    is_damaged: AtomicBool,
    expects_copy: AtomicBool,
    lacks_source_users: AtomicBool,
    /// The peer's last report on its disk.
    disk: Mutex<Timed<Report>>,
    /// The peer's applied index, and when that index last changed.
    applied: Mutex<Timed<u64>>,
    /// The duration of the newest sync of the peer's log.
    sync_us: AtomicU64,
    /// The peer's report on its health, and what this member has measured with its pings.
    pub(crate) facts: Mutex<PeerFacts>,
}

impl Peer {
    pub(super) fn new(id: u64, urls: Vec<String>, seen_at: Option<IpAddr>) -> Self {
        Self {
            id,
            urls,
            outbox: Arc::default(),
            client: Mutex::default(),
            heard_at_ms: AtomicI64::new(0),
            responded_at_ms: AtomicI64::new(0),
            shortest_round_trip: Mutex::default(),
            availability: Mutex::default(),
            level: AtomicU32::new(0),
            boot: AtomicU64::new(0),
            origin: AtomicU64::new(0),
            is_damaged: AtomicBool::new(false),
            expects_copy: AtomicBool::new(false),
            lacks_source_users: AtomicBool::new(false),
            disk: Mutex::default(),
            applied: Mutex::default(),
            sync_us: AtomicU64::new(0),
            facts: Mutex::default(),
            url: Mutex::default(),
            list: Mutex::default(),
            version: ArcSwap::default(),
            last_failure: Mutex::new("core is still connecting".to_owned()),
            has_refused_handshake: AtomicBool::new(false),
            arrived: Notify::new(),
            seen_at: watch::Sender::new(seen_at),
            reached_at: Mutex::default(),
            has_invalid_packet: AtomicBool::new(false),
        }
    }

    /// Whether a connection to the peer is open.
    pub fn is_linked(&self) -> bool {
        self.outbox.is_open()
    }

    /// Whether the peer has accepted the handshake of the newest connection. That becomes known at
    /// the first ping, 2 s after connecting.
    pub(crate) fn has_accepted(&self) -> bool {
        self.list.lock().is_some()
    }

    /// The URL at which the link last verified the peer, or all its URLs if there is none yet. The
    /// other URLs may lead to an old data directory from which the member has moved.
    pub fn checked_urls(&self) -> Vec<String> {
        let url = self.url.lock().clone();
        if url.is_empty() { self.urls.clone() } else { vec![url] }
    }

    /// When the peer's last packet arrived, on the monotonic clock, or 0 if none has.
    pub fn heard_at(&self) -> i64 {
        self.heard_at_ms.load(Ordering::Relaxed)
    }

    /// When the peer last sent a packet or answered a call, on the monotonic clock. 0: not yet.
    /// Followers send each other few packets, but measure a round trip every 2 s.
    pub fn contact_at(&self) -> i64 {
        self.heard_at().max(self.responded_at_ms.load(Ordering::Relaxed))
    }

    /// Whether the peer's vote can be counted on, according to its last response.
    pub(crate) fn availability(&self) -> Timed<Availability> {
        *self.availability.lock()
    }

    /// The shortest round trip of the newest connection, or zero if it has not been measured yet.
    pub fn shortest_round_trip(&self) -> Duration {
        *self.shortest_round_trip.lock()
    }

    /// Estimates the network distance to the peer, by which voters are ranked. That is usually the
    /// shortest round trip of the last few pings. Returns `None` if no ping has been answered.
    pub(crate) fn distance(&self) -> Option<Duration> {
        let shortest = self.shortest_round_trip();
        let measured = self.facts.lock();
        let recent = measured.recent_round_trip()?;
        // If the peer's CPU is throttled, most pings include a pause that makes the peer seem
        // distant, so the shortest round trip of the whole connection is used.
        let is_throttled =
            measured.reported.as_ref().is_some_and(|it| it.facts.throttled_permille > 0);
        Some(if is_throttled && !shortest.is_zero() { recent.min(shortest) } else { recent })
    }

    pub(crate) fn set_shortest_round_trip(&self, shortest: Duration) {
        *self.shortest_round_trip.lock() = shortest;
    }

    pub fn version(&self) -> String {
        self.version.load().as_str().to_owned()
    }

    /// Returns the reason if the connection is closed, or if the peer has refused the last
    /// handshake and has not accepted a new one. Otherwise returns `None`.
    pub fn link_failure(&self) -> Option<String> {
        let is_refused = self.has_refused_handshake.load(Ordering::Relaxed) && !self.has_accepted();
        (!self.is_linked() || is_refused).then(|| self.last_failure.lock().clone())
    }

    /// The state of the link, for this member's status report. The peer is reported as *sound* if
    /// the link works, and the peer is available, ready, not stalled, and able to reach this
    /// member.
    pub(crate) fn link_status(&self, own_id: u64, now_ms: i64) -> Link {
        let failure = self.link_failure();
        let response_age_ms = (now_ms - self.responded_at_ms.load(Ordering::Relaxed)).max(0);
        let works = failure.is_none() && self.has_accepted() && response_age_ms < WORKS_WITHIN_MS;
        let is_available = works && self.availability().value == Availability::Available;
        let facts = self.facts.lock();
        // The periodic sample is ignored if the connection has changed its state since then.
        let sampled = facts.connection.filter(|it| it.is_connected == failure.is_none());
        Link {
            to: self.id,
            failure: shortened(&failure.unwrap_or_default()),
            unchanged_ms: sampled.map_or(0, |it| now_ms.abs_diff(it.since_ms)),
            works,
            round_trip_us: facts.round_trip_us.level(now_ms),
            response_age_ms: response_age_ms.unsigned_abs(),
            is_sound: is_available && facts.is_sound(own_id, now_ms),
        }
    }

    /// Records that the peer has answered at this address.
    pub(super) fn record_reached(&self, address: IpAddr) {
        *self.reached_at.lock() = Some(address);
        self.record_seen(address);
    }

    /// Records that a process with the peer's id has connected from `address`, and claims to be at
    /// `urls`.
    ///
    /// The address is remembered for dialing only if the caller claims the peer's own Kubernetes
    /// name, because a pod's address changes at each restart. Outside Kubernetes, a caller at an
    /// unexpected address may be a cloned machine.
    pub(crate) fn called_from(&self, address: IpAddr, urls: &[String]) {
        if self.urls.iter().any(|url| names::contains_kubernetes_name(url) && is_among(url, urls)) {
            self.record_seen(address);
        }
    }

    pub(super) fn record_seen(&self, address: IpAddr) {
        self.seen_at.send_if_modified(|it| it.replace(address) != Some(address));
    }

    /// Records that a packet of the peer has arrived.
    pub(crate) fn record_packet(&self) {
        self.heard_at_ms.store(clock::monotonic_ms(), Ordering::Relaxed);
    }

    /// Records the metastore version from the peer's handshake.
    pub(crate) fn record_version(&self, version: &Arc<String>) {
        if !Arc::ptr_eq(&self.version.load(), version) {
            self.version.store(Arc::clone(version));
        }
    }

    /// Whether the peer has reported that its files are damaged.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// The id of the member whose snapshot the peer has installed. It is 0 if there is no such
    /// snapshot, or once a consistency check has confirmed the data.
    pub fn origin(&self) -> u64 {
        self.origin.load(Ordering::Relaxed)
    }

    /// The highest feature level (version of the apply rules) that the peer supports, or `None` if
    /// it has not answered yet.
    pub fn level(&self) -> Option<u32> {
        Some(self.level.load(Ordering::Relaxed)).filter(|level| *level > 0)
    }

    /// Whether the peer is configured as a standby, but refuses clients because the cluster is
    /// empty and copies nothing (`server/standby/unwritten.rs`).
    pub fn expects_copy(&self) -> bool {
        self.expects_copy.load(Ordering::Relaxed)
    }

    /// Whether the peer has just reported that it lacks the users of the standby's source
    /// (`server/standby/access.rs`).
    pub fn lacks_source_users(&self) -> bool {
        let age_ms = clock::monotonic_ms() - self.responded_at_ms.load(Ordering::Relaxed);
        self.lacks_source_users.load(Ordering::Relaxed) && age_ms < WORKS_WITHIN_MS
    }

    /// The random id of the process that the link has reached, or 0 if it is not known.
    pub(crate) fn boot(&self) -> u64 {
        self.boot.load(Ordering::Relaxed)
    }

    /// The peer's report on its disk, if the report is recent.
    pub(crate) fn disk_report(&self) -> Option<Report> {
        let Timed { value: report, at_ms } = *self.disk.lock();
        (at_ms != 0 && clock::monotonic_ms() - at_ms <= REPORT_AGE_MAX_MS).then_some(report)
    }

    pub(crate) fn disk_report_age(&self) -> Duration {
        let at_ms = self.disk.lock().at_ms;
        Duration::from_millis(clock::monotonic_ms().abs_diff(at_ms))
    }

    /// Records what a response says about the peer's disk: whether the peer waits for it, whether
    /// entries are still applied, and how long the last sync took. Returns the new report.
    pub(crate) fn record_disk_report(&self, introduction: &Introduction) -> Report {
        let now_ms = clock::monotonic_ms();
        let mut applied = self.applied.lock();
        if applied.value != introduction.applied_index {
            *applied = Timed { value: introduction.applied_index, at_ms: now_ms };
        }
        let report = Report {
            applies_entries: now_ms - applied.at_ms <= APPLIES_WITHIN_MS,
            waits_for_disk: introduction.waits_for_disk,
            is_leader: introduction.is_leader,
            refuses_keep_alives: introduction.refuses_keep_alives,
            synced_term: introduction.voted_term,
        };
        *self.disk.lock() = Timed { value: report, at_ms: now_ms };
        self.sync_us.store(introduction.sync_us, Ordering::Relaxed);
        report
    }

    /// The duration of the newest sync of the peer's log, or 0 if it is not known.
    pub(crate) fn sync_us(&self) -> u64 {
        self.sync_us.load(Ordering::Relaxed)
    }

    /// Records the peer's response to a ping.
    pub(crate) fn record_introduction(&self, introduction: &Introduction) {
        self.record_disk_report(introduction);
        self.level.store(introduction.level, Ordering::Relaxed);
        self.boot.store(introduction.boot, Ordering::Relaxed);
        // The handshake is the first frame of a connection, and the peer counts it only after
        // accepting it.
        let is_accepted = introduction.member_id == self.id && introduction.frames_taken() > 0;
        *self.list.lock() = is_accepted.then(|| known::process(introduction).list);
        self.origin.store(introduction.origin, Ordering::Relaxed);
        self.is_damaged.store(introduction.is_damaged, Ordering::Relaxed);
        self.lacks_source_users.store(introduction.lacks_source_users, Ordering::Relaxed);

        // A peer reports the member id 0 until it has opened its data.
        let is_in_service = introduction.member_id != 0 && !introduction.is_unavailable;
        // A starting member has not yet examined `METASTORE_FOLLOW`, so its `false` does not
        // replace the previous value.
        if introduction.expects_copy || is_in_service {
            self.expects_copy.store(introduction.expects_copy, Ordering::Relaxed);
        }
        self.responded_at_ms.store(clock::monotonic_ms(), Ordering::Relaxed);
        let availability = if !is_in_service {
            Availability::Unavailable
        } else if introduction.is_waiting_to_stop {
            Availability::Waiting
        } else {
            Availability::Available
        };
        *self.availability.lock() = Timed { value: availability, at_ms: clock::monotonic_ms() };
    }
}

/// Reduces a caller's version to 32 printable ASCII characters, because the text is untrusted.
pub(crate) fn sanitized_version(version: &str) -> String {
    version.chars().filter(char::is_ascii_graphic).take(VERSION_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::transport::peer_facts::ReportedFacts;

    #[test]
    fn the_pauses_of_a_throttled_member_do_not_make_it_distant() {
        let peer = Peer::new(2, Vec::new(), None);
        peer.set_shortest_round_trip(Duration::from_millis(1));
        assert_eq!(peer.distance(), None);
        peer.facts.lock().record_round_trip(Duration::from_millis(98));
        for (throttled_permille, expected_ms) in [(0, 98), (900, 1)] {
            let facts =
                metastore_messages::admin::MemberFacts { throttled_permille, ..<_>::default() };
            peer.facts.lock().reported = Some(ReportedFacts { facts, at_ms: 0 });
            assert_eq!(peer.distance(), Some(Duration::from_millis(expected_ms)));
        }
    }

    #[test]
    fn a_version_is_reduced_to_printable_characters() {
        let false_one = format!("1.0\u{1b}[2J\n\u{202e}{}", "x".repeat(1000));
        assert_eq!(sanitized_version(&false_one), format!("1.0[2J{}", "x".repeat(VERSION_MAX - 6)));
    }
}
