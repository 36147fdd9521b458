//! Starts the tasks of the sidecar, and stops the sidecar after core has stopped.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::Bytes;
use metastore_settings::{PodSettings, Settings};
use prometheus::core::Collector;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info};

use crate::admin::client::SocketCore;
use crate::backup::{BackupState, Backups};
use crate::cli::app::grace::shutdown_grace;
use crate::cli::app::telemetry::Verbosity;
use crate::compaction::{CompactionMetrics, CompactionState, Scheduler};
use crate::disk::{DiskMetrics, DiskState, DiskWatch};
use crate::earlier_store::EarlierStoreWatch;
use crate::health::{Observation, Observer};
use crate::kubernetes::pod::{PodState, PodWatch};
use crate::kubernetes::scaling::{Reconciler, ScalingMetrics};
use crate::metrics::{CoreMetrics, Metrics, ProcessMetrics};
use crate::reload::core_settings::{CoreSettings, CoreSettingsMetrics, CoreVariables};
use crate::reload::{ReadEnvironment, ReloadMetrics, Reloader, Warnings};
use crate::report::{LastHour, Sampler};
use crate::server::guard::Guard;
use crate::server::router::router;
use crate::server::serve::{CONNECTIONS_MAX, serve};
use crate::server::state::AppState;
use crate::tunable::Tunable;
use crate::wall_clock::WallClock;

/// The pause before a task that panicked starts again.
const RESTART_DELAY: Duration = Duration::from_secs(1);
const CLOCK: WallClock = SystemTime::now;

/// The problems that a task has found, as messages for the operator.
type Findings = Arc<[String]>;

/// What `cli/serve.rs` has prepared.
pub struct Start {
    pub settings: Settings,
    pub warnings: Warnings,
    pub listener: TcpListener,
    pub verbosity: Verbosity,
    /// The receiver of SIGHUP. It is installed early, because an unhandled SIGHUP ends the process.
    pub hangup: Signal,
    /// Reads the settings again, for a reload.
    pub read_environment: ReadEnvironment,
}

/// Runs until SIGTERM or SIGINT, and then until core has ended, the grace period has passed, or a
/// second signal arrives. Fails only if the process cannot receive signals.
pub async fn run(start: Start) -> io::Result<()> {
    let mut stop = Stop::new()?;
    let grace = shutdown_grace(&start.settings);
    let (observation_sender, observed) = watch::channel(Observation::default());
    let backups = Backups::start(&start.settings, observed.clone());
    let _tasks = spawn(start, observation_sender, &observed, &backups);
    stop.signalled().await;
    backups.prepare_to_stop();
    if let Some(grace) = grace {
        linger(observed, grace, &mut stop).await;
    }
    backups.stop().await;
    Ok(())
}

/// Starts all tasks. Dropping the returned set ends them.
fn spawn(
    start: Start,
    observation_sender: watch::Sender<Observation>,
    observed: &watch::Receiver<Observation>,
    backups: &Backups,
) -> JoinSet<()> {
    let Start {
        settings,
        warnings: warnings_at_start,
        listener,
        verbosity,
        hangup,
        read_environment,
    } = start;
    let (tunable_sender, tunable) = watch::channel(Tunable::from(&settings));
    let (warnings_sender, warnings) = watch::channel(warnings_at_start.texts().collect());
    let mut spawner = Spawner {
        tasks: JoinSet::new(),
        families: backups.metrics.families(),
        socket: settings.admin.socket.clone(),
        tunable,
        observed: observed.clone(),
    };
    let disk = spawner.spawn_disk_watch(&settings.member.data_dir);
    spawner.spawn_observer(settings.sidecar.observe_interval, disk.clone(), observation_sender);
    let last_hour = spawner.spawn_sampler(&disk, &backups.state);
    let core_metrics = spawner.spawn_core_metrics();
    let compaction = spawner.spawn_compaction();
    let (core_settings_sender, settings_for_core) = watch::channel(None);
    let settings_findings = spawner.spawn_core_settings(&settings_for_core);
    let scaling_findings = spawner.spawn_scaling(settings.pod.as_ref());
    let pod = spawner.spawn_pod_watch(&settings);
    spawner.spawn_earlier_store_watch(&settings);
    spawner.spawn_process_metrics();

    let reloads = ReloadMetrics::default();
    spawner.families.extend(reloads.families());
    let set_log_level = Box::new(move |level| verbosity.set(level));
    let reloader = Reloader {
        current: settings,
        read_environment,
        hangup,
        tunable_sender,
        set_log_level,
        warnings: warnings_at_start,
        warnings_sender,
        core_settings_sender,
        metrics: reloads,
    };
    // The reloader owns the receiver of SIGHUP, so `spawn_supervised` cannot restart it.
    spawner.tasks.spawn(reloader.run());

    let Spawner { mut tasks, families, tunable, observed, .. } = spawner;
    let metrics = Arc::new(Metrics::new(families));
    let state = AppState {
        observed,
        tunable,
        disk,
        compaction,
        warnings,
        core_settings_warnings: settings_findings,
        scaling: scaling_findings,
        pod,
        backup: backups.state.clone(),
        core_metrics,
        hour: last_hour,
        metrics,
        clock: CLOCK,
    };
    spawn_http_server(&mut tasks, listener, state);
    tasks
}

/// Tells systemd that the sidecar is ready, and serves the probes, the metrics and the page.
fn spawn_http_server(tasks: &mut JoinSet<()>, listener: TcpListener, state: AppState) {
    if let Ok(address) = listener.local_addr() {
        info!(%address, "the sidecar serves probes, metrics and its page");
    }
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        tracing::warn!(%error, "the sidecar cannot tell systemd that it is ready");
    }
    let guard = Guard::default();
    let listener = Arc::new(listener);
    let router = router(state, &guard);
    spawn_supervised(tasks, "guard", move || guard.clone().tidy());
    spawn_supervised(tasks, "http", move || {
        serve(Arc::clone(&listener), router.clone(), CONNECTIONS_MAX)
    });
}

/// The inputs that several tasks share. Each method starts one task, and most return a receiver of
/// the state that the task publishes.
struct Spawner {
    tasks: JoinSet<()>,
    /// The metrics of all tasks.
    families: Vec<Box<dyn Collector>>,
    socket: PathBuf,
    tunable: watch::Receiver<Tunable>,
    observed: watch::Receiver<Observation>,
}

impl Spawner {
    fn spawn_observer(
        &mut self,
        interval: Duration,
        disk: watch::Receiver<DiskState>,
        publish: watch::Sender<Observation>,
    ) {
        let socket = self.socket.clone();
        let tunable = self.tunable.clone();
        spawn_supervised(&mut self.tasks, "observer", move || {
            let core = SocketCore::new(socket.clone());
            let tunable = tunable.clone();
            let disk = disk.clone();
            let low_disk = Box::new(move || disk.borrow().warning());
            Observer { core, interval, tunable, low_disk, publish: publish.clone() }.run()
        });
    }

    fn spawn_disk_watch(&mut self, directory: &Path) -> watch::Receiver<DiskState> {
        let (publish, disk) = watch::channel(DiskState::default());
        let directory = directory.to_owned();
        let observed = self.observed.clone();
        let tunable = self.tunable.clone();
        let metrics = DiskMetrics::default();
        self.families.extend(metrics.families());
        spawn_supervised(&mut self.tasks, "disk", move || {
            DiskWatch {
                directory: directory.clone(),
                observed: observed.clone(),
                tunable: tunable.clone(),
                clock: CLOCK,
                metrics: metrics.clone(),
                publish: publish.clone(),
            }
            .run()
        });
        disk
    }

    fn spawn_sampler(
        &mut self,
        disk: &watch::Receiver<DiskState>,
        backup: &watch::Receiver<BackupState>,
    ) -> watch::Receiver<LastHour> {
        let (publish, last_hour) = watch::channel(LastHour::starting(Instant::now()));
        let sampler = Sampler {
            observed: self.observed.clone(),
            disk: disk.clone(),
            backup: backup.clone(),
            publish,
        };
        spawn_supervised(&mut self.tasks, "history", move || sampler.clone().run());
        last_hour
    }

    fn spawn_core_metrics(&mut self) -> watch::Receiver<Bytes> {
        let (publish, core_metrics) = watch::channel(Bytes::new());
        let socket = self.socket.clone();
        spawn_supervised(&mut self.tasks, "core metrics", move || {
            let core = SocketCore::new(socket.clone());
            CoreMetrics { core, publish: publish.clone() }.run()
        });
        core_metrics
    }

    fn spawn_core_settings(
        &mut self,
        wanted: &watch::Receiver<Option<CoreVariables>>,
    ) -> watch::Receiver<Findings> {
        let (publish, findings) = watch::channel(Arc::from([]));
        let socket = self.socket.clone();
        let observed = self.observed.clone();
        let wanted = wanted.clone();
        let metrics = CoreSettingsMetrics::default();
        self.families.extend(metrics.families());
        spawn_supervised(&mut self.tasks, "core settings", move || {
            CoreSettings {
                core: SocketCore::new(socket.clone()),
                observed: observed.clone(),
                wanted: wanted.clone(),
                publish: publish.clone(),
                metrics: metrics.clone(),
            }
            .run()
        });
        findings
    }

    fn spawn_scaling(&mut self, pod: Option<&PodSettings>) -> watch::Receiver<Findings> {
        let (publish, findings) = watch::channel(Arc::from([]));
        let Some(pod) = pod.filter(|pod| pod.manage_members).cloned() else { return findings };
        let socket = self.socket.clone();
        let metrics = ScalingMetrics::default();
        self.families.extend(metrics.families());
        spawn_supervised(&mut self.tasks, "scaling", move || {
            let core = SocketCore::new(socket.clone());
            Reconciler {
                core,
                pod: pod.clone(),
                metrics: metrics.clone(),
                publish: publish.clone(),
            }
            .run()
        });
        findings
    }

    fn spawn_pod_watch(&mut self, settings: &Settings) -> watch::Receiver<PodState> {
        let (publish, state) = watch::channel(PodState::default());
        if let Some(watch) = PodWatch::new(settings, self.observed.clone(), publish) {
            spawn_supervised(&mut self.tasks, "pod", move || watch.clone().run());
        }
        state
    }

    fn spawn_earlier_store_watch(&mut self, settings: &Settings) {
        let watch = EarlierStoreWatch {
            settings: Arc::new(settings.clone()),
            observed: self.observed.clone(),
            tunable: self.tunable.clone(),
        };
        spawn_supervised(&mut self.tasks, "earlier store", move || watch.clone().run());
    }

    fn spawn_process_metrics(&mut self) {
        let metrics = ProcessMetrics::default();
        self.families.extend(metrics.families());
        spawn_supervised(&mut self.tasks, "own memory", move || metrics.clone().run());
    }

    fn spawn_compaction(&mut self) -> watch::Receiver<CompactionState> {
        let (publish, compaction) = watch::channel(CompactionState::default());
        let socket = self.socket.clone();
        let observed = self.observed.clone();
        let tunable = self.tunable.clone();
        let metrics = CompactionMetrics::default();
        self.families.extend(metrics.families());
        spawn_supervised(&mut self.tasks, "compaction", move || {
            Scheduler {
                core: SocketCore::new(socket.clone()),
                observed: observed.clone(),
                tunable: tunable.clone(),
                clock: CLOCK,
                metrics: metrics.clone(),
                publish: publish.clone(),
            }
            .run()
        });
        compaction
    }
}

/// Starts a task, and starts it again when it panics: a defect in one task must not stop the
/// probes.
fn spawn_supervised<F>(
    tasks: &mut JoinSet<()>,
    name: &'static str,
    make: impl Fn() -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    tasks.spawn(async move {
        loop {
            // A panic ends only the inner task. Its set aborts it when the outer task is dropped.
            let mut inner_task = JoinSet::new();
            inner_task.spawn(make());
            let ended = inner_task.join_next().await;
            error!(
                task = name,
                ?ended,
                "a task of the sidecar has failed and starts again; please report this bug"
            );
            sleep(RESTART_DELAY).await;
        }
    });
}

/// Waits until core has stopped, `grace` has passed, or a second signal arrives. The other tasks
/// keep answering probes meanwhile.
async fn linger(mut observed: watch::Receiver<Observation>, grace: Duration, stop: &mut Stop) {
    info!("the sidecar stops when core has stopped");
    let core_stops = timeout(grace, observed.wait_for(Observation::is_core_absent));
    tokio::select! {
        outcome = core_stops => match outcome {
            Ok(_) => info!("core has stopped"),
            Err(_) => info!(?grace, "core has not stopped within the grace period"),
        },
        () = stop.signalled() => info!("the sidecar stops before core: second signal"),
    }
}

/// Receives the signals that end the process.
pub(crate) struct Stop {
    terminate: Signal,
    interrupt: Signal,
}

impl Stop {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    pub(crate) async fn signalled(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_that_panics_is_started_again() {
        static STARTS: AtomicU32 = AtomicU32::new(0);
        let mut tasks = JoinSet::new();
        let (up, mut is_up) = watch::channel(false);
        spawn_supervised(&mut tasks, "test", move || {
            let up = up.clone();
            async move {
                assert!(STARTS.fetch_add(1, Ordering::Relaxed) > 1, "it panics twice");
                up.send_replace(true);
                std::future::pending::<()>().await;
            }
        });
        is_up.wait_for(|up| *up).await.unwrap();
        assert_eq!(STARTS.load(Ordering::Relaxed), 3);
    }
}
