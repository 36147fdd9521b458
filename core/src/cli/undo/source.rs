//! Finds the backups or the snapshot file from which `undo` reads the earlier state, if it does not
//! read the history of the running store. Such a source is first copied to a scratch directory.

use std::path::PathBuf;

use metastore_core::restore::{RestoreSource, Temporary};
use metastore_domain::{Fault, FaultKind};
use metastore_settings::Settings;

use super::arguments::{CommandWords, Undo};
use crate::cli::scratch;
use crate::cli::source_arguments::SourceArguments;

impl Undo {
    /// Returns the directory to which a source is copied: `--scratch`, or else the default.
    pub(super) fn copy_directory(&self) -> Result<PathBuf, Fault> {
        match &self.scratch {
            Some(directory) => Ok(directory.clone()),
            None => scratch::default_directory().map_err(with_chart_advice),
        }
    }

    /// Returns the source, and the temporary location for its copy. The source is `--from` if that
    /// is given, and otherwise the URL `own_backups`.
    pub(super) fn source(
        &self,
        own_backups: Option<String>,
    ) -> Result<(RestoreSource, Temporary), Fault> {
        let directory = self.copy_directory()?;
        let no_source_error = "only backups record times; name them with --from, or omit the time";
        let arguments = SourceArguments {
            source: self
                .from
                .clone()
                .or(own_backups)
                .ok_or_else(|| Fault::setting(no_source_error))?,
            to_time: self.to_time,
            to_revision: self.to_revision,
            identity: self.identity.clone(),
            skip_hash_check: self.skip_hash_check,
        };
        // The words of this command line before and after the source, for commands that are
        // suggested to the operator.
        let CommandWords { mut before, after } = self.words();
        before.push("--from".to_owned());
        let source = arguments.into_source(before, after)?;
        let temporary = scratch::temporary_for(&source, &directory).map_err(with_chart_advice)?;
        Ok((source, temporary))
    }

    /// Adds the advice to use `--from` if the cluster's own backups were used by default, and they
    /// are missing or corrupt.
    pub(super) fn with_advice_to_use_from(&self, fault: Fault) -> Fault {
        if self.from.is_none() && matches!(fault.kind, FaultKind::Corrupt | FaultKind::NoBackup) {
            return fault
                .with_remedy("for other backups, such as those before a restore, use --from");
        }
        fault
    }
}

/// In a pod, adds advice about the Helm chart to `fault`. By default, the chart gives core neither
/// access to the backups nor space for a copy.
pub(super) fn with_chart_advice(fault: Fault) -> Fault {
    if scratch::is_in_pod() {
        return fault
            .with_remedy("with the chart, set backup.allowUndo=true and use --scratch /scratch");
    }
    fault
}

/// Returns the URL of this cluster's backups, if backups are configured. It ends with the cluster
/// id, because after a restore the configured URL also contains the backups of earlier clusters.
pub(super) fn own_backups(settings: &Settings, cluster_id: u64) -> Option<String> {
    let url = settings.backup.url.as_ref()?.to_string();
    Some(format!("{}/{cluster_id:x}", url.trim_end_matches('/')))
}
