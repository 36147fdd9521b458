//! The table of the other members (*peers*), with what this member knows about each.
//!
//! This member keeps one outgoing connection to each peer, called the *link* (`api/peer/link.rs`).
//! The link sends the packets in the peer's outbox, and pings the peer every 2 s with the `Meet`
//! RPC, whose response is an `Introduction`.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use metastore_domain::cluster::disks::Report;
use metastore_domain::cluster::links::{Claim, FormerUrls, MemberList, Process, View};
use metastore_domain::cluster::member::is_among;
use metastore_domain::cluster::stopping::Availability;
use metastore_domain::machine::level::LEVEL_FIRST;
use metastore_messages::admin::Link;
use metastore_messages::peer::peers_client::PeersClient;
use metastore_messages::peer::{Introduction, Packet};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tonic::transport::Channel;

use super::backoff::SharedBackoff;
use super::claims::Claims;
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
    pub(crate) outbox: Arc<Outbox>,
    /// The client of the newest connection, for unary calls.
    pub(crate) client: Mutex<Option<PeersClient<Channel>>>,
    /// When the peer's last packet arrived, on the monotonic clock, or 0 if none has.
    packet_at_ms: AtomicI64,
    /// When the peer last answered a ping. A peer may answer without taking part in consensus.
    responded_at: AtomicI64,
    /// The shortest round trip of the newest connection. Longer round trips include queueing
    /// delays.
    round_trip: Mutex<Duration>,
    /// This field and the next five are from the peer's last response to `Meet`.
    availability: Mutex<Timed<Availability>>,
    level: AtomicU32,
    boot: AtomicU64,
    origin: AtomicU64,
    is_damaged: AtomicBool,
    expects_copy: AtomicBool,
    /// The peer's last report on its disk.
    disk: Mutex<Timed<Report>>,
    /// The peer's applied index, and when that index last changed.
    applied: Mutex<Timed<u64>>,
    /// The duration of the newest sync of the peer's log.
    sync_us: AtomicU64,
    pub(crate) facts: Mutex<PeerFacts>,
    /// The URL of the newest connection.
    pub(crate) url: Mutex<String>,
    /// The peer's member list. It is set once the peer has accepted the newest connection's
    /// handshake.
    list: Mutex<Option<MemberList>>,
    /// The metastore version from the peer's handshake; empty: not known.
    version: ArcSwap<String>,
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
    reached_at: Mutex<Option<IpAddr>>,
    /// This member has refused a packet of the peer, so the peer's connection must end.
    pub(crate) has_invalid_packet: AtomicBool,
}

impl Peer {
    fn new(id: u64, urls: Vec<String>, seen_at: Option<IpAddr>) -> Self {
        Self {
            id,
            urls,
            outbox: Arc::default(),
            client: Mutex::default(),
            packet_at_ms: AtomicI64::new(0),
            responded_at: AtomicI64::new(0),
            round_trip: Mutex::default(),
            availability: Mutex::default(),
            level: AtomicU32::new(0),
            boot: AtomicU64::new(0),
            origin: AtomicU64::new(0),
            is_damaged: AtomicBool::new(false),
            expects_copy: AtomicBool::new(false),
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
        self.packet_at_ms.load(Ordering::Relaxed)
    }

    /// When the peer last sent a packet or answered a call, on the monotonic clock. 0: not yet.
    /// Followers send each other few packets, but measure a round trip every 2 s.
    pub fn contact_at(&self) -> i64 {
        self.heard_at().max(self.responded_at.load(Ordering::Relaxed))
    }

    /// Whether the peer's vote can be counted on, according to its last response.
    pub(crate) fn availability(&self) -> Timed<Availability> {
        *self.availability.lock()
    }

    /// The shortest round trip of the newest connection, or zero if it has not been measured yet.
    pub fn round_trip(&self) -> Duration {
        *self.round_trip.lock()
    }

    /// The network's round trip to the peer, which is used to rank voters. `None` if it has not
    /// been measured yet.
    pub(crate) fn distance(&self) -> Option<Duration> {
        let shortest = self.round_trip();
        let pings = self.facts.lock();
        let recent = pings.recent_round_trip()?;
        // If the peer's CPU is throttled, most pings include a pause that makes the peer seem
        // distant, so the shortest round trip of the whole connection is used.
        let is_throttled =
            pings.reported.as_ref().is_some_and(|it| it.facts.throttled_permille > 0);
        Some(if is_throttled && !shortest.is_zero() { recent.min(shortest) } else { recent })
    }

    pub(crate) fn set_round_trip(&self, shortest: Duration) {
        *self.round_trip.lock() = shortest;
    }

    pub fn version(&self) -> String {
        self.version.load().as_str().to_owned()
    }

    /// Returns why there is no working connection to the peer, or `None` if there is one.
    pub fn trouble(&self) -> Option<String> {
        let is_refused = self.has_refused_handshake.load(Ordering::Relaxed) && !self.has_accepted();
        (!self.is_linked() || is_refused).then(|| self.last_failure.lock().clone())
    }

    /// The state of the connection to the peer, for this member's status report.
    pub(crate) fn link(&self, own_id: u64, now_ms: i64) -> Link {
        let failure = self.trouble();
        let response_age_ms = (now_ms - self.responded_at.load(Ordering::Relaxed)).max(0);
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

    /// The members to which the peer has no connection, according to its member list. This is all
    /// that older releases, which send no `MemberFacts`, report about their connections.
    pub(crate) fn unlinked_members(&self) -> Vec<u64> {
        let list = self.list.lock();
        let Some(list) = &*list else { return Vec::new() };
        list.members
            .iter()
            .filter(|(id, it)| **id != self.id && it.linked_boot == 0)
            .map(|(id, _)| *id)
            .collect()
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
        if self.urls.iter().any(|url| names::is_of_kubernetes(url) && is_among(url, urls)) {
            self.record_seen(address);
        }
    }

    fn record_seen(&self, address: IpAddr) {
        self.seen_at.send_if_modified(|it| it.replace(address) != Some(address));
    }

    /// Records that a packet of the peer has arrived.
    pub(crate) fn record_packet(&self) {
        self.packet_at_ms.store(clock::monotonic_ms(), Ordering::Relaxed);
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

    pub(crate) fn record_introduction(&self, introduction: &Introduction) {
        self.record_disk_report(introduction);
        // The level is never stored as 0, which means that the peer has not answered yet.
        self.level.store(introduction.level.max(LEVEL_FIRST), Ordering::Relaxed);
        self.boot.store(introduction.boot, Ordering::Relaxed);
        // The peer counts the `Hello` as a frame once it has accepted it. Older releases report no
        // count.
        let is_accepted = introduction.member_id == self.id && introduction.frames_taken != Some(0);
        *self.list.lock() = is_accepted.then(|| known::process(introduction).list);
        self.origin.store(introduction.origin, Ordering::Relaxed);
        self.is_damaged.store(introduction.is_damaged, Ordering::Relaxed);
        // A starting member has not yet examined `METASTORE_FOLLOW`, so its `false` does not
        // replace the previous value.
        let has_started = introduction.member_id != 0 && !introduction.is_unavailable;
        if introduction.expects_copy || has_started {
            self.expects_copy.store(introduction.expects_copy, Ordering::Relaxed);
        }
        self.responded_at.store(clock::monotonic_ms(), Ordering::Relaxed);
        let availability = match introduction {
            Introduction { member_id: 0, .. } | Introduction { is_unavailable: true, .. } => {
                Availability::Unavailable
            }
            Introduction { is_waiting_to_stop: true, .. } => Availability::Waiting,
            _ => Availability::Available,
        };
        *self.availability.lock() = Timed { value: availability, at_ms: clock::monotonic_ms() };
    }
}

/// Reduces a caller's version to 32 printable ASCII characters, because the text is untrusted.
pub(crate) fn readable(version: &str) -> String {
    version.chars().filter(char::is_ascii_graphic).take(VERSION_MAX).collect()
}

/// All other members. The thread `peers` updates this list from the store's list of members.
#[derive(Debug, Default)]
pub struct Peers {
    all: ArcSwap<BTreeMap<u64, Arc<Peer>>>,
    claims: Mutex<Claims>,
    /// Whether the URLs to dial must be recomputed, because an input of [`Self::view`] has changed
    /// or a link has broken.
    needs_url_update: AtomicBool,
    /// The error with which a member has refused this process, because another process already runs
    /// with the same member id.
    pub(crate) duplicate: OnceLock<String>,
    former_urls: Mutex<FormerUrls>,
    /// The URLs with which the cluster was bootstrapped, if this member was among the first.
    pub first_urls: OnceLock<Vec<String>>,
    /// See [`Self::is_unconfirmed`].
    is_unconfirmed: AtomicBool,
    last_leader: AtomicU64,
    pub(crate) backoff: SharedBackoff,
    /// This member's peer URLs differ from those of its last start.
    pub has_new_urls: AtomicBool,
}

impl Peers {
    /// Puts each packet into the outbox of the peer whose id is its key.
    pub fn send(&self, packets: BTreeMap<u64, Packet>) {
        if packets.is_empty() {
            return;
        }
        let all = self.all.load();
        for (to, packet) in packets {
            if let Some(peer) = all.get(&to) {
                peer.outbox.push(packet);
            }
        }
    }

    /// Records that a packet of the peer `id` was refused. The peer's next packet ends its
    /// connection.
    pub fn refuse(&self, id: u64) {
        if let Some(peer) = self.get(id) {
            peer.has_invalid_packet.store(true, Ordering::Relaxed);
        }
    }

    pub fn get(&self, id: u64) -> Option<Arc<Peer>> {
        self.all.load().get(&id).cloned()
    }

    /// Records for each peer whether it is connected. Call this once per second.
    pub(crate) fn sample_links(&self, now_ms: i64) {
        for peer in self.all.load().values() {
            let is_connected = peer.trouble().is_none();
            peer.facts.lock().record_connection(is_connected, now_ms);
        }
    }

    /// The newest entry that another member has reported as applied.
    pub(crate) fn newest_applied_index(&self) -> u64 {
        self.all.load().values().map(|peer| peer.facts.lock().applied_index).max().unwrap_or(0)
    }

    /// The address of each connected member that has a host name.
    pub(crate) fn addresses(&self) -> HashMap<u64, String> {
        let all = self.all.load();
        let linked = all.values().filter(|peer| peer.is_linked());
        let addresses = linked.filter_map(|peer| {
            let address = (*peer.reached_at.lock())?;
            Some((peer.id, address.to_string()))
        });
        addresses.collect()
    }

    /// Takes the [`Self::addresses`] that another member has reported, and makes the links to
    /// unconnected peers try those addresses at once.
    pub(crate) fn learn_addresses(&self, addresses: &HashMap<u64, String>) {
        for peer in self.all.load().values().filter(|peer| !peer.is_linked()) {
            if let Some(address) = addresses.get(&peer.id).and_then(|it| it.parse().ok()) {
                peer.record_seen(address);
                peer.arrived.notify_one();
            }
        }
    }

    /// The stored URLs that may lead to the cluster from which this data directory was copied.
    pub fn former_urls(&self) -> FormerUrls {
        if self.is_unconfirmed() { FormerUrls::All } else { self.former_urls.lock().clone() }
    }

    /// Whether this member may be a copy that cannot tell so from its settings. It has no
    /// configured peer URL, and no other member has called it at its stored URL yet. Such a member
    /// neither opens nor accepts a link.
    pub fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed.load(Ordering::Acquire)
    }

    pub fn set_unconfirmed(&self, is_unconfirmed: bool) {
        self.is_unconfirmed.store(is_unconfirmed, Ordering::Release);
        self.request_url_update();
    }

    pub fn set_former_urls(&self, former: FormerUrls) {
        *self.former_urls.lock() = former;
        self.request_url_update();
    }

    /// A client for unary calls to the peer `id`.
    pub fn client(&self, id: u64) -> Option<PeersClient<Channel>> {
        self.get(id)?.client.lock().clone()
    }

    /// The last leader other than this member. Calls are sent there while no leader is known.
    pub fn last_leader(&self) -> u64 {
        self.last_leader.load(Ordering::Relaxed)
    }

    pub(crate) fn set_last_leader(&self, id: u64) {
        self.last_leader.store(id, Ordering::Relaxed);
    }

    /// Why this process must end, if another one runs with the same member id.
    pub fn duplicate(&self) -> Option<&str> {
        self.duplicate.get().map(String::as_str)
    }

    /// Records what a caller has claimed in its handshake. The call counts as open until the result
    /// is dropped. Returns `None` if the caller is not in the member list, and too many such
    /// callers are already recorded.
    pub(crate) fn claim(&self, id: u64, claim: Claim, is_of_member: bool) -> Option<OpenCall<'_>> {
        let mut claims = self.claims.lock();
        if !claims.begin(id, claim, is_of_member) {
            return None;
        }
        self.request_url_update();
        Some(OpenCall { peers: self, id })
    }

    /// Combines `own`, the description of this process, with the state of the links and the
    /// callers' claims. The result is the input of the rules that decide which URLs to dial.
    pub(crate) fn view(&self, mut own: Process) -> View {
        let mut others = Vec::new();
        for peer in self.all.load().values().filter(|it| it.is_linked()) {
            let list = peer.list.lock().clone();
            if let Some(entry) = own.list.members.get_mut(&peer.id) {
                entry.linked_boot = peer.boot();
                if list.is_some() {
                    entry.linked_url.clone_from(&peer.url.lock());
                }
            }
            if let Some(list) = list {
                others.push(list);
            }
        }
        View { own, former: self.former_urls(), others, claims: self.claims.lock().all() }
    }

    /// Requests that the URLs to dial be recomputed.
    pub(crate) fn request_url_update(&self) {
        self.needs_url_update.store(true, Ordering::Release);
    }

    /// Returns whether [`Self::follow`] must run even if the member list is unchanged, and clears
    /// that request. This also drops expired claims.
    pub fn take_url_update_request(&self) -> bool {
        let has_expired = self.claims.lock().expire(clock::monotonic_ms());
        self.needs_url_update.swap(false, Ordering::Acquire) || has_expired
    }

    /// Replaces the table of peers, given the URLs to dial for each member. Returns the peers that
    /// are new or have new URLs; the caller must start a link for each. The links of replaced and
    /// removed peers end by themselves.
    ///
    /// With `keeps_links`, a connected peer is kept even if its URLs have changed, because `etcdctl
    /// member update` runs before the member restarts at its new URL.
    pub fn follow(&self, urls: BTreeMap<u64, Vec<String>>, keeps_links: bool) -> Vec<Arc<Peer>> {
        let before = self.all.load_full();
        let mut added = Vec::new();
        let mut all = BTreeMap::new();
        for (id, urls) in urls {
            let peer = match before.get(&id) {
                Some(known) if known.urls == urls || (keeps_links && known.is_linked()) => {
                    Arc::clone(known)
                }
                replaced => {
                    let seen_at = replaced.and_then(|it| *it.seen_at.borrow());
                    let peer = Arc::new(Peer::new(id, urls, seen_at));
                    added.push(Arc::clone(&peer));
                    peer
                }
            };
            all.insert(id, peer);
        }
        self.all.store(Arc::new(all));
        added
    }
}

/// An open call of a process that claims to be a member.
#[derive(Debug)]
pub(crate) struct OpenCall<'p> {
    peers: &'p Peers,
    id: u64,
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.peers.claims.lock().end(self.id, clock::monotonic_ms());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::transport::peer_facts::ReportedFacts;

    fn follow(peers: &Peers, url: &str) -> usize {
        peers.follow([(2, vec![url.to_owned()])].into(), true).len()
    }

    #[test]
    fn a_link_that_works_is_kept_when_the_urls_change() {
        let peers = Peers::default();
        assert_eq!([follow(&peers, "old"), follow(&peers, "old")], [1, 0]);
        peers.get(2).unwrap().outbox.open();
        assert_eq!(follow(&peers, "new"), 0);
        peers.get(2).unwrap().outbox.close();
        assert_eq!(follow(&peers, "new"), 1);
    }

    #[test]
    fn the_pauses_of_a_throttled_member_do_not_make_it_distant() {
        let peer = Peer::new(2, Vec::new(), None);
        peer.set_round_trip(Duration::from_millis(1));
        assert_eq!(peer.distance(), None);
        peer.facts.lock().record_response(Duration::from_millis(98));
        for (throttled_permille, expected_ms) in [(0, 98), (900, 1)] {
            let facts =
                metastore_messages::admin::MemberFacts { throttled_permille, ..<_>::default() };
            peer.facts.lock().reported = Some(ReportedFacts { facts, at_ms: 0 });
            assert_eq!(peer.distance(), Some(Duration::from_millis(expected_ms)));
        }
    }

    #[test]
    fn a_member_has_the_version_of_its_newest_handshake() {
        let peers = Peers::default();
        follow(&peers, "a");
        let peer = peers.get(2).unwrap();
        assert_eq!((peer.version(), peer.contact_at()), (String::new(), 0));
        for version in ["0.1.0", "0.1.0", "0.2.0"] {
            peer.record_version(&Arc::new(version.to_owned()));
            assert_eq!(peer.version(), version);
        }
        let false_one = format!("1.0\u{1b}[2J\n\u{202e}{}", "x".repeat(1000));
        assert_eq!(readable(&false_one), format!("1.0[2J{}", "x".repeat(VERSION_MAX - 6)));
    }
}
