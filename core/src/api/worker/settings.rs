//! Applies changed settings while core runs: from the sidecar, through the admin API, or from its
//! own file on SIGHUP.

use metastore_proto::config::{Change, ConfigError, Process, Settings, Variable, Warning};
use tonic::Status;

use super::context::{Context, Variables};
use super::state::Worker;

/// Variables on which the quota depends.
const QUOTA: [&str; 2] = ["METASTORE_QUOTA_BACKEND_BYTES", "METASTORE_DISK_CAPACITY_BYTES"];

impl Context {
    /// Applies the settings that may change without a restart. After a mistake, all old settings
    /// stay. If `read_pools` is `None` and core has no settings file, core reuses the variables that the
    /// sidecar sent last.
    fn change_settings(
        &self,
        read_pools: Option<Variables>,
    ) -> Result<(Change, Vec<Warning>), Vec<ConfigError>> {
        let mut handed = self.handed.lock();
        let has_file = self.settings().env_file.is_some();
        let read_pools = read_pools.or_else(|| handed.clone().filter(|_| !has_file));
        let (fresh, warnings) = (self.hooks.read)(read_pools.clone())?;
        *handed = read_pools;
        let change = self.settings().change_to(&fresh);
        let Settings { store, rates, traces, log, .. } = &change.settings;
        self.replica.quota.change(store.quota_backend_bytes, store.disk_capacity_bytes);
        self.admission.rates.change(rates);
        self.telemetry.traces.change(traces);
        (self.hooks.log_level)(log.level);
        self.set(change.settings.clone());
        Ok((change, warnings))
    }
}

impl Worker {
    /// Applies changed settings. Clears the alarm NOSPACE if the quota raised it and the data fits
    /// into the new quota.
    pub async fn reload_settings(
        &self,
        read_pools: Option<Variables>,
    ) -> Result<(Change, Vec<Warning>), Vec<ConfigError>> {
        let taken = self.context.change_settings(read_pools).inspect_err(|errors| {
            tracing::error!("the new settings have mistakes: the old ones stay in force");
            errors.iter().for_each(|error| tracing::warn!("{error}"));
        })?;
        let Change { now, later, lost, .. } = &taken.0;
        let is_own = |it: &&Warning| {
            Variable::find(&it.variable).is_some_and(|it| it.process.concerns(Process::Core))
        };
        lost.iter().filter(is_own).for_each(|warning| tracing::warn!("{warning}"));
        if !(now.is_empty() && later.is_empty()) {
            tracing::info!(?now, at_next_start = ?later, "settings were taken over");
        }
        let has_new_quota = now.iter().any(|name| QUOTA.contains(name));
        if let Some(command) = self.context.replica.quota.alarm_to_clear().filter(|_| has_new_quota)
        {
            let cleared: Result<_, Status> = self.propose(None, command).await;
            if let Err(status) = cleared {
                tracing::warn!(
                    error = status.message(),
                    "the alarm NOSPACE stays raised; run `etcdctl alarm disarm`"
                );
            }
        }
        Ok(taken)
    }
}
