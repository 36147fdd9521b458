//! The steps of `undo`.

use std::cell::Cell;
use std::path::Path;
use std::process::ExitCode;

use metastore_core::restore::backup::Command;
use metastore_core::restore::{self, Progress, SourceCopy, Stage};
use metastore_domain::undo::{self, Page};
use metastore_domain::{Fault, FaultKind, KeyRange};
use metastore_messages::admin::UndoWriteRequest;
use metastore_settings::Settings;

use super::arguments::Undo;
use super::compare::{Pages, pair};
use super::plan::Plan;
use super::report::Report;
use super::running::{Running, State};
use super::write::write;
use crate::cli::output::print_result;
use crate::cli::progress::shown;
use crate::cli::restore::{SourceArguments, option, run_command, warn};
use crate::cli::{admin_call, scratch};

const NAME: &str = "undo";

impl Undo {
    pub(crate) fn execute(self) -> ExitCode {
        run_command(NAME, || {
            let ([prefix, segment], settings) = (self.keys()?, admin_call::required_settings()?);
            let core = Running { socket: &settings.admin.socket, prefix, segment };
            let report = shown(|progress| self.run(&settings, &core, progress))?;
            print_result(&report, self.json, Report::text)
        })
    }

    fn run(
        &self,
        settings: &Settings,
        core: &Running<'_>,
        progress: &dyn Fn(Progress),
    ) -> Result<Report, Fault> {
        // A core that does not respond fails the command before a long download.
        let (_, state) = core.page(core.prefix.clone(), 0)?;
        if self.apply && state.is_standby {
            return Err(Fault::taken("this cluster is a standby; run the command at its source"));
        }
        let mut report = Report::new(&core.prefix, self.selection(), self.limit as usize);
        (report.applied, report.revision) = (self.apply, state.revision);
        let is_from_copy = self.from.is_some() || self.to_time.is_some();
        let plan = if is_from_copy {
            let directory = self.scratch.clone().map_or_else(scratch::default_directory, Ok);
            let directory = directory.map_err(naming_the_chart)?;
            let copy = self.copy(settings, state, &directory, progress)?;
            report.to_revision = copy.machine.revision;
            let range = KeyRange::with_prefix(core.prefix.clone());
            let then = |from| copy.page(&range.starting_at(from), &core.segment);
            self.compare(core, &then, &directory, &mut report, progress)?
        } else {
            let directory = self.scratch.as_ref().unwrap_or(&settings.member.data_dir);
            let revision = self.to_revision.unwrap_or_default();
            report.to_revision = revision;
            let then = |from| match core.page(from, revision)? {
                (Some(page), _) => Ok(page),
                (None, state) => Err(self.unreadable(revision, settings, state)),
            };
            self.compare(core, &then, directory, &mut report, progress)?
        };
        if let Some(mut plan) = plan {
            if is_from_copy && report.only_deletes_everything() {
                return Err(Fault::setting(
                    "the source contains none of these keys, so nothing was written; check that it \
                     is the right one",
                ));
            }
            // The deletes would succeed, and the keys that replace them would not.
            if state.has_alarm && report.has_puts() {
                return Err(Fault::taken(
                    "an alarm refuses puts, so nothing was written; see `etcdctl alarm list`",
                ));
            }
            let (prefix, to_revision) = (core.prefix.clone(), report.to_revision);
            let empty = UndoWriteRequest { writes: Vec::new(), prefix, to_revision, is_from_copy };
            write(core, &mut plan, &empty, &mut report, progress)?;
        }
        Ok(report)
    }

    /// Adds the difference to `report`. With `--apply`, returns its writes.
    fn compare(
        &self,
        core: &Running<'_>,
        then: Pages<'_>,
        directory: &Path,
        report: &mut Report,
        progress: &dyn Fn(Progress),
    ) -> Result<Option<Plan>, Fault> {
        let mut plan = self.apply.then(|| Plan::new(directory)).transpose()?;
        let done = Cell::new(0);
        let counted = |page: Page| {
            let bytes: usize = page.keys.iter().map(|it| it.key.len() + it.value.len()).sum();
            done.set(done.get() + bytes as u64);
            progress(Progress { stage: Stage::Comparing, done: done.get(), total: 0 });
            page
        };
        let then = |from| then(from).map(counted);
        // Each write is guarded, so these pages need not show one moment.
        let now = |from| match core.page(from, 0)? {
            (Some(page), _) => Ok(counted(page)),
            (None, _) => {
                Err(Fault::taken("a compaction has interrupted a read; run the command again"))
            }
        };
        pair(&core.prefix, [&then, &now], |then, now| {
            let Some(finding) = undo::compare(then, now, self.selection()) else {
                report.unchanged += 1;
                return Ok(());
            };
            report.add(finding.difference, &finding.write.key);
            let plan = plan.as_mut().filter(|_| self.selection().undoes(finding.difference));
            plan.map_or(Ok(()), |plan| plan.add(finding.order, finding.write))
        })?;
        plan.as_mut().map(Plan::end_run).transpose()?;
        Ok(plan)
    }

    fn copy(
        &self,
        settings: &Settings,
        state: State,
        directory: &Path,
        progress: &dyn Fn(Progress),
    ) -> Result<SourceCopy, Fault> {
        let missing = "only backups record times; name them with --from, or use --to-revision";
        let source = self.from.clone().or_else(|| own_backups(settings, state));
        let arguments = SourceArguments {
            source: source.ok_or_else(|| Fault::setting(missing))?,
            to_time: self.to_time,
            to_revision: self.to_revision,
            identity: self.identity.clone(),
            skip_hash_check: self.skip_hash_check,
        };
        let (before, rest) = self.words();
        let source = arguments.into_source(before, rest)?;
        let temporary = scratch::temporary_for(&source, directory).map_err(naming_the_chart)?;
        let mut copy = restore::copy(&source, temporary, progress).map_err(|mut fault| {
            if self.from.is_none() && fault.kind == FaultKind::Corrupt {
                fault.detail += "; for other backups, such as those before a restore, use --from";
            }
            fault
        })?;
        let own = state.cluster_id;
        copy.warnings.extend(match copy.origin.cluster_id {
            Some(id) => {
                (id != own).then(|| format!("the source is of the cluster {id:x}, not {own:x}"))
            }
            None => (self.overwrite || self.delete).then(|| {
                "the source does not name its cluster; check that it is this one".to_owned()
            }),
        });
        warn(NAME, &copy.warnings);
        Ok(copy)
    }

    fn unreadable(&self, revision: i64, settings: &Settings, state: State) -> Fault {
        if revision >= state.compacted {
            let newest = state.revision;
            return Fault::setting(format!(
                "revision {revision} is after the newest one, {newest}"
            ));
        }
        let (before, mut rest) = self.words();
        rest.extend(self.identity.iter().flat_map(|it| option("--identity", it.display())));
        let backups = own_backups(settings, state).unwrap_or_else(|| "BACKUP_URL".to_owned());
        naming_the_chart(Fault::setting(format!(
            "revision {revision} is compacted, and the history begins at {}; use the backups: `{}`",
            state.compacted,
            Command::Line { before, rest }.of(&backups, revision),
        )))
    }
}

/// By default, the chart gives core neither access to the backups nor space for a copy.
fn naming_the_chart(mut fault: Fault) -> Fault {
    if scratch::is_in_pod() {
        fault.detail += "; with the chart, set backup.allowUndo=true and use --scratch /scratch";
    }
    fault
}

/// After a restore, the URL also contains the backups of earlier clusters.
fn own_backups(settings: &Settings, state: State) -> Option<String> {
    let url = settings.backup.url.as_ref()?.to_string();
    Some(format!("{}/{:x}", url.trim_end_matches('/'), state.cluster_id))
}
