//! The table of the other members (*peers*), and the facts that decide which URLs to dial.
//!
//! This member keeps one outgoing connection to each peer, called the *link*. `peer.rs` contains
//! the state of one peer and its link.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use metastore_domain::cluster::links::{Claim, FormerUrls, Process, View};
use metastore_messages::peer::Packet;
use metastore_messages::peer::peers_client::PeersClient;
use parking_lot::Mutex;
use tonic::transport::Channel;

use super::backoff::SharedBackoff;
use super::claims::Claims;
use super::peer::Peer;
use crate::clock;

/// All other members. The thread `peers` updates this list from the store's list of members.
#[derive(Debug, Default)]
pub struct Peers {
    all: ArcSwap<BTreeMap<u64, Arc<Peer>>>,
    /// What the processes that have called this member say about themselves.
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
    /// Limits how often leaders transfer their leadership voluntarily.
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
            let is_connected = peer.link_failure().is_none();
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

    /// Whether this member has yet to learn that its data directory is the original, and not a
    /// copy. Its settings cannot show that if they contain no peer URL. It then neither opens nor
    /// accepts a link until another member has called it at its stored URL.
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
    pub(crate) fn claim(
        &self,
        id: u64,
        claim: Claim,
        is_in_member_list: bool,
    ) -> Option<OpenCall<'_>> {
        let mut claims = self.claims.lock();
        if !claims.begin(id, claim, is_in_member_list) {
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

    /// Returns whether [`Self::set_members`] must run even if the member list is unchanged, and
    /// clears that request. This also drops expired claims.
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
    pub fn set_members(
        &self,
        urls: BTreeMap<u64, Vec<String>>,
        keeps_links: bool,
    ) -> Vec<Arc<Peer>> {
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

    fn follow(peers: &Peers, url: &str) -> usize {
        peers.set_members([(2, vec![url.to_owned()])].into(), true).len()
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
    fn a_member_has_the_version_of_its_newest_handshake() {
        let peers = Peers::default();
        follow(&peers, "a");
        let peer = peers.get(2).unwrap();
        assert_eq!((peer.version(), peer.contact_at()), (String::new(), 0));
        for version in ["0.1.0", "0.1.0", "0.2.0"] {
            peer.record_version(&Arc::new(version.to_owned()));
            assert_eq!(peer.version(), version);
        }
    }
}
