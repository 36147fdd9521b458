//! Reloads changed settings while the sidecar runs: on SIGHUP, and when the file
//! METASTORE_ENV_FILE has changed. `core_settings.rs` sends core its variables.
//!
//! If the new settings have an error, all old settings stay in both processes. A setting that
//! cannot change at run time is reported, and takes effect at the next start.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use metastore_settings::{
    Change, ConfigError, LogLevel, Process, Settings, Variable, Warning, read_file,
};
use prometheus::core::Collector;
use prometheus::{IntCounterVec, IntGauge};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::metrics::families::{VALID, opts};
use crate::reload::core_settings::{CoreVariables, variables_for_core};
use crate::tunable::Tunable;
use crate::validate::report::concerns_the_sidecar;

/// How often the file is polled. Kubernetes itself takes a minute or two to update a mounted
/// ConfigMap.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What a read of the file has found.
#[derive(Debug, PartialEq, Eq)]
enum Content {
    Text(String),
    /// The file is not acceptable as text, for this reason.
    Invalid(String),
}

impl Content {
    fn is_blank(&self) -> bool {
        matches!(self, Self::Text(text) if text.trim().is_empty())
    }
}

/// Reads the environment and its file.
pub type ReadEnvironment = fn() -> Result<(Settings, Vec<Warning>), Vec<ConfigError>>;

/// The only task that changes settings.
pub struct Reloader<H> {
    pub current: Settings,
    pub read_environment: ReadEnvironment,
    pub hangup: H,
    /// Publishes the reloadable settings to the sidecar's other tasks.
    pub tunable_sender: watch::Sender<Tunable>,
    /// Changes the level of the sidecar's log.
    pub set_log_level: Box<dyn Fn(LogLevel) + Send>,
    pub warnings: Warnings,
    /// Publishes the warnings that the status page shows, one sentence each.
    pub warnings_sender: watch::Sender<Arc<[String]>>,
    /// Publishes core's variables to the task that sends them to core.
    pub core_settings_sender: watch::Sender<Option<CoreVariables>>,
    pub metrics: ReloadMetrics,
}

/// The warnings about the settings that are in effect. A refused reload does not change them.
pub struct Warnings {
    /// Warnings about the settings that were last read without an error.
    pub of_settings: Vec<Warning>,
    /// Warnings from the check of the machine, which runs only at startup. Each warning stays until
    /// its variable changes.
    pub of_machine: Vec<Warning>,
}

impl Warnings {
    /// The warnings that the sidecar shows, a sentence each.
    pub fn texts(&self) -> impl Iterator<Item = String> {
        let own = self.of_settings.iter().filter(|it| concerns_the_sidecar(it));
        own.chain(&self.of_machine).map(Warning::to_string)
    }
}

/// The source of SIGHUP. Tests pass a fake.
pub trait Hangup: Send + 'static {
    /// Returns at the next signal.
    fn next(&mut self) -> impl Future<Output = ()> + Send;
}

impl Hangup for tokio::signal::unix::Signal {
    async fn next(&mut self) {
        // `None`: no further signal can arrive.
        if self.recv().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

impl<H: Hangup> Reloader<H> {
    /// Runs until dropped.
    pub async fn run(mut self) {
        let file = self.current.env_file.clone();
        let mut last_content = read_content(file.as_deref()).await;
        // The file may have changed since the sidecar read its settings at startup. If so, forget
        // the content, so that the first poll triggers a reload.
        if last_content.is_some() && !self.is_current().await {
            last_content = None;
        }
        self.publish_for_core(last_content.as_ref());
        loop {
            let cause = tokio::select! {
                () = self.hangup.next() => {
                    if let Some(content) = read_content(file.as_deref()).await {
                        last_content = Some(content);
                    }
                    "SIGHUP"
                }
                content = wait_for_change(file.as_deref(), last_content.as_ref()) => {
                    last_content = Some(content);
                    "a change of METASTORE_ENV_FILE"
                }
            };
            // Read on another thread: this thread answers probes, and a network file system may
            // hang.
            match tokio::task::spawn_blocking(self.read_environment).await {
                Ok(Ok((fresh, warnings))) => {
                    let is_blank = last_content.as_ref().is_some_and(Content::is_blank);
                    self.apply(cause, &fresh, warnings, is_blank);
                    self.publish_for_core(last_content.as_ref());
                }
                Ok(Err(errors)) => self.refuse(cause, &errors),
                Err(error) => error!(cause, %error, "the sidecar cannot reload its settings"),
            }
        }
    }

    /// Whether the environment and its file still give the effective settings.
    async fn is_current(&mut self) -> bool {
        let read = tokio::task::spawn_blocking(self.read_environment).await;
        matches!(read, Ok(Ok((fresh, _))) if fresh.effective == self.current.effective)
    }

    /// Applies the new values of the sidecar's variables, and warns of those that require a
    /// restart. Core does the same for its own variables.
    ///
    /// A variable that has disappeared from the file is logged as a warning. If the whole file
    /// `is_blank`, which is probably a mistake, the status page shows these warnings too.
    fn apply(&mut self, cause: &str, fresh: &Settings, warnings: Vec<Warning>, is_blank: bool) {
        let Change { settings, now: mut applied, later: mut needs_restart, lost: disappeared } =
            self.current.change_to(fresh);
        self.warnings.of_settings = warnings;
        // A warning about the machine ends when its variable changes, even a variable of core.
        self.warnings.of_machine.retain(|it| !applied.contains(&it.variable.as_str()));
        // Core reports its own variables, so only the sidecar's are reported as changed here.
        applied.retain(|name| is_of_the_sidecar(name));
        needs_restart.retain(|name| is_of_the_sidecar(name));
        info!(cause, now = ?applied, at_next_start = ?needs_restart, "settings were reloaded");
        (self.set_log_level)(settings.log.level);
        for warning in &disappeared {
            warn!("{warning}");
        }
        self.tunable_sender.send_replace(Tunable::from(&settings));
        self.current = settings;
        self.metrics.count_applied();
        let restart_warnings = needs_restart.iter().map(|name| {
            format!("{name} has changed: the new value takes effect at the next start")
        });
        let mut shown: Vec<_> = restart_warnings.collect();
        if is_blank {
            shown.extend(disappeared.iter().map(Warning::to_public_string));
        }
        self.publish_warnings(shown);
    }

    /// Publishes core's variables from the file, if the file could be read.
    fn publish_for_core(&self, file: Option<&Content>) {
        if let Some(Content::Text(content)) = file {
            self.core_settings_sender.send_replace(Some(variables_for_core(content)));
        }
    }

    fn refuse(&mut self, cause: &str, errors: &[ConfigError]) {
        error!(cause, "the new settings have errors: the old ones stay in effect");
        self.metrics.count_refused();
        for error in errors {
            warn!("{error}");
        }
        let shown = errors.iter().map(ConfigError::to_public_string);
        self.publish_warnings(shown.map(|error| format!("not applied: {error}")));
    }

    /// Publishes the lasting warnings, followed by those that this reload has `found`.
    fn publish_warnings(&self, found: impl IntoIterator<Item = String>) {
        self.warnings_sender.send_replace(self.warnings.texts().chain(found).collect());
    }
}

fn is_of_the_sidecar(name: &str) -> bool {
    Variable::find(name).is_some_and(|it| it.process.concerns(Process::Sidecar))
}

/// Reads the file. Returns `None` if no file is configured or the file cannot be read, which
/// happens briefly while it is replaced.
async fn read_content(file: Option<&Path>) -> Option<Content> {
    let file = file?.to_owned();
    // A network file system may hang: then only this task waits.
    let result = tokio::task::spawn_blocking(move || read_file(&file)).await.ok()?;
    match result {
        Ok(text) => Some(Content::Text(text)),
        Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::InvalidInput) => {
            Some(Content::Invalid(error.to_string()))
        }
        Err(_) => None,
    }
}

/// Polls the file until its content differs from `last_content`, and returns the new content. Never
/// returns if no file is configured.
async fn wait_for_change(file: Option<&Path>, last_content: Option<&Content>) -> Content {
    if file.is_none() {
        return std::future::pending().await;
    }
    loop {
        sleep(POLL_INTERVAL).await;
        if let Some(content) = read_content(file).await
            && Some(&content) != last_content
        {
            return content;
        }
    }
}

/// The results of reloads. Clones share their values.
#[derive(Clone)]
pub struct ReloadMetrics {
    reloads: IntCounterVec,
    last_ok: IntGauge,
}

impl Default for ReloadMetrics {
    fn default() -> Self {
        let reloads = opts("config_reloads_total", "Reloads of the sidecar's settings, by result.");
        let reloads = IntCounterVec::new(reloads, &["result"]).expect(VALID);
        // Create both series, so that they are exported as 0 before the first reload.
        for result in ["taken", "refused"] {
            reloads.with_label_values(&[result]);
        }
        let last_ok = opts(
            "config_last_reload_successful",
            "Whether the newest settings are effective; 1 before the first change.",
        );
        let last_ok = IntGauge::with_opts(last_ok).expect(VALID);
        last_ok.set(1);
        Self { reloads, last_ok }
    }
}

impl ReloadMetrics {
    fn count_applied(&self) {
        self.reloads.with_label_values(&["taken"]).inc();
        self.last_ok.set(1);
    }

    fn count_refused(&self) {
        self.reloads.with_label_values(&["refused"]).inc();
        self.last_ok.set(0);
    }

    /// The collectors, for the caller to register once.
    pub fn families(&self) -> [Box<dyn Collector>; 2] {
        [Box::new(self.reloads.clone()), Box::new(self.last_ok.clone())]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ffi::OsString;
    use std::fs;
    use std::path::PathBuf;
    use std::sync::Mutex;

    use tokio::sync::mpsc;

    use super::*;

    impl Hangup for mpsc::Receiver<()> {
        async fn next(&mut self) {
            if self.recv().await.is_none() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// The variables that `read` returns. Tests of this module run one at a time.
    static VARIABLES: Mutex<BTreeMap<&str, &str>> = Mutex::new(BTreeMap::new());
    static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    fn read() -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
        let variables = VARIABLES.lock().unwrap().clone();
        let variables = variables.into_iter().map(|(k, v)| (OsString::from(k), OsString::from(v)));
        metastore_settings::read(variables, |_| Err(ErrorKind::NotFound.into()))
    }

    fn set(name: &'static str, value: &'static str) {
        VARIABLES.lock().unwrap().insert(name, value);
    }

    const OF_MACHINE: &str = "METASTORE_DISK_WARN_FREE: high; lower it";

    struct Bench {
        hangup: mpsc::Sender<()>,
        tunable: watch::Receiver<Tunable>,
        warnings: watch::Receiver<Arc<[String]>>,
        for_core: watch::Receiver<Option<CoreVariables>>,
        metrics: ReloadMetrics,
    }

    fn start() -> Bench {
        start_with(None)
    }

    fn start_with(env_file: Option<PathBuf>) -> Bench {
        VARIABLES.lock().unwrap().clear();
        let mut current = read().unwrap().0;
        current.env_file = env_file;
        let (hangup, signals) = mpsc::channel(1);
        let (tunable_sender, tunable) = watch::channel(Tunable::from(&current));
        let (warnings_sender, warnings) = watch::channel(Arc::from([]));
        let (core_settings_sender, for_core) = watch::channel(None);
        let metrics = ReloadMetrics::default();
        let reloader = Reloader {
            current,
            read_environment: read,
            hangup: signals,
            tunable_sender,
            set_log_level: Box::new(|_| {}),
            warnings: Warnings {
                of_settings: vec![Warning::of_name(
                    "METASTORE_LIVENESS_WINDOW",
                    "short",
                    "raise it",
                )],
                of_machine: vec![Warning::of_name("METASTORE_DISK_WARN_FREE", "high", "lower it")],
            },
            warnings_sender,
            core_settings_sender,
            metrics: metrics.clone(),
        };
        tokio::spawn(reloader.run());
        Bench { hangup, tunable, warnings, for_core, metrics }
    }

    impl Bench {
        async fn reload(&mut self) -> Vec<String> {
            self.hangup.send(()).await.unwrap();
            self.warnings.changed().await.unwrap();
            self.warnings.borrow_and_update().to_vec()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reloadable_setting_is_applied() {
        let _alone = ONE_AT_A_TIME.lock().await;
        let mut bench = start();
        set("METASTORE_KEEP_REVISIONS", "7");
        assert_eq!(bench.reload().await, [OF_MACHINE]);
        assert_eq!(bench.tunable.borrow().compaction.keep_revisions, 7);
        assert_eq!(bench.metrics.reloads.with_label_values(&["taken"]).get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_setting_that_needs_a_restart_is_reported_until_it_is_reverted() {
        let _alone = ONE_AT_A_TIME.lock().await;
        let mut bench = start();
        set("METASTORE_NAME", "other");
        for _ in 0..2 {
            let reported = bench.reload().await;
            assert!(
                reported.get(1).is_some_and(|it| it.starts_with("METASTORE_NAME has")),
                "{reported:?}"
            );
        }
        set("METASTORE_NAME", "");
        assert_eq!(bench.reload().await, [OF_MACHINE]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_warning_ends_when_its_variable_is_corrected() {
        let _alone = ONE_AT_A_TIME.lock().await;
        let mut bench = start();
        set("METASTORE_DISK_WARN_FREE", "15%");
        assert_eq!(bench.reload().await, [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_during_startup_is_applied() {
        let _alone = ONE_AT_A_TIME.lock().await;
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut bench = start_with(Some(file.path().to_owned()));
        set("METASTORE_KEEP_REVISIONS", "7");
        let applied = bench.tunable.wait_for(|it| it.compaction.keep_revisions == 7);
        tokio::time::timeout(2 * POLL_INTERVAL, applied).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn with_an_error_all_old_settings_stay() {
        let _alone = ONE_AT_A_TIME.lock().await;
        let mut bench = start();
        set("METASTORE_KEEP_REVISIONS", "7");
        set("METASTORE_LIVENESS_WINDOW", "soon");
        let reported = bench.reload().await;
        assert!(reported.iter().any(|it| it.contains("METASTORE_LIVENESS_WINDOW")), "{reported:?}");
        assert_eq!(bench.tunable.borrow().compaction.keep_revisions, 100_000);
        assert_eq!(bench.metrics.last_ok.get(), 0);
        set("METASTORE_LIVENESS_WINDOW", "90s");
        assert_eq!(bench.reload().await, [OF_MACHINE]);
        assert_eq!(bench.tunable.borrow().compaction.keep_revisions, 7);
        assert_eq!(bench.metrics.last_ok.get(), 1);
    }

    #[tokio::test]
    async fn core_gets_its_part_of_the_file_unless_that_has_errors() {
        let _alone = ONE_AT_A_TIME.lock().await;
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("settings");
        fs::write(&file, "METASTORE_RATE_LIMITS=Put=5").unwrap();
        let mut bench = start_with(Some(file.clone()));
        let mut text = async || {
            bench.for_core.changed().await.unwrap();
            bench.for_core.borrow_and_update().as_ref().unwrap()[0].text.clone()
        };
        assert_eq!(text().await, "Put=5");
        set("METASTORE_LIVENESS_WINDOW", "soon");
        fs::write(&file, "METASTORE_RATE_LIMITS=Put=6").unwrap();
        bench.hangup.send(()).await.unwrap();
        bench.warnings.changed().await.unwrap();
        set("METASTORE_LIVENESS_WINDOW", "90s");
        fs::write(&file, "METASTORE_RATE_LIMITS=Put=7").unwrap();
        bench.hangup.send(()).await.unwrap();
        assert_eq!(text().await, "Put=7");
    }

    #[tokio::test]
    async fn a_change_of_the_file_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("settings");
        fs::write(&file, "A=1").unwrap();
        let last_content = read_content(Some(&file)).await;
        assert_eq!(last_content, Some(Content::Text("A=1".to_owned())));
        // The file is missing for a moment when Kubernetes replaces it.
        fs::remove_file(&file).unwrap();
        assert_eq!(read_content(Some(&file)).await, None);
        fs::write(&file, "A=2").unwrap();
        let found = wait_for_change(Some(&file), last_content.as_ref()).await;
        assert_eq!(found, Content::Text("A=2".to_owned()));
    }
}
