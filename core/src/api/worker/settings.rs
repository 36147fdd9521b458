//! Applies changed settings while core runs. The sidecar sends them through the admin API, or core
//! reads its own settings file again on SIGHUP.

use metastore_settings::{Change, ConfigError, Process, Settings, Variable, Warning};

use super::context::{Context, Variables};
use super::proposals::AS_MEMBER;
use super::state::Worker;
use crate::api::usage;

/// Variables on which the quota depends.
const QUOTA_VARIABLES: [&str; 2] =
    ["METASTORE_QUOTA_BACKEND_BYTES", "METASTORE_DISK_CAPACITY_BYTES"];

fn concerns_core(name: &str) -> bool {
    Variable::find(name).is_some_and(|it| it.process.concerns(Process::Core))
}

impl Context {
    /// Applies the settings that may change without a restart. After a configuration error, all old
    /// settings stay. If `variables` is `None` and core has no settings file, core reuses the
    /// variables that the sidecar sent last.
    fn change_settings(
        &self,
        variables: Option<Variables>,
    ) -> Result<(Change, Vec<Warning>), Vec<ConfigError>> {
        let mut last_sent = self.sidecar_variables.lock();
        let has_file = self.settings().env_file.is_some();
        let variables =
            if variables.is_none() && !has_file { last_sent.clone() } else { variables };
        let read_settings = &self.hooks.read;
        let (new_settings, warnings) = read_settings(variables.clone())?;
        *last_sent = variables;
        let mut change = self.settings().change_to(&new_settings);
        // The sidecar sends only the variables that concern core, so the sidecar's own variables
        // would wrongly be reported as changed. They are removed from all three lists: the changes
        // that apply now, those that apply at the next start, and the variables no longer set.
        change.now.retain(|name| concerns_core(name));
        change.later.retain(|name| concerns_core(name));
        change.lost.retain(|warning| concerns_core(&warning.variable));
        let Settings { store, rates, quotas, traces, log, .. } = &change.settings;
        self.replica.quota.change(store.quota_backend_bytes, store.disk_capacity_bytes);
        usage::quotas::apply(quotas, &self.replica.status);
        self.usage.quotas_changed();
        self.admission.rates.change(rates);
        self.telemetry.traces.change(traces);
        (self.hooks.log_level)(log.level);
        self.replace_settings(change.settings.clone());
        Ok((change, warnings))
    }
}

impl Worker {
    /// Applies changed settings. Clears the alarm NOSPACE if the quota raised it and the data fits
    /// into the new quota.
    pub async fn reload_settings(
        &self,
        variables: Option<Variables>,
    ) -> Result<(Change, Vec<Warning>), Vec<ConfigError>> {
        let (change, warnings) = match self.context.change_settings(variables) {
            Ok(reloaded) => reloaded,
            Err(errors) => {
                tracing::error!("the new settings have errors: the old ones stay in effect");
                errors.iter().for_each(|error| tracing::warn!("{error}"));
                return Err(errors);
            }
        };
        let Change { now, later, lost, .. } = &change;
        lost.iter().for_each(|warning| tracing::warn!("{warning}"));
        if !now.is_empty() || !later.is_empty() {
            tracing::info!(?now, at_next_start = ?later, "settings were reloaded");
        }
        if now.iter().any(|name| QUOTA_VARIABLES.contains(name)) {
            self.clear_quota_alarm().await;
        }
        Ok((change, warnings))
    }

    /// Clears the alarm NOSPACE if this member's quota has raised it, and the data fits now.
    /// Returns `false` only if the proposal that clears the alarm has failed.
    pub async fn clear_quota_alarm(&self) -> bool {
        let Some(command) = self.context.replica.quota.alarm_to_clear() else { return true };
        let cleared = self.propose(command, AS_MEMBER).await;
        if let Err(error) = &cleared {
            tracing::warn!(error = error.to_string(), "cannot clear the alarm NOSPACE now");
        }
        cleared.is_ok()
    }
}
