//! Serves the calls of other members.
//!
//! Any program that reaches the peer port can call. A caller therefore first states its cluster and
//! its member id in a handshake (`Hello`), and every packet is checked before raft sees it
//! (`raft/wire.rs`). `Meet` is the ping: it returns this member's identity and state.
//!
//! | call | allowed for |
//! |---|---|
//! | `Packets` | the process that this member reaches at a member's URL (`callers.rs`) |
//! | `Files` | a caller that names this cluster and a member |
//! | `Lease`, `Hash`, `Inspect`, changes of members | a connection with an open `Packets` or `Files` |
//! | `Meet`, a request to join | every caller, because a new member has no identity yet |

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::uri::Authority;
use metastore_domain::cluster::links::Process;
use metastore_domain::cluster::stopping::Availability;
use metastore_domain::machine::level::LEVEL;
use metastore_messages::peer as pb;
use parking_lot::Mutex;
use pb::members_request::Kind;
use pb::peers_server::Peers;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use super::callers::{self, Call, Calls};
use super::snapshot::Transfers;
use super::{disks, inspection};
use crate::api::error::RequestError;
use crate::api::facts::own_facts;
use crate::api::leader::transfers::transfer_on_request;
use crate::api::leader::{leases, members};
use crate::api::transport::peer::sanitized_version;
use crate::api::transport::pending::Caller;
use crate::api::transport::protocol::{PROTOCOL, UNCONFIRMED};
use crate::api::transport::{known, peer_errors};
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::inbox::packet_bytes;
use crate::replica::{Input, Role, Unavailable, Withheld};

/// How often a call checks whether the consensus thread has taken the queued packets.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// After this time without a packet, this member checks whether the caller was removed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A caller must complete the handshake within this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a call checks whether this member has the revision that is to be hashed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone)]
pub struct PeerService {
    pub calls: Calls,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    introduction: Mutex<pb::Introduction>,
    /// Set once the data is open.
    worker: OnceLock<Arc<Worker>>,
    /// The newest `Packets` call of each member, by member id. An older call ends when it finds
    /// that it has been replaced here.
    packet_calls: Mutex<HashMap<u64, Inbound>>,
    transfers: Arc<Transfers>,
}

/// A `Packets` call of another member.
#[derive(Debug)]
struct Inbound {
    /// A random number that distinguishes this call from the member's other calls.
    call_id: u64,
    /// The number of frames received, including the `Hello`.
    frames_taken: u64,
    peer_urls: Vec<String>,
}

/// The connection of a call.
fn caller<T>(request: &Request<T>) -> Result<&Arc<Caller>, Status> {
    let caller = request.extensions().get::<Arc<Caller>>();
    caller.ok_or_else(|| Status::internal("the connection of the call is not known"))
}

/// Refuses a connection without a handshake. Members make such calls on the connection of their
/// packets. If that connection was lost, the error makes the caller retry.
fn check_handshake<T>(request: &Request<T>) -> Result<(), Status> {
    if caller(request)?.has_handshake() {
        Ok(())
    } else {
        Err(peer_errors::encode(Unavailable::NoLeader.into()))
    }
}

impl PeerService {
    pub fn new(calls: Calls) -> Self {
        Self { calls, shared: Arc::default() }
    }

    /// Sets this member's response to `Meet`. The values in `introduction` must be durable.
    pub fn set_identity(&self, introduction: pb::Introduction) {
        *self.shared.introduction.lock() = introduction;
    }

    /// Begins to serve the calls that need the store. Call this once, after the store has been
    /// opened.
    pub fn connect(&self, introduction: pb::Introduction, worker: Arc<Worker>) {
        // The cluster id is set together with the rest. A response without it would make this
        // member look like a member that has no data.
        let cluster_id = worker.context.identity.cluster_id;
        self.set_identity(pb::Introduction { cluster_id, ..introduction });
        // `set` fails only on a second call.
        drop(self.shared.worker.set(worker));
    }

    fn worker(&self) -> Result<&Arc<Worker>, Status> {
        let starting = || Status::unavailable("this member is starting");
        self.shared.worker.get().ok_or_else(starting)
    }

    /// Checks that the `Hello` of a caller is meant for this member.
    fn check_hello(&self, hello: &pb::Hello) -> Result<(), Status> {
        let pb::Hello { protocol, cluster_id, from, to, peer_urls, .. } = hello;
        if !peer_urls.is_empty() {
            self.calls.record(Call::From(peer_urls.clone()));
        }
        let context = &self.worker()?.context;
        if *protocol != PROTOCOL {
            return Err(Status::failed_precondition(format!(
                "this member speaks version {PROTOCOL} of the protocol, not {protocol}; run the same version of \
                 metastore at all members"
            )));
        }
        let identity = &context.identity;
        if *cluster_id != identity.cluster_id {
            return Err(Status::permission_denied(format!(
                "this member belongs to the cluster {:x}, not to {cluster_id:x}; check the peer URLs",
                identity.cluster_id
            )));
        }
        // This precedes the check of the receiver, so that a removed member learns of its removal
        // even if all addresses that it knows now belong to new members.
        self.check_not_removed(*from)?;
        if *to != identity.member_id {
            return Err(Status::permission_denied(format!(
                "this is the member {:x}, not {to:x}: the address belongs to another one now",
                identity.member_id
            )));
        }
        // An unconfirmed member may run on a copied data directory. It would respond with the URL
        // of the original member, and so direct other copies to the original cluster.
        if context.peers.is_unconfirmed() {
            return Err(Status::unavailable(UNCONFIRMED));
        }
        Ok(())
    }

    /// Refuses only removed members. This member may not know yet that the caller was added.
    fn check_not_removed(&self, id: u64) -> Result<(), Status> {
        match self.worker()?.context.replica.status.state().removed.contains(&id) {
            true => Err(peer_errors::removed()),
            false => Ok(()),
        }
    }

    /// Passes the caller's packets to the consensus thread until the connection ends.
    async fn receive(
        &self,
        hello: &pb::Hello,
        call_id: u64,
        mut frames: Streaming<pb::Frame>,
    ) -> Result<(), Status> {
        let context = &self.worker()?.context;
        let from = hello.from;
        let version = &Arc::new(sanitized_version(&hello.version));
        let received = context.telemetry.metrics.peers.received(from);
        loop {
            // Records the version before any packet arrives: followers rarely send each other
            // packets.
            if let Some(peer) = context.peers.get(from) {
                peer.record_version(version);
            }
            // The timeout lets the checks below run on an idle stream. A removed learner sends
            // nothing, because no leader sends it anything to respond to.
            let frame = timeout(IDLE_TIMEOUT, frames.message()).await;
            let is_idle = frame.is_err();
            self.record_progress(from, call_id, if is_idle { 0 } else { 1 })?;
            self.check_not_removed(from)?;
            let Ok(frame) = frame else { continue };
            let Some(frame) = frame? else { return Ok(()) };
            if !context.peers.get(from).is_some_and(|peer| callers::is_reached(&peer, hello)) {
                return Err(Status::aborted("this member must reach the caller again"));
            }
            if let Some(packet) = frame.packet {
                received.inc_by(packet_bytes(&packet));
                self.queue_packet(from, call_id, packet).await?;
            }
        }
    }

    /// Adds `new_frames` to the count of this call. Returns an error if a newer call of the same
    /// member has replaced this call.
    fn record_progress(&self, from: u64, call_id: u64, new_frames: u64) -> Result<(), Status> {
        match self.shared.packet_calls.lock().get_mut(&from) {
            Some(newest) if newest.call_id == call_id => {
                newest.frames_taken += new_frames;
                Ok(())
            }
            newest => Err(Status::aborted(format!(
                "a newer connection with the id of this member has come from {}; if that is another process, stop it",
                newest.map_or_else(|| "somewhere".to_owned(), |it| it.peer_urls.join(","))
            ))),
        }
    }

    /// Forgets a call that has ended, unless a newer call has replaced it.
    fn forget_call(&self, from: u64, call_id: u64) {
        let mut calls = self.shared.packet_calls.lock();
        if calls.get(&from).is_some_and(|it| it.call_id == call_id) {
            calls.remove(&from);
        }
    }

    /// Queues a packet for the consensus thread. While the queue is full, this waits, and so stops
    /// reading from the caller.
    async fn queue_packet(
        &self,
        from: u64,
        call_id: u64,
        packet: pb::Packet,
    ) -> Result<(), Status> {
        let context = &self.worker()?.context;
        let peer =
            context.peers.get(from).ok_or_else(|| Status::aborted("the members have changed"))?;
        peer.record_packet();
        // The flag refers to an earlier packet, and is cleared so that it ends only one call.
        let had_invalid_packet = peer.has_invalid_packet.swap(false, Ordering::Relaxed);
        if had_invalid_packet {
            return Err(Status::invalid_argument(
                "a packet was refused; the receiver's log says why",
            ));
        }
        let stopping = |_refused| Status::unavailable("this member is stopping");
        while context.replica.inbox.has_many_packets() {
            sleep(BUSY_POLL_INTERVAL).await;
            // Stop waiting if the caller has replaced this connection.
            let new_frames = 0;
            self.record_progress(from, call_id, new_frames)?;
        }
        context.replica.inbox.put(Input::Packet { from, packet }).map_err(stopping)
    }
}

/// Returns an error unless this member may send a snapshot now, and the snapshot fits on the
/// receiver's volume.
fn check_sender(context: &Context, request: &pb::FilesRequest) -> Result<(), Status> {
    let &pb::FilesRequest { room_bytes, kept_bytes, from_any_member, .. } = request;
    let status = &context.replica.status;
    let name = &context.settings().member.name;
    let state = status.state();
    if state.damage.is_some() || state.is_different {
        return Err(Status::unavailable(format!(
            "the files of {name} are damaged, and a healthy member must send the snapshot; the log of {name} says more"
        )));
    }
    if state.is_check_requested {
        return Err(Status::unavailable(format!("{name} verifies its files before it sends them")));
    }
    // Only the leader sends: a follower's data may be stale or wrong. Without a leader any member
    // sends, because the election may need the caller's vote, and the caller needs data to vote.
    if state.role != Role::Leader && state.leader != 0 && !from_any_member {
        return Err(peer_errors::encode(RequestError::NotLeader));
    }
    let needed_bytes = context.replica.quota.physical_bytes().unsigned_abs();
    // Equality is refused too: a nearly full volume reports 0 bytes of room, which must not be
    // considered enough for an empty store.
    if needed_bytes >= room_bytes {
        let data = needed_bytes.div_ceil(1 << 20);
        let kept = kept_bytes.div_ceil(1 << 20);
        return Err(peer_errors::volume_too_small(&format!(
            "it needs {} MiB of free space, {data} MiB for the data and \
             {kept} MiB that must stay free; expand the volume, or, if it has old data of this member, empty the data \
             directory: then the member starts without data",
            data + kept
        )));
    }
    // Creating the snapshot flushes the memtables, which would stop this member on a full disk.
    context.replica.quota.make_space();
    let is_enough = context.replica.status.space.left_for_deletes().is_enough;
    if !is_enough {
        return Err(Status::unavailable("the disk of the leader is nearly full; free space on it"));
    }
    Ok(())
}

/// Adds this member's identity and state to a response to `Meet`. Every caller gets these.
fn describe_own_state(context: &Context, response: &mut pb::Introduction) {
    let replica = &context.replica;
    response.member_id = context.identity.member_id;
    response.boot = replica.proposer.boot;
    (response.last_term, response.last_index) = replica.status.log_end();
    let disk = disks::own_report(context);
    response.is_leader = disk.is_leader;
    response.waits_for_disk = disk.waits_for_disk;
    response.refuses_keep_alives = disk.refuses_keep_alives;
    response.voted_term = disk.synced_term;
    response.sync_us = replica.status.last_sync_us();
    response.is_overloaded = response.is_leader && context.readiness.is_leader_overloaded();
    let availability = context.availability();
    response.is_unavailable = availability == Availability::Unavailable;
    response.is_waiting_to_stop = availability == Availability::Waiting;
    response.expects_copy = replica.status.withholds_data() == Some(Withheld::NeverWritten)
        && !context.settings().follow.urls.is_empty();
    let state = replica.status.state();
    response.is_damaged = state.damage.is_some();
    response.origin = state.origin;
}

/// Adds the part of a response to `Meet` that requires a handshake, and merges the caller's backoff
/// into this member's.
fn exchange_with_member(
    context: &Context,
    request: &pb::Introduction,
    response: &mut pb::Introduction,
) {
    response.addresses = context.peers.addresses();
    // The frequent polls of the disk state send no member id, and do not need the
    // detailed report.
    response.facts = (request.member_id != 0).then(|| own_facts(context));
    let now_ms = clock::monotonic_ms();
    context.peers.backoff.merge(request.backoff.unwrap_or_default(), now_ms);
    response.backoff = Some(context.peers.backoff.to_wire(now_ms));
}

/// Computes the hash of this member's keys at `revision`, and the hash of its current users.
pub async fn hash_at(context: &Context, revision: i64) -> Result<pb::HashResponse, Status> {
    let replica = &context.replica;
    let reader = replica.reader.clone();
    let origin = replica.status.state().origin;
    // Users cannot be read at a revision, so they are hashed first. All members begin at about the
    // same time, but hashing the keys takes a different time on each.
    let hash = move || Ok((reader.auth_digest()?, reader.hash_kv(revision)?.0));
    let (users, hashed) = context.admission.read_pools.hashes.read(None, hash).await?;
    let auth_changes = users.changes;
    let auth_hash = users.sum;
    let compacted = hashed.compacted;
    let hash = hashed.hash;
    Ok(pb::HashResponse { revision, compacted, hash, auth_changes, auth_hash, origin })
}

#[tonic::async_trait]
impl Peers for PeerService {
    type FilesStream = Pin<Box<dyn Stream<Item = Result<pb::FilePart, Status>> + Send>>;

    async fn members(
        &self,
        request: Request<pb::MembersRequest>,
    ) -> Result<Response<pb::MembersResponse>, Status> {
        // The result is used only below, because a request to join needs no handshake.
        let handshake_check = check_handshake(&request);
        let request = request.into_inner();
        // A joining member does not know the leader, so any member accepts its request.
        let response = if request.kind() == Kind::Join {
            members::change(self.worker()?, request, None).await
        } else {
            handshake_check?;
            members::change_as_leader(self.worker()?, request).await
        };
        response.map(Response::new).map_err(peer_errors::encode)
    }

    async fn lead(
        &self,
        request: Request<pb::LeadRequest>,
    ) -> Result<Response<pb::LeadResponse>, Status> {
        check_handshake(&request)?;
        transfer_on_request(&self.worker()?.context, request.get_ref().member_id)
            .await
            .map_err(peer_errors::encode)?;
        Ok(Response::new(pb::LeadResponse {}))
    }

    async fn inspect(
        &self,
        request: Request<pb::InspectRequest>,
    ) -> Result<Response<pb::Inspection>, Status> {
        check_handshake(&request)?;
        Ok(Response::new(inspection::of_member(&self.worker()?.context, request.get_ref()).await))
    }

    async fn hash(
        &self,
        request: Request<pb::HashRequest>,
    ) -> Result<Response<pb::HashResponse>, Status> {
        check_handshake(&request)?;
        let pb::HashRequest { revision, confirmed_origin } = request.into_inner();
        let context = &self.worker()?.context;
        // This form of the request asks for no hash. It reports that a consistency check has
        // confirmed the snapshot from the member `confirmed_origin`. An origin of 0 marks this
        // member's data as confirmed.
        if confirmed_origin != 0 {
            context.replica.status.update(|state| {
                if state.origin == confirmed_origin {
                    state.origin = 0;
                }
            });
            return Ok(Response::new(pb::HashResponse::default()));
        }
        // This member may be behind the leader.
        let until = Instant::now() + context.request_timeout();
        while context.replica.status.visible_revision() < revision && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }
        Ok(Response::new(hash_at(context, revision).await?))
    }

    async fn files(
        &self,
        request: Request<pb::FilesRequest>,
    ) -> Result<Response<Self::FilesStream>, Status> {
        let caller = Arc::clone(caller(&request)?);
        let request = request.into_inner();
        let pb::FilesRequest { cluster_id, member_id, wants_tables, .. } = request;
        let context = &self.worker()?.context;
        let is_member =
            context.replica.status.members().iter().any(|member| member.id == member_id);
        if cluster_id != context.identity.cluster_id || !is_member {
            return Err(Status::permission_denied("only a member of this cluster gets its data"));
        }
        if request.reports_damage {
            tracing::warn!(
                member = format!("{member_id:x}"),
                "another member has got damaged files from this one, so this one verifies its files"
            );
            context.replica.status.update(|state| state.is_check_requested = true);
            return Ok(Response::new(Box::pin(tokio_stream::empty())));
        }
        // `has` describes the files that the caller received before its connection broke.
        let transfers = &self.shared.transfers;
        let parts = match request.has {
            // A transfer is resumed even if the leader has changed, because the snapshot is still
            // valid.
            Some(has) => transfers.resume(member_id, has)?,
            None => {
                check_sender(context, &request)?;
                transfers.begin(context, member_id, wants_tables)?
            }
        };
        // The connection counts as a member's connection until the last part is sent.
        let handshake = caller.complete_handshake();
        let parts = ReceiverStream::new(parts).map(move |part| {
            let _handshake = &handshake;
            part
        });
        Ok(Response::new(Box::pin(parts)))
    }

    async fn meet(
        &self,
        request: Request<pb::Introduction>,
    ) -> Result<Response<pb::Introduction>, Status> {
        if let Some(dialled) = request.extensions().get::<Authority>() {
            self.calls.record(Call::To(dialled.to_string()));
        }
        let mut response = self.shared.introduction.lock().clone();
        response.level = LEVEL;
        response.has_facts = true;
        if let Some(context) = self.shared.worker.get().map(|worker| &worker.context) {
            describe_own_state(context, &mut response);
            if check_handshake(&request).is_ok() {
                exchange_with_member(context, request.get_ref(), &mut response);
            }
            let Process { list, keeps_urls, .. } = context.view().own;
            response.keeps_peer_urls = keeps_urls;
            response.applied_index = list.index;
            response.members = known::to_wire(list);
            let calls = self.shared.packet_calls.lock();
            let inbound = calls.get(&request.get_ref().member_id);
            response.frames_taken = Some(inbound.map_or(0, |it| it.frames_taken));
        }
        Ok(Response::new(response))
    }

    async fn packets(
        &self,
        request: Request<Streaming<pb::Frame>>,
    ) -> Result<Response<pb::PacketsEnd>, Status> {
        let caller = Arc::clone(caller(&request)?);
        let mut frames = request.into_inner();
        let Ok(first) = timeout(HANDSHAKE_TIMEOUT, frames.message()).await else {
            return Err(Status::deadline_exceeded("the handshake timed out"));
        };
        let Some(hello) = first?.and_then(|frame| frame.hello) else {
            return Err(Status::invalid_argument("no handshake"));
        };
        self.check_hello(&hello)?;
        // The two guards keep the caller's claim open, and its connection free of the limits for
        // pending connections, until this call ends.
        let _call = callers::verify(&self.worker()?.context, &hello, caller.address).await?;
        let from = hello.from;
        let _handshake = caller.complete_handshake();
        let call_id = rand::random();
        // The `Hello` counts as the first frame.
        let inbound = Inbound { call_id, frames_taken: 1, peer_urls: hello.peer_urls.clone() };
        self.shared.packet_calls.lock().insert(from, inbound);
        let ended = self.receive(&hello, call_id, frames).await;
        self.forget_call(from, call_id);
        if ended.is_err() {
            self.worker()?.context.telemetry.metrics.peers.receive_failed(from);
        }
        ended.map(|()| Response::new(pb::PacketsEnd {}))
    }

    async fn lease(
        &self,
        request: Request<pb::LeaseRequest>,
    ) -> Result<Response<pb::LeaseResponse>, Status> {
        check_handshake(&request)?;
        let worker = self.worker()?;
        if !leases::may_answer(&worker.context, clock::monotonic_ms()).await {
            return Err(Status::failed_precondition("this member does not lead"));
        }
        let found =
            leases::answer(worker, request.into_inner()).await.map_err(peer_errors::encode)?;
        // A granted time of 0 means that the lease does not exist.
        let (granted, left) = found.map_or((0, 0), |time| (time.granted, time.remaining));
        Ok(Response::new(pb::LeaseResponse { granted, left }))
    }
}
