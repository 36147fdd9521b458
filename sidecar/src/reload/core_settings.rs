//! Sends core the variables that concern it from the settings file, METASTORE_ENV_FILE. This
//! happens after each start of core and after each change of the file. Core accepts either all of
//! the variables or none, and the sidecar warns of settings that have not taken effect.

use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use metastore_messages::admin::{ConfigureResponse, Setting};
use metastore_settings::{Process, ValueSource, escape_unprintable};
use prometheus::IntGauge;
use prometheus::core::Collector;
use tokio::select;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::Code;
use tracing::{info, warn};

use crate::admin::client::{CoreClient, CoreError};
use crate::health::Observation;
use crate::metrics::families::{VALID, opts};

/// The pause before core is asked again. It is short, because core applies no rate limits until it
/// has its settings.
const RETRY: Duration = Duration::from_millis(100);

/// The variables in the file that concern core.
pub type CoreVariables = Arc<[Setting]>;

/// Extracts core's variables from the file's content. Ignores the sidecar's environment: core
/// applies its own environment, which may set a different log level. Leaves out secrets, which
/// core reads only at its start.
pub fn variables_for_core(content: &str) -> CoreVariables {
    // Run the usual settings parser on a fake environment, whose only variable names a fake file
    // with this content.
    const FAKE_PATH: &str = "the file";
    let environment = [("METASTORE_ENV_FILE".into(), FAKE_PATH.into())];
    // Any other file, such as a YAML configuration, reads as empty, because core reads that file
    // itself.
    let read_file = |path: &Path| Ok(if path == FAKE_PATH { content } else { "" }.to_owned());
    let review = metastore_settings::review(environment, read_file);
    let all = review.settings.effective.iter();
    let given = all.filter(|it| it.source == ValueSource::EnvFile && !it.variable.is_secret());
    let for_core = given.filter(|it| it.variable.process.concerns(Process::Core));
    for_core.map(|it| Setting { name: it.name().to_owned(), text: it.text().to_owned() }).collect()
}

/// The only task that changes the settings of core.
pub struct CoreSettings<C> {
    pub core: C,
    pub observed: watch::Receiver<Observation>,
    /// The settings that core should have. With `None`, the sidecar has no file, and core keeps its
    /// settings.
    pub wanted: watch::Receiver<Option<CoreVariables>>,
    /// Publishes warnings about settings that have not taken effect in core, one sentence each.
    pub publish: watch::Sender<Arc<[String]>>,
    pub metrics: CoreSettingsMetrics,
}

/// Settings to send, and the boot id of the core process that they are for.
#[derive(Clone, PartialEq)]
struct Delivery {
    boot_id: u64,
    settings: CoreVariables,
}

impl<C: CoreClient> CoreSettings<C> {
    /// Runs until dropped.
    pub async fn run(mut self) {
        let mut delivered = None;
        loop {
            let delivery = self.next_delivery(delivered.as_ref()).await;
            match self.core.configure(delivery.settings.to_vec()).await {
                Ok(response) => {
                    let is_effective = response.mistakes.is_empty();
                    self.publish_result(is_effective, &warnings_of(&delivery.settings, &response));
                    delivered = Some(delivery);
                }
                Err(error) => {
                    self.warn_not_applied(&error);
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// Waits until the running core or the settings differ from `delivered`, and returns what to
    /// send.
    async fn next_delivery(&mut self, delivered: Option<&Delivery>) -> Delivery {
        loop {
            if let Some(delivery) = self.current_delivery()
                && Some(&delivery) != delivered
            {
                return delivery;
            }
            select! {
                Ok(()) = self.observed.changed() => {}
                Ok(()) = self.wanted.changed() => {}
                // Both senders are dropped: the sidecar is stopping.
                else => pending::<()>().await,
            }
        }
    }

    /// The settings for the running core. Returns `None` if there is no file, if core is not
    /// running, or if core has no boot id yet because it has not read its data directory.
    fn current_delivery(&mut self) -> Option<Delivery> {
        let observation = self.observed.borrow_and_update();
        let process = observation.response().and_then(|response| response.process.as_ref());
        let boot_id = process.map(|process| process.boot_id).filter(|id| *id != 0)?;
        let settings = self.wanted.borrow_and_update().clone()?;
        (!observation.is_core_absent()).then_some(Delivery { boot_id, settings })
    }

    fn publish_result(&self, is_effective: bool, warnings: &[String]) {
        self.metrics.applied.set(is_effective.into());
        if is_effective {
            info!("core has applied its settings from METASTORE_ENV_FILE");
        }
        for warning in warnings {
            warn!("{warning}");
        }
        self.publish.send_replace(warnings.into());
    }

    /// Warns that a call of `Configure` failed, unless core is absent or starting: core refuses the
    /// settings until its store is open.
    fn warn_not_applied(&self, error: &CoreError) {
        if let CoreError::Absent | CoreError::Refused { code: Code::Unavailable, .. } = error {
            return;
        }
        let warning = format!("core has not applied its settings yet: {error}");
        // The call is retried often, so the same warning is not logged again.
        if self.publish.borrow().first() != Some(&warning) {
            self.publish_result(false, &[warning]);
        }
    }
}

/// Converts core's response to warnings: errors, settings that require a restart, settings that
/// core's environment overrides, and core's own warnings.
fn warnings_of(settings: &[Setting], response: &ConfigureResponse) -> Vec<String> {
    let errors = response.mistakes.iter();
    let errors =
        errors.map(|it| format!("core keeps its old settings: {}", escape_unprintable(it)));
    let later = response.at_next_start.iter().map(|name| {
        format!(
            "{} has changed: the new value takes effect at core's next start",
            escape_unprintable(name)
        )
    });
    // If core has accepted the file but uses another value, its own environment sets that value.
    let is_overridden = |given: &&Setting| {
        let effective = response.in_force.iter().find(|it| it.name == given.name);
        response.mistakes.is_empty() && effective.is_some_and(|it| it.text != given.text)
    };
    let overridden = settings.iter().filter(is_overridden).map(|Setting { name, .. }| {
        format!("{name} of METASTORE_ENV_FILE has no effect: core's own environment sets it")
    });
    let warnings = response.warnings.iter().map(|it| escape_unprintable(it));
    errors.chain(later).chain(overridden).chain(warnings).collect()
}

/// Whether core has the settings. Clones share the value.
#[derive(Clone)]
pub struct CoreSettingsMetrics {
    applied: IntGauge,
}

impl Default for CoreSettingsMetrics {
    fn default() -> Self {
        let applied = opts(
            "config_taken_by_core",
            "Whether core has applied its settings from METASTORE_ENV_FILE; 1 without such a file.",
        );
        let applied = IntGauge::with_opts(applied).expect(VALID);
        applied.set(1);
        Self { applied }
    }
}

impl CoreSettingsMetrics {
    /// The collector, for the caller to register once.
    pub fn families(&self) -> [Box<dyn Collector>; 1] {
        [Box::new(self.applied.clone())]
    }
}

#[cfg(test)]
#[path = "core_settings_tests.rs"]
mod tests;
