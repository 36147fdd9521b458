//! The other members of the cluster, and how they are reached.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use metastore_domain::cluster::member::{Member, is_same_place};
use metastore_domain::cluster::rollout::Availability;
use metastore_domain::machine::level::LEVEL_FIRST;
use metastore_messages::peer::peers_client::PeersClient;
use metastore_messages::peer::{Introduction, Packet};
use metastore_settings::ListedMember;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tonic::transport::Channel;

use super::former_urls::FormerUrls;
use super::names;
use super::outbox::Outbox;
use crate::clock;

/// Members that may connect before this one knows them.
const EARLY_MAX: usize = 8;
/// The most characters that are kept of a peer's version.
const VERSION_MAX: usize = 32;

/// Another member.
#[derive(Debug)]
pub struct Peer {
    pub id: u64,
    pub urls: Vec<String>,
    pub(crate) outbox: Arc<Outbox>,
    /// The newest connection to it, for single calls.
    pub(crate) client: Mutex<Option<PeersClient<Channel>>>,
    /// When its last packet came, on the monotonic clock. 0: not yet.
    heard_at: AtomicI64,
    /// When it last answered a single call. That does not tell whether it takes part in consensus.
    responded_at: AtomicI64,
    /// The shortest round trip of the newest connection. Longer ones include queues.
    round_trip: Mutex<Duration>,
    /// These six are from its last response to `Meet`.
    availability: Mutex<(Availability, i64)>,
    level: AtomicU32,
    boot: AtomicU64,
    origin: AtomicU64,
    is_damaged: AtomicBool,
    expects_copy: AtomicBool,
    /// The metastore version from the peer's handshake; empty: not known.
    version: ArcSwap<String>,
    /// Why there is no connection to it, if there is none.
    pub(crate) trouble: Mutex<String>,
    /// Wakes the link when the other member has connected to this one: then it can be reached
    /// again.
    pub(crate) arrived: Notify,
    /// Where it was last reached, by this member or another, or has called from. `reach.rs` tries
    /// this beside its name.
    pub(super) seen_at: watch::Sender<Option<IpAddr>>,
    /// Where it was last reached, if its URL has a name.
    reached_at: Mutex<Option<IpAddr>>,
    /// This member has refused a packet of the peer, so the peer's connection must end.
    pub(crate) is_refused: AtomicBool,
}

impl Peer {
    /// Whether there is a connection to it.
    pub fn is_linked(&self) -> bool {
        self.outbox.is_open()
    }

    pub fn heard_at(&self) -> i64 {
        self.heard_at.load(Ordering::Relaxed)
    }

    /// When the peer last sent a packet or answered a call, on the monotonic clock. 0: not yet.
    /// Followers send each other few packets, but measure a round trip every 2 s.
    pub fn contact_at(&self) -> i64 {
        self.heard_at().max(self.responded_at.load(Ordering::Relaxed))
    }

    /// What it last said of its vote, and when, on the monotonic clock.
    pub(crate) fn availability(&self) -> (Availability, i64) {
        *self.availability.lock()
    }

    /// Zero if it was not measured yet.
    pub fn round_trip(&self) -> Duration {
        *self.round_trip.lock()
    }

    pub(crate) fn set_round_trip(&self, shortest: Duration) {
        *self.round_trip.lock() = shortest;
    }

    pub fn version(&self) -> String {
        self.version.load().as_str().to_owned()
    }

    /// Why there is no connection to it; `None`: there is one.
    pub fn trouble(&self) -> Option<String> {
        (!self.is_linked()).then(|| self.trouble.lock().clone())
    }

    /// Records that the peer has answered at this address.
    pub(super) fn reached(&self, address: IpAddr) {
        *self.reached_at.lock() = Some(address);
        self.seen(address);
    }

    /// Records that a process with the peer's id has connected from this address. Only a pod is
    /// dialled there, because each restart changes its address. On a host, a caller whose name
    /// leads elsewhere may be a cloned machine, and an answer would let it vote.
    pub(crate) fn called_from(&self, address: IpAddr) {
        if self.urls.iter().any(|url| names::is_of_kubernetes(url)) {
            self.seen(address);
        }
    }

    fn seen(&self, address: IpAddr) {
        self.seen_at.send_if_modified(|it| it.replace(address) != Some(address));
    }

    /// Records that a packet of the peer has arrived.
    pub(crate) fn heard(&self) {
        self.heard_at.store(clock::monotonic_ms(), Ordering::Relaxed);
    }

    /// Records the metastore version from the peer's handshake.
    pub(crate) fn runs(&self, version: &Arc<String>) {
        if !Arc::ptr_eq(&self.version.load(), version) {
            self.version.store(Arc::clone(version));
        }
    }

    /// Whether it has reported that its files are damaged.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// The member whose snapshot it has installed, until a consistency check confirms the data;
    /// else 0.
    pub fn origin(&self) -> u64 {
        self.origin.load(Ordering::Relaxed)
    }

    /// The highest feature level that its program knows; `None`: it has not answered yet.
    pub fn level(&self) -> Option<u32> {
        Some(self.level.load(Ordering::Relaxed)).filter(|level| *level > 0)
    }

    /// See `server/standby/unwritten.rs`.
    pub fn expects_copy(&self) -> bool {
        self.expects_copy.load(Ordering::Relaxed)
    }

    /// The process that the link has reached; 0: not known.
    pub(crate) fn boot(&self) -> u64 {
        self.boot.load(Ordering::Relaxed)
    }

    pub(crate) fn record_introduction(&self, introduction: &Introduction) {
        self.level.store(introduction.level.max(LEVEL_FIRST), Ordering::Relaxed);
        self.boot.store(introduction.boot, Ordering::Relaxed);
        self.origin.store(introduction.origin, Ordering::Relaxed);
        self.is_damaged.store(introduction.is_damaged, Ordering::Relaxed);
        // A member that is starting has not examined its setting yet.
        if introduction.expects_copy || introduction.member_id != 0 && !introduction.is_unavailable
        {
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
        *self.availability.lock() = (availability, clock::monotonic_ms());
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
    /// Members that have connected before this member has applied their addition or their new URLs.
    /// Such a member may be the leader, without which this member can apply nothing.
    early: Mutex<BTreeMap<u64, Vec<String>>>,
    /// `early` has changed, or a link has broken.
    is_due: AtomicBool,
    /// The error with which a member has refused this process as a second one with its id.
    pub(crate) duplicate: OnceLock<String>,
    former_urls: OnceLock<FormerUrls>,
    is_unconfirmed: AtomicBool,
}

impl Peers {
    /// Hands packets to the connections.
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
            peer.is_refused.store(true, Ordering::Relaxed);
        }
    }

    pub fn get(&self, id: u64) -> Option<Arc<Peer>> {
        self.all.load().get(&id).cloned()
    }

    /// The address of each connected member that has a host name.
    pub(crate) fn addresses(&self) -> HashMap<u64, String> {
        let all = self.all.load();
        let linked = all.values().filter(|peer| peer.is_linked());
        linked.filter_map(|it| Some((it.id, (*it.reached_at.lock())?.to_string()))).collect()
    }

    /// Takes the [`Self::addresses`] of another member, for the peers that this one cannot reach.
    pub(crate) fn learn_addresses(&self, addresses: &HashMap<u64, String>) {
        for peer in self.all.load().values().filter(|peer| !peer.is_linked()) {
            if let Some(address) = addresses.get(&peer.id).and_then(|it| it.parse().ok()) {
                peer.seen(address);
                peer.arrived.notify_one();
            }
        }
    }

    /// `None` until the log is replayed.
    pub fn former_urls(&self) -> Option<&FormerUrls> {
        if self.is_unconfirmed() { Some(&FormerUrls::All) } else { self.former_urls.get() }
    }

    /// Whether this member has only a stored peer URL, and no call has shown yet that it is in
    /// place. Such a member neither opens nor accepts a link.
    pub fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed.load(Ordering::Acquire)
    }

    pub fn set_unconfirmed(&self, is_unconfirmed: bool) {
        self.is_unconfirmed.store(is_unconfirmed, Ordering::Release);
        self.is_due.store(true, Ordering::Release);
    }

    pub fn set_former_urls(&self, urls: Vec<String>) {
        self.former_urls.get_or_init(|| FormerUrls::Listed(urls));
        self.is_due.store(true, Ordering::Release);
    }

    /// A client for unary calls to the peer `id`.
    pub fn client(&self, id: u64) -> Option<PeersClient<Channel>> {
        self.get(id)?.client.lock().clone()
    }

    /// Why this process must end, if another one runs with the same member id.
    pub fn duplicate(&self) -> Option<&str> {
        self.duplicate.get().map(String::as_str)
    }

    /// Records that the caller `id` has connected and is reached at `urls`. Returns whether it is
    /// accepted. Up to 8 unknown callers are accepted, and only while this member has no leader: an
    /// unknown caller may then be the leader.
    pub(crate) fn accept(&self, id: u64, urls: Vec<String>, has_leader: bool) -> bool {
        let known = self.get(id);
        if let Some(peer) = &known {
            peer.arrived.notify_one();
        }
        if known.as_ref().is_some_and(|peer| are_among(&urls, &peer.urls)) {
            return true;
        }
        let mut early = self.early.lock();
        let has_space = !has_leader && early.len() < EARLY_MAX && !urls.is_empty();
        let may_be = known.is_some() || has_space;
        if may_be {
            early.insert(id, urls);
            self.is_due.store(true, Ordering::Relaxed);
        }
        may_be
    }

    /// The connection of a member has ended. Forgets the URLs from its handshake.
    pub(crate) fn left(&self, id: u64) {
        self.early.lock().remove(&id);
    }

    /// The link to a member has broken. The member may have other URLs by now.
    pub(crate) fn unlinked(&self) {
        self.is_due.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::follow`] has something to do, although the list of members is the same.
    pub fn take_due(&self) -> bool {
        self.is_due.swap(false, Ordering::Acquire)
    }

    /// Updates the peers from the list of members. `listed` has the URLs of the settings: if all
    /// members have moved, only the settings know where they are. Returns the members that are new
    /// or have new URLs: each needs a link. The links of the others end by themselves.
    pub fn follow(
        &self,
        members: &[Member],
        removed: &BTreeSet<u64>,
        own: u64,
        listed: &[ListedMember],
    ) -> Vec<Arc<Peer>> {
        let (before, mut added) = (self.all.load_full(), Vec::new());
        let mut early = self.early.lock();
        let is_known = |id: u64, urls: &[String]| {
            members.iter().any(|it| it.id == id && are_among(urls, &it.peer_urls))
        };
        early.retain(|id, urls| !removed.contains(id) && !is_known(*id, urls));
        let others = members.iter().filter(|member| member.id != own);
        let mut reached: BTreeMap<_, _> =
            others.clone().map(|member| (member.id, member.peer_urls.clone())).collect();
        let same_name = |member: &Member| listed.iter().find(|it| it.name == member.name);
        let of_settings =
            others.filter_map(|it| same_name(it).map(|listed| (it.id, &listed.peer_urls)));
        for (id, urls) in of_settings.chain(early.iter().map(|(id, urls)| (*id, urls))) {
            let known = reached.entry(id).or_default();
            for url in urls {
                // A stale setting must not make plain text the fallback of TLS.
                let has_tls = |it: &String| it.starts_with("https:") && is_same_place(it, url);
                if !known.contains(url) && !known.iter().any(has_tls) {
                    known.push(url.clone());
                }
            }
        }
        let all = reached.into_iter().map(|(id, urls)| {
            // A link that works is kept, whatever another caller says of the member.
            let known = before.get(&id).filter(|peer| peer.urls == urls || peer.is_linked());
            let peer = known.cloned().unwrap_or_else(|| {
                let peer = Arc::new(Peer {
                    id,
                    urls,
                    outbox: Arc::default(),
                    client: Mutex::default(),
                    heard_at: AtomicI64::new(0),
                    responded_at: AtomicI64::new(0),
                    round_trip: Mutex::default(),
                    availability: Mutex::default(),
                    level: AtomicU32::new(0),
                    boot: AtomicU64::new(0),
                    origin: AtomicU64::new(0),
                    is_damaged: AtomicBool::new(false),
                    expects_copy: AtomicBool::new(false),
                    version: ArcSwap::default(),
                    trouble: Mutex::new("core is still connecting".to_owned()),
                    arrived: Notify::new(),
                    seen_at: watch::Sender::new(
                        before.get(&id).and_then(|it| *it.seen_at.borrow()),
                    ),
                    reached_at: Mutex::default(),
                    is_refused: AtomicBool::new(false),
                });
                added.push(Arc::clone(&peer));
                peer
            });
            (id, peer)
        });
        let all = all.collect();
        self.all.store(Arc::new(all));
        added
    }
}

fn are_among(urls: &[String], known: &[String]) -> bool {
    urls.iter().all(|url| known.contains(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Vec<String> {
        vec![text.to_owned()]
    }

    fn member(id: u64, peer_urls: Vec<String>) -> Member {
        Member { id, name: id.to_string(), peer_urls, ..Member::default() }
    }

    fn followed(peers: &Peers, members: &[Member], listed: &[ListedMember]) -> Vec<Vec<String>> {
        let changed = peers.follow(members, &BTreeSet::new(), 1, listed);
        changed.into_iter().map(|peer| peer.urls.clone()).collect()
    }

    #[test]
    fn a_member_that_has_moved_is_reached_at_the_urls_that_it_names() {
        let (peers, old, new) = (Peers::default(), member(2, url("old")), member(2, url("new")));
        assert_eq!(followed(&peers, std::slice::from_ref(&old), &[]), [["old"]]);
        assert!(peers.accept(2, url("old"), true) && !peers.take_due());
        assert!(peers.accept(2, url("new"), true) && peers.take_due());
        assert_eq!(followed(&peers, &[old], &[]), [["old", "new"]]);
        assert!(peers.accept(2, url("new"), true) && !peers.take_due());
        assert_eq!(followed(&peers, &[new], &[]), [["new"]]);
    }

    #[test]
    fn members_that_have_all_moved_are_reached_at_the_urls_of_the_settings() {
        let listed = ListedMember { name: "2".to_owned(), peer_urls: url("new") };
        let reached = followed(&Peers::default(), &[member(2, url("old"))], &[listed]);
        assert_eq!(reached, [["old", "new"]]);
    }

    #[test]
    fn a_member_with_tls_is_not_called_in_plain_text() {
        let listed = ListedMember { name: "2".to_owned(), peer_urls: url("http://b:1") };
        let reached = followed(&Peers::default(), &[member(2, url("https://b:1"))], &[listed]);
        assert_eq!(reached, [["https://b:1"]]);
    }

    #[test]
    fn a_link_that_works_is_not_cut_by_another_caller() {
        let (peers, members) = (Peers::default(), [member(2, url("old"))]);
        followed(&peers, &members, &[]);
        peers.get(2).unwrap().outbox.open();
        assert!(peers.accept(2, url("false"), true));
        assert!(followed(&peers, &members, &[]).is_empty());
        peers.get(2).unwrap().outbox.close();
        peers.left(2);
        assert!(followed(&peers, &members, &[]).is_empty());
    }

    #[test]
    fn a_member_has_the_version_of_its_newest_handshake() {
        let (peers, members) = (Peers::default(), [member(2, url("a"))]);
        followed(&peers, &members, &[]);
        let peer = peers.get(2).unwrap();
        assert_eq!((peer.version(), peer.contact_at()), (String::new(), 0));
        for version in ["0.1.0", "0.1.0", "0.2.0"] {
            peer.runs(&Arc::new(version.to_owned()));
            assert_eq!(peer.version(), version);
        }
        let false_one = format!("1.0\u{1b}[2J\n\u{202e}{}", "x".repeat(1000));
        assert_eq!(readable(&false_one), format!("1.0[2J{}", "x".repeat(VERSION_MAX - 6)));
    }

    #[test]
    fn only_a_few_members_may_be_unknown_and_only_without_a_leader() {
        let peers = Peers::default();
        assert!(!peers.accept(1, url("a"), true));
        let accepted = (1..100).filter(|id| peers.accept(*id, vec![id.to_string()], false)).count();
        assert_eq!(accepted, EARLY_MAX);
    }
}
