//! The sources of `undo` other than the running store's history.

use std::path::PathBuf;

use metastore_core::restore::{RestoreSource, Temporary};
use metastore_domain::{Fault, FaultKind};
use metastore_settings::Settings;

use super::arguments::Undo;
use crate::cli::restore::SourceArguments;
use crate::cli::scratch;

impl Undo {
    /// The directory for the copy of a source.
    pub(super) fn copy_directory(&self) -> Result<PathBuf, Fault> {
        match &self.scratch {
            Some(directory) => Ok(directory.clone()),
            None => scratch::default_directory().map_err(naming_the_chart),
        }
    }

    /// The source in `--from`, or else `own_backups`, and the directory for its copy.
    pub(super) fn source(
        &self,
        own_backups: Option<String>,
    ) -> Result<(RestoreSource, Temporary), Fault> {
        let directory = self.copy_directory()?;
        let missing = "only backups record times; name them with --from, or omit the time";
        let arguments = SourceArguments {
            source: self.from.clone().or(own_backups).ok_or_else(|| Fault::setting(missing))?,
            to_time: self.to_time,
            to_revision: self.to_revision,
            identity: self.identity.clone(),
            skip_hash_check: self.skip_hash_check,
        };
        let (mut before, rest) = self.words();
        before.push("--from".to_owned());
        let source = arguments.into_source(before, rest)?;
        let temporary = scratch::temporary_for(&source, &directory).map_err(naming_the_chart)?;
        Ok((source, temporary))
    }

    /// For a fault of a source that the operator has not named.
    pub(super) fn naming_other_backups(&self, fault: Fault) -> Fault {
        if self.from.is_none() && matches!(fault.kind, FaultKind::Corrupt | FaultKind::NoBackup) {
            return fault
                .with_remedy("for other backups, such as those before a restore, use --from");
        }
        fault
    }
}

/// By default, the chart gives core neither access to the backups nor space for a copy.
pub(super) fn naming_the_chart(fault: Fault) -> Fault {
    if scratch::is_in_pod() {
        return fault
            .with_remedy("with the chart, set backup.allowUndo=true and use --scratch /scratch");
    }
    fault
}

/// After a restore, the URL also contains the backups of earlier clusters.
pub(super) fn own_backups(settings: &Settings, cluster_id: u64) -> Option<String> {
    let url = settings.backup.url.as_ref()?.to_string();
    Some(format!("{}/{cluster_id:x}", url.trim_end_matches('/')))
}
