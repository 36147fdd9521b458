//! Serves the calls of other members. This file decides who may make each call, and passes the call
//! to the module that carries it out.
//!
//! Any program that reaches the peer port can call. Most calls therefore require a *handshake* on
//! their connection, in which the caller has stated its cluster and its member id. The handshake is
//! the start of a `Packets` or `Files` call, and remains valid until that call ends.
//!
//! | call | purpose | allowed for |
//! |---|---|---|
//! | `Packets` | raft's messages | a caller that is verified as a member (`callers.rs`) |
//! | `Files` | a snapshot, or a report of damage in one | a caller that names this cluster and a member |
//! | `Hash` | a consistency check, or its result | a connection with a handshake |
//! | `Lease` | renews or reads a lease | a connection with a handshake |
//! | `Lead` | transfers the leadership | a connection with a handshake |
//! | `Inspect` | a report on this member | a connection with a handshake |
//! | `Members` | changes the members | the same, but every caller may ask to join |
//! | `Meet` | the ping | every caller, because a new member has no identity yet |

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use http::uri::Authority;
use metastore_domain::machine::level::LEVEL;
use metastore_messages::peer as pb;
use parking_lot::Mutex;
use pb::members_request::Kind;
use pb::peers_server::Peers;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use super::callers;
use super::latest_call::{Call, CallingMember, LatestCall};
use super::packet_streams::{self, PacketStreams};
use super::snapshot::Transfers;
use super::{hashes, inspection, introduction, snapshot_checks};
use crate::api::leader::transfers::transfer_on_request;
use crate::api::leader::{leases, members};
use crate::api::transport::peer_errors;
use crate::api::transport::pending::Caller;
use crate::api::worker::context::Context;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::Unavailable;

#[derive(Debug, Clone)]
pub struct PeerService {
    /// The URLs that the latest caller has named. They show at which address this member runs.
    pub latest_call: LatestCall,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The part of the response to `Meet` that is available before the store is open.
    introduction: Mutex<pb::Introduction>,
    /// Set once the store is open.
    worker: OnceLock<Arc<Worker>>,
    packet_streams: PacketStreams,
    transfers: Arc<Transfers>,
}

/// Returns the connection on which a request has arrived.
fn connection_of<T>(request: &Request<T>) -> Result<&Arc<Caller>, Status> {
    let connection = request.extensions().get::<Arc<Caller>>();
    connection.ok_or_else(|| Status::internal("the connection of the call is not known"))
}

/// Refuses a connection without a handshake. A member makes its calls on the connection of its
/// packets, so it lacks a handshake only if that connection was lost. The error is therefore "no
/// leader", after which the member retries.
fn check_handshake<T>(request: &Request<T>) -> Result<(), Status> {
    if connection_of(request)?.has_handshake() {
        Ok(())
    } else {
        Err(peer_errors::encode(Unavailable::NoLeader.into()))
    }
}

/// Requests a verification of this member's files, because the member `reporter` has found damage
/// in a snapshot of them.
fn handle_damage_report(context: &Context, reporter: u64) {
    tracing::warn!(
        member = format!("{reporter:x}"),
        "another member has got damaged files from this one, so this one verifies its files"
    );
    context.replica.status.update(|state| state.is_check_requested = true);
}

impl PeerService {
    pub fn new(latest_call: LatestCall) -> Self {
        Self { latest_call, shared: Arc::default() }
    }

    /// Sets this member's response to `Meet`. The values in `introduction` must be durable.
    pub fn set_introduction(&self, introduction: pb::Introduction) {
        *self.shared.introduction.lock() = introduction;
    }

    /// Begins to serve the calls that need the store. Call this once, after the store has been
    /// opened.
    pub fn attach_worker(&self, introduction: pb::Introduction, worker: Arc<Worker>) {
        // The cluster id is set together with the rest. A response without it would make this
        // member look like a member that has no data.
        let cluster_id = worker.context.identity.cluster_id;
        self.set_introduction(pb::Introduction { cluster_id, ..introduction });
        // `set` fails only on a second call.
        drop(self.shared.worker.set(worker));
    }

    fn worker(&self) -> Result<&Arc<Worker>, Status> {
        let starting = || Status::unavailable("this member is starting");
        self.shared.worker.get().ok_or_else(starting)
    }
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
        // A request with `confirmed_origin` reports the result of a check, and asks for no hash.
        if confirmed_origin != 0 {
            hashes::confirm_snapshot(context, confirmed_origin);
            return Ok(Response::new(pb::HashResponse::default()));
        }
        hashes::wait_for_revision(context, revision).await;
        Ok(Response::new(hashes::hash_at(context, revision).await?))
    }

    async fn files(
        &self,
        request: Request<pb::FilesRequest>,
    ) -> Result<Response<Self::FilesStream>, Status> {
        let connection = Arc::clone(connection_of(&request)?);
        let request = request.into_inner();
        let pb::FilesRequest { cluster_id, member_id, wants_tables, .. } = request;
        let context = &self.worker()?.context;
        let is_member =
            context.replica.status.members().iter().any(|member| member.id == member_id);
        if cluster_id != context.identity.cluster_id || !is_member {
            return Err(Status::permission_denied("only a member of this cluster gets its data"));
        }
        if request.reports_damage {
            handle_damage_report(context, member_id);
            return Ok(Response::new(Box::pin(tokio_stream::empty())));
        }
        let transfers = &self.shared.transfers;
        let parts = match request.has {
            // The caller has received some files before its connection broke. The transfer is
            // resumed even if the leader has changed, because the snapshot is still valid.
            Some(received) => transfers.resume(member_id, received)?,
            None => {
                snapshot_checks::prepare_to_send(context, &request)?;
                transfers.begin(context, member_id, wants_tables)?
            }
        };
        // The closure owns the handshake, so that it remains valid until the last part is sent.
        let handshake = connection.complete_handshake();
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
            self.latest_call.record(Call::To(dialled.to_string()));
        }
        let mut response = self.shared.introduction.lock().clone();
        response.level = LEVEL;
        // The caller requires this of a supported release (`api/transport/protocol.rs`).
        response.has_facts = true;
        if let Some(context) = self.shared.worker.get().map(|worker| &worker.context) {
            let caller = request.get_ref();
            introduction::add_own_state(context, &mut response);
            if check_handshake(&request).is_ok() {
                introduction::add_details_for_member(context, caller, &mut response);
                introduction::exchange_backoff(context, caller, &mut response);
            }
            introduction::add_member_list(context, &mut response);
            response.frames_taken = Some(self.shared.packet_streams.frames_taken(caller.member_id));
        }
        Ok(Response::new(response))
    }

    async fn packets(
        &self,
        request: Request<Streaming<pb::Frame>>,
    ) -> Result<Response<pb::PacketsEnd>, Status> {
        let connection = Arc::clone(connection_of(&request)?);
        let mut frames = request.into_inner();
        let hello = packet_streams::read_hello(&mut frames).await?;
        // The URLs are recorded even if the caller is refused below: a member that may be a copy
        // refuses all callers until a call has shown that it runs at the right address.
        if !hello.peer_urls.is_empty() {
            let cluster_id = hello.cluster_id;
            let peer_urls = hello.peer_urls.clone();
            self.latest_call.record(Call::From(CallingMember { cluster_id, peer_urls }));
        }
        let context = &self.worker()?.context;
        packet_streams::check_hello(context, &hello)?;

        // Both guards must live until the stream ends.
        let _verified = callers::verify(context, &hello, connection.address).await?;
        let _handshake = connection.complete_handshake();
        let ended = self.shared.packet_streams.receive(context, &hello, frames).await;
        if ended.is_err() {
            context.telemetry.metrics.peers.receive_failed(hello.from);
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
