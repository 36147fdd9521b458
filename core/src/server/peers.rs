//! The thread `peers`: serves the port for other members (`peer_port.rs`), and keeps a *link*,
//! which is an outgoing connection, to each of them. It also runs the background checks of a
//! cluster. On a large machine, several threads of that name share this work.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::peer::Introduction;
use metastore_settings::Settings;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::cluster::{block_check, hash_check, relocation, resync};
use super::net::serving;
use super::net::sockets::Bound;
use super::peer_port;
use super::threads::spawn_serving_on_threads;
use crate::api::Worker;
use crate::api::peer::{LatestCall, PeerService, keep_link, watch_disks};

/// How often the thread checks whether the list of members has changed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// There is one peer thread for this many threads that serve clients, and always at least one. By
/// default, half of the processors serve clients, so a second peer thread requires eight.
const SERVING_THREADS_PER_PEER_THREAD: usize = 2;
/// More threads would be idle: a connection uses one thread at a time, and the leader of five
/// members sends on four connections.
const THREADS_MAX: usize = 4;
/// Threads for work that blocks, such as a hash of all keys.
const BLOCKING_THREADS: usize = 4;

/// The service, and the channel through which its thread gets its worker.
pub(crate) struct PeerThread {
    pub service: PeerService,
    worker: oneshot::Sender<Arc<Worker>>,
}

impl PeerThread {
    /// Gives the thread its worker once the data is open. The thread then starts to connect to the
    /// other members. `introduction` is what this member tells them about itself.
    pub(super) fn connect(self, introduction: Introduction, worker: Arc<Worker>) {
        let peers = &worker.context.peers;
        let settings = worker.context.settings();
        // If the peer URL is only stored and not configured, this directory may be a copy on
        // another host. The member is then *unconfirmed*: it opens no link until an incoming call
        // shows that it is in its original place.
        peers.set_unconfirmed(settings.has_stored_peer_urls());
        // *Former* URLs may lead to the cluster from which this directory was copied, and are not
        // dialled. No member list is passed, so the id that would find this member in it is 0.
        peers.set_former_urls(relocation::former_urls_at_start(&settings, 0, &[]));
        // These are the URLs with which the cluster was bootstrapped.
        let first_urls = introduction.agreed_members.iter().flat_map(|it| it.peer_urls.clone());
        peers.first_urls.get_or_init(|| first_urls.collect());
        self.service.attach_worker(introduction, Arc::clone(&worker));
        // Sending cannot fail, because the thread lives as long as the process.
        drop(self.worker.send(worker));
    }
}

/// Starts the thread. `sockets` are bound already if there are other members; otherwise the port is
/// taken when the first one is added.
pub(super) fn start(
    settings: &Settings,
    calls: LatestCall,
    sockets: Vec<Bound>,
) -> Result<PeerThread, Fault> {
    let service = PeerService::new(calls);
    let (worker, worker_receiver) = oneshot::channel::<Arc<Worker>>();
    let thread_service = service.clone();
    let settings = settings.clone();
    let serving_threads = serving::grpc_thread_count(settings.listen.serving_threads);
    let threads = (serving_threads / SERVING_THREADS_PER_PEER_THREAD).min(THREADS_MAX);
    spawn_serving_on_threads("peers".to_owned(), threads, BLOCKING_THREADS, move |runtime| {
        runtime.block_on(async {
            let is_port_bound = !sockets.is_empty();
            if is_port_bound {
                tokio::spawn(peer_port::serve(thread_service.clone(), sockets));
            }
            // This fails only when the process ends.
            if let Ok(worker) = worker_receiver.await {
                tokio::spawn(Arc::clone(&worker).dispatch_mail());
                spawn_cluster_checks(&worker, &settings);
                maintain_links(worker, thread_service, settings, is_port_bound).await;
            }
        });
    })?;
    Ok(PeerThread { service, worker })
}

/// Starts the background tasks that watch the disks, check the data for corruption, and record
/// when data that came from a snapshot has been confirmed.
fn spawn_cluster_checks(worker: &Arc<Worker>, settings: &Settings) {
    tokio::spawn(watch_disks(Arc::clone(&worker.context)));
    let check_interval = settings.raft.corrupt_check_time;
    tokio::spawn(hash_check::run(Arc::clone(worker), check_interval));
    tokio::spawn(block_check::run(Arc::clone(&worker.context), check_interval));
    tokio::spawn(resync::remove_origin_when_confirmed(Arc::clone(&worker.context)));
}

/// Keeps a link to each other member as the member list changes. Never returns.
async fn maintain_links(
    worker: Arc<Worker>,
    service: PeerService,
    settings: Settings,
    mut is_port_bound: bool,
) {
    let context = &worker.context;
    let mut linked_members = Arc::default();
    let mut must_start_confirmation = context.peers.is_unconfirmed();
    let mut was_caught_up = false;
    loop {
        let has_caught_up = context.replica.status.state().has_caught_up;
        let members = context.replica.status.members();
        let is_update_requested = context.peers.take_url_update_request();
        if is_update_requested || !Arc::ptr_eq(&members, &linked_members) {
            let removed = Arc::clone(&context.replica.status.state().removed);
            let mut urls = context.view().urls_to_dial();
            urls.retain(|id, _| !removed.contains(id));
            // A working link survives a change of the other member's URLs, but only if this member
            // had caught up in the previous round. Otherwise the link may stem from an outdated
            // member list, and lead to an abandoned data directory.
            let keeps_working_links = was_caught_up;
            let peers_without_link = context.peers.set_members(urls, keeps_working_links);
            for peer in peers_without_link {
                tokio::spawn(keep_link(Arc::clone(&worker), peer));
            }
            if members.len() > 1 && !is_port_bound {
                peer_port::bind_late(&service, &settings).await;
                is_port_bound = true;
            }
            // An unconfirmed member now waits for the call that confirms its place. This must
            // follow the binding of the port, because the members that it calls will call back at
            // once.
            if members.len() > 1 && must_start_confirmation {
                must_start_confirmation = false;
                tokio::spawn(relocation::confirm_place(
                    Arc::clone(context),
                    service.latest_call.clone(),
                ));
            }
            linked_members = members;
        }
        was_caught_up = has_caught_up;
        sleep(POLL_INTERVAL).await;
    }
}
