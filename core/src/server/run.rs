//! The life cycle of the process: it binds the ports, locks the data directory, opens the store,
//! replays the log, serves, and stops. A *fault* is an error that stops the member. After some
//! faults and some changes of the cluster, the process restarts by replacing itself.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints::Failpoint;
use metastore_settings::{Finding, Settings};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::cluster::leaving::{self, End};
use super::cluster::publishing::prepare_to_serve;
use super::cluster::{bootstrap, leadership, root};
use super::in_use::retry_while_in_use;
use super::maintenance::quota;
use super::net::listener::{self, Acceptor, BoundSockets};
use super::net::{serving, systemd, tls};
use super::open::{FirstMembers, Opening};
use super::pod::{leave, recover, set_aside, token};
use super::running::Running;
use super::signals::{Hangups, Signals};
use super::standby::{access, unwritten};
use super::start::second_store;
use super::start::steps::Start;
use super::{admin, limits, threads};
use crate::api::admin::compact_without_sidecar;
use crate::api::admin::observe::Process;
use crate::api::auth::Secrets;
use crate::api::limits::Budget;
use crate::api::worker::context::Hooks;
use crate::api::{Context, Identity, Worker, facts};
use crate::disk::faults::with_scarce_resource;
use crate::disk::private;
use crate::replica::{MemberStatus, Phase, Withheld};
use crate::store::directory::{Directory, Name};

/// The capacity of the channel in which threads report faults. The first fault ends the process.
const FAULTS: usize = 4;

/// Runs the member until a signal or a fault stops it. `warnings` are those about the settings.
pub fn run(
    settings: &Settings,
    secrets: &Secrets,
    warnings: &[Finding],
    hooks: Hooks,
) -> Result<(), Fault> {
    let runtime = threads::runtime(1)?;
    let outcome = runtime.block_on(async {
        let mut stop = Signals::new()?;
        let end = start_and_serve(settings, secrets, warnings, hooks, &mut stop).await?;
        // A stop signal that arrived in the meantime cancels a restart.
        let is_stopped = end == End::Stopped || stop.prepare_for_restart().await;
        Ok::<_, Fault>(if is_stopped { End::Stopped } else { end })
    });
    // Do not wait for the pool's threads: one may be stuck in disk I/O.
    runtime.shutdown_background();
    match outcome.map_err(|fault| with_scarce_resource(fault, &settings.member.data_dir))? {
        End::Stopped => Ok(()),
        End::Restart => {
            (hooks.flush_log)();
            // This replaces the process. It returns only if that fails.
            Err(leaving::restart())
        }
    }
}

/// Takes the member from its start to its stop, and returns how the process is to end.
async fn start_and_serve(
    settings: &Settings,
    secrets: &Secrets,
    warnings: &[Finding],
    hooks: Hooks,
    stop: &mut Signals,
) -> Result<End, Fault> {
    let hangups = Hangups::new()?;
    let status = Arc::new(MemberStatus::new());
    let limits = limits::Limits::raise_and_read(settings)?;
    let connections_max =
        limits.connections_max(serving::grpc_thread_count(settings.listen.serving_threads))?;
    report_limits(&status, &limits, settings, warnings);
    let memory_budget = start_trimming(limits.memory_bytes)?;
    tokio::spawn(systemd::follow_start(Arc::clone(&status)));

    // Bind the ports, and lock the data directory.
    let BoundSockets { for_clients, for_metrics } =
        retry_while_in_use(|| listener::bind(&settings.listen)).await?;
    let directory = retry_while_in_use(|| Directory::take(&settings.member.data_dir)).await?;
    private::tighten(directory.path());
    tls::start(settings)?;
    let (fault_sender, mut faults) = mpsc::channel(FAULTS);
    let admin = admin::start(settings, Arc::clone(&status))?;

    // Open the store. The admin API already responds meanwhile.
    let mut start = Start::new(Opening::new(settings, directory, Arc::clone(&status)));
    let directory = Arc::clone(&start.opening.directory);
    let started = tokio::select! {
        started = start.run() => started,
        () = stopped_while_starting(settings, &directory, stop) => return Ok(End::Stopped),
    };
    let restart_or_fail = |fault| start.after_fault(fault).map(|()| End::Restart);
    let (opened, peers) = match started {
        Ok(started) => started,
        Err(fault) => return restart_or_fail(fault),
    };
    // Reading the MANIFEST of an earlier release may have taken hundreds of megabytes.
    super::freed_memory::trim();
    let Identity { cluster_id, member_id } = opened.identity;
    let boot = opened.proposer.boot;
    let name = settings.member.name.clone();
    admin.service.set_identity(Process { boot, name, cluster_id, member_id });

    // Start the threads, which replay the log, and connect the admin API and the peers to them.
    status.update(|state| state.phase = Phase::Replaying);
    let running = match Running::start(settings, secrets, hooks, opened, &status, fault_sender) {
        Ok(running) => running,
        Err(fault) => return restart_or_fail(fault),
    };
    let admin_worker = running.workers.admin.clone();
    tokio::spawn(compact_without_sidecar(admin_worker.clone()));
    admin.connect(admin_worker.clone());
    let introduction = bootstrap::introduction(
        settings,
        &FirstMembers::of(settings),
        &directory.ensure_incarnation()?,
    );
    peers.connect(introduction, Arc::clone(&running.workers.peers));
    spawn_tasks(&admin_worker, &directory, hangups);
    let context = &admin_worker.context;
    memory_budget.get_or_init(|| Arc::clone(&context.admission.memory));

    // Serve the metrics at once, and clients as soon as the member is prepared.
    let threads = &running.workers.threads;
    let listen =
        |urls| listener::listen(urls, threads, context, connections_max, limits.memory_bytes);
    let metrics_acceptor = listen(for_metrics)?;
    let listen_for_clients = || listen(for_clients);
    let ended = tokio::select! {
        fault = leaving::when_duplicate(context, &directory) => Err(fault),
        fault = second_store::when_called(context, &directory) => Err(fault),
        ended = prepare_and_serve(&running, &directory, listen_for_clients, stop, &mut faults) => ended,
    };

    // Stop. After a fault, the threads are not waited for.
    drop(metrics_acceptor);
    let end = match ended {
        Ok(end) => end,
        Err(fault) => return restart_or_fail(fault),
    };
    if let Some(fault) = stop_threads(running, end, &mut faults).await {
        // Keep `end` even if the fault asks for a restart, so that a requested stop stays one.
        return restart_or_fail(fault).map(|_restart| end);
    }
    // Renew the stamp in the file `member`, so that older copies of it can be detected.
    directory.guard();
    Ok(end)
}

/// Starts the thread `trim`. The caller fills the returned cell with the clients' memory budget
/// once the member is running.
fn start_trimming(limit_bytes: Option<u64>) -> Result<Arc<OnceLock<Arc<Budget>>>, Fault> {
    let memory_budget = Arc::new(OnceLock::new());
    super::freed_memory::start(limit_bytes, Arc::clone(&memory_budget))?;
    Ok(memory_budget)
}

/// Shows the warnings about the settings and the limits, and records the memory limit.
fn report_limits(
    status: &MemberStatus,
    limits: &limits::Limits,
    settings: &Settings,
    warnings: &[Finding],
) {
    for warning in warnings.iter().chain(&limits.warnings(settings)) {
        limits::warn(status, warning);
    }
    status.update(|state| state.memory_limit = limits.memory_bytes.unwrap_or(0));
}

/// Returns when a signal ends the start, which may be interrupted at any moment.
async fn stopped_while_starting(settings: &Settings, directory: &Directory, stop: &mut Signals) {
    // A pod that is scaled away during its start must open its data to leave the cluster. So a pod
    // with data postpones the signal for a quarter of its time to leave, in which the start can
    // finish. A signal that arrives during the delay stays pending.
    let has = |name| directory.record(name).exists();
    let delay = match &settings.pod {
        Some(pod) if pod.manage_members && has(Name::Identity) && !has(Name::Rejoin) => {
            pod.leave_timeout / 4
        }
        _ => Duration::ZERO,
    };
    sleep(delay).await;
    stop.recv().await;
    tracing::info!("core stops before its data is open");
}

/// Starts the tasks of the main thread that run as long as the process.
fn spawn_tasks(worker: &Arc<Worker>, directory: &Arc<Directory>, hangups: Hangups) {
    let context = &worker.context;
    // The pod belongs to a cluster now, so its restore token must not restore a backup later.
    token::use_up(&context.settings(), &context.replica.status);
    tokio::spawn(follow_hangups(hangups, Arc::clone(worker)));
    tokio::spawn(quota::follow(Arc::clone(worker), Arc::clone(directory)));
    tokio::spawn(Arc::clone(worker).keep_tokens());
    tokio::spawn(Arc::clone(context).watch_readiness());
    tokio::spawn(Arc::clone(context).run_housekeeping());
    tokio::spawn(facts::sample(Arc::clone(context)));
    tokio::spawn(leadership::transfer_voluntarily(Arc::clone(context)));
    tokio::spawn(set_aside::watch(Arc::clone(context)));
}

/// Waits until the member can serve, and then serves clients until the process is to end.
async fn prepare_and_serve(
    running: &Running,
    directory: &Arc<Directory>,
    listen: impl FnOnce() -> Result<Acceptor, Fault>,
    stop: &mut Signals,
    faults: &mut mpsc::Receiver<Fault>,
) -> Result<End, Fault> {
    let worker = &running.workers.admin;
    let prepared = async {
        prepare_to_serve(running, directory).await?;
        Failpoint::BeforeServing.reach();
        let root_worker = Arc::clone(worker);
        let root_password = running.root_password.clone();
        let add_root = async move {
            if let Some(password) = root_password {
                root::ensure(&root_worker, password).await;
            }
        };
        // A cluster that was never written may have to refuse its clients. This then postpones
        // `add_root`, because the new user would count as a write.
        unwritten::refuse_clients_if_copy_expected(worker, add_root).await;
        access::decide_before_serving(&worker.context).await;
        listen()
    };
    tokio::select! {
        Some(fault) = faults.recv() => Err(fault),
        _ = stop.recv() => Ok(End::Stopped),
        fault = leaving::when_removed(&worker.context) => Err(fault),
        acceptor = prepared => serve_until_end(&worker.context, acceptor?, stop, faults).await,
    }
}

/// Serves clients until the process is to end, and then transfers the leadership to another member.
async fn serve_until_end(
    context: &Arc<Context>,
    acceptor: Acceptor,
    stop: &mut Signals,
    faults: &mut mpsc::Receiver<Fault>,
) -> Result<End, Fault> {
    context.replica.status.update(|state| state.phase = Phase::Serving);
    for url in &context.settings().listen.metrics_urls {
        tracing::info!(url = %url.text, "serving metrics");
    }
    let end = tokio::select! {
        biased;
        never = announce_readiness(context) => match never {},
        Some(fault) = faults.recv() => return Err(fault),
        _ = stop.recv() => End::Stopped,
        // The member must install a snapshot, or was removed from the cluster.
        end = leaving::when_must_end(context) => end?,
        // A recovery was requested, and the majority is lost.
        requested = recover::request_when_due(context) => requested.map(|()| End::Restart)?,
    };
    if end == End::Stopped {
        systemd::stopping();
    }
    context.replica.status.update(|state| state.phase = Phase::Draining);
    tracing::info!("core is stopping: it finishes the requests that it has");
    leaving::transfer_leadership(context).await;
    drop(acceptor);
    Ok(end)
}

/// If catching up takes longer than this, the member logs that it is catching up.
const CATCH_UP_UNLOGGED: Duration = Duration::from_secs(1);

/// Tells systemd and the log when this member has caught up, or has found no leader.
async fn announce_readiness(context: &Context) -> Infallible {
    let caught_up = || context.until(|state| !state.is_catching_up());
    if timeout(CATCH_UP_UNLOGGED, caught_up()).await.is_err() {
        tracing::info!("{}", Withheld::CatchingUp);
        caught_up().await;
    }
    systemd::ready();
    for url in context.settings().listen.for_clients() {
        tracing::info!(url = %url.text, "ready to serve client requests");
    }
    std::future::pending().await
}

/// The grace period of a member that restarts to install a snapshot. It applies no entries, so
/// writes and linearizable reads cannot finish, and waiting for them would only delay the restart.
const GRACE_WHEN_BEHIND: Duration = Duration::from_millis(500);

/// Stops the threads. If a fault occurs meanwhile, returns it at once, because the failed thread
/// may never end.
async fn stop_threads(
    running: Running,
    end: End,
    faults: &mut mpsc::Receiver<Fault>,
) -> Option<Fault> {
    let context = Arc::clone(&running.workers.admin.context);
    let mut grace = context.settings().listen.shutdown_grace;
    if end == End::Restart && context.replica.status.state().is_behind {
        grace = grace.min(GRACE_WHEN_BEHIND);
    }
    let leave = async {
        if end == End::Stopped {
            leave::settle(&context).await;
        }
    };
    tokio::select! {
        // A thread reports its fault before it ends. So if both branches are ready, the fault wins.
        biased;
        Some(fault) = faults.recv() => Some(fault),
        () = running.stop(grace, leave) => {
            tracing::info!("core has stopped");
            None
        }
    }
}

/// Applies changed settings when a person or a script sends SIGHUP.
async fn follow_hangups(mut hangups: Hangups, worker: Arc<Worker>) {
    while hangups.next().await {
        // The result is in the log already.
        drop(worker.reload_settings(None).await);
    }
}
