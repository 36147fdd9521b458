//! The running member: what its threads share, in which order they start, and how they stop.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_settings::{MetricsDetail, Secret, Settings};
use tokio::sync::{mpsc, watch};

use super::consensus::{self, Consensus};
use super::limits::client_memory;
use super::maintenance::upkeep::{self, Upkeep};
use super::maintenance::{stall, traces, usage, warm};
use super::net::serving;
use super::open::Opened;
use super::standby;
use crate::api::auth::Secrets;
use crate::api::limits::Budget;
use crate::api::telemetry::metrics::Metrics;
use crate::api::telemetry::traces::{Exporter, Traces};
use crate::api::worker::context::Hooks;
use crate::api::{Context, Freed, Parts, ReadRounds, Reclaim, ReplicaHandles};
use crate::replica::{Inbox, MemberStatus, Reader};
use crate::store::Store;

/// The handles of the threads of a member whose data is open.
pub(super) struct Running {
    pub workers: serving::Workers,
    /// Becomes true when the log is replayed.
    pub is_recovered: watch::Receiver<bool>,
    pub root_password: Option<Secret>,
    inbox: Arc<Inbox>,
    upkeep: Arc<Upkeep>,
    consensus: JoinHandle<()>,
    usage: JoinHandle<()>,
    standby: tokio::task::JoinHandle<()>,
    store: Store,
}

/// How the last steps of a stop have ended.
struct Stopped {
    has_consensus_panicked: bool,
    flushed: Result<(), Fault>,
}

impl Running {
    pub(super) fn start(
        settings: &Settings,
        secrets: &Secrets,
        hooks: Hooks,
        opened: Opened,
        status: &Arc<MemberStatus>,
        faults: mpsc::Sender<Fault>,
    ) -> Result<Self, Fault> {
        let store = opened.store.clone();
        let Opened { replica, inbox, .. } = opened;
        // The upkeep thread reports on this channel up to which revision it has freed the space of
        // compacted history.
        let freed_at_start = Freed { revision: status.compacted(), ..Freed::default() };
        let (freed_sender, freed_receiver) = watch::channel(freed_at_start);
        let is_extensive = settings.metrics == MetricsDetail::Extensive;
        let metrics = Metrics::new(is_extensive, opened.identity.member_id)
            .map_err(|error| Fault::unusable(format!("cannot register metrics: {error}")))?;
        let (tracer, outgoing_spans) = Traces::new(&settings.traces, metrics.spans.clone());
        let handles = ReplicaHandles {
            proposer: opened.proposer,
            status: Arc::clone(status),
            inbox: Arc::clone(&inbox),
            leases: opened.leases,
            quota: opened.quota,
            reader: reader(&store, status, &faults),
            reads: ReadRounds::default(),
            reclaim: Reclaim::new(freed_receiver),
        };
        let context = Arc::new(Context::new(Parts {
            identity: opened.identity,
            settings: settings.clone(),
            hooks,
            replica: handles,
            auth: Arc::clone(&secrets.authenticator),
            metrics,
            traces: tracer,
            memory: Budget::new(client_memory(settings)),
        }));

        traces::start(&context, Exporter::new(outgoing_spans, settings.member.name.clone()))?;
        tokio::spawn(stall::watch(Arc::clone(status), store.clone(), faults.clone()));
        tokio::spawn(Arc::clone(&context).run_lease_clock());
        let workers = serving::start(settings.listen.serving_threads, &context)?;
        let upkeep = upkeep::start(&context, store.clone(), freed_sender, faults.clone())?;
        let usage = usage::start(&context, store.clone(), workers.grpc.clone())?;
        let standby = tokio::spawn(standby::supervise(Arc::clone(&workers.admin), faults.clone()));
        let (recovered, is_recovered) = watch::channel(false);
        let consensus = consensus::start(Consensus {
            replica,
            inbox: Arc::clone(&inbox),
            mailboxes: workers.mailboxes.clone(),
            upkeep: Arc::clone(&upkeep),
            context,
            heartbeat_interval: settings.raft.heartbeat_interval,
            recovered,
            faults,
        })?;
        // Read as many bytes into the page cache as the clients' memory budget allows. The page
        // cache can use whatever the clients leave free.
        warm::start(&store, client_memory(settings) as u64);

        let root_password = secrets.root_password.clone();
        Ok(Self {
            workers,
            is_recovered,
            root_password,
            inbox,
            upkeep,
            consensus,
            usage,
            standby,
            store,
        })
    }

    /// Stops the member. First waits up to `grace` for the requests under way, and then runs
    /// `after_clients`, during which raft still works. Finally refuses new proposals, ends the
    /// threads, and flushes the store and the traces.
    pub(super) async fn stop(self, grace: Duration, after_clients: impl Future<Output = ()>) {
        let context = Arc::clone(&self.workers.admin.context);
        context.usage.stop();
        self.workers.stop(grace).await;
        wait_for_stored_log(&context.replica.status).await;
        after_clients.await;
        self.standby.abort();
        self.inbox.close();
        self.upkeep.stop();
        let stopping = tokio::task::spawn_blocking(move || {
            let has_consensus_panicked = self.consensus.join().is_err();
            // A panic of that thread is in the log already.
            drop(self.usage.join());
            Stopped { has_consensus_panicked, flushed: self.store.engine().flush() }
        });
        match stopping.await {
            Ok(Stopped { has_consensus_panicked: true, .. }) | Err(_) => {
                tracing::error!("the consensus thread panicked");
            }
            Ok(Stopped { flushed: Err(fault), .. }) => {
                tracing::error!(
                    "the last flush failed, so the next start replays the log: {fault}"
                );
            }
            Ok(Stopped { flushed: Ok(()), .. }) => {}
        }
        context.telemetry.traces.flush().await;
    }
}

/// Waits until the sidecar has uploaded the last log entries to the backups. There is no wait if no
/// sidecar is uploading.
async fn wait_for_stored_log(status: &MemberStatus) {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let stored = async {
        status.stored_log.final_upload.begin_waiting();
        while status.stored_log.final_upload.is_pending(crate::clock::monotonic_ms()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    if tokio::time::timeout(TIMEOUT, stored).await.is_err() {
        tracing::warn!("core stops although the sidecar may not have stored the last writes");
    }
}

/// A reader that stops the member when a read fails.
fn reader(store: &Store, status: &Arc<MemberStatus>, faults: &mpsc::Sender<Fault>) -> Reader {
    let faults = faults.clone();
    Reader::new(store.clone(), Arc::clone(status)).with_fault_hook(move |fault| {
        // If the channel is full, another fault stops the member.
        let _sent = faults.try_send(fault.clone());
    })
}
