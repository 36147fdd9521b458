//! Runs `undo`. It compares the *earlier* state of the keys under a prefix with their *present*
//! state. With `--apply`, it writes the difference to the running core, waits, and confirms that no
//! client has deleted the restored keys again.
//!
//! The earlier state comes from the store's own history, or from a *copy*, such as a backup or a
//! snapshot. Messages call that copy "the source".

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use metastore_core::restore::{PastCopy, Progress, Stage};
use metastore_domain::Fault;
use metastore_domain::undo::{self, Page};
use metastore_messages::admin::UndoWriteRequest;
use metastore_settings::Settings;

use super::arguments::{NAME, Undo};
use super::listing::Listing;
use super::pairs::{PageReader, visit_pairs};
use super::plan::Plan;
use super::report::Report;
use super::running::{PageRead, RunningCore, State};
use super::source::{own_backups, with_chart_advice};
use super::write::{Puts, write};
use crate::cli::admin_call;
use crate::cli::execution::{run_command, warn};
use crate::cli::output::print_result;
use crate::cli::progress::with_progress;

/// In a read, this revision stands for the newest one.
const NEWEST_REVISION: i64 = 0;

impl Undo {
    pub(crate) fn execute(self) -> ExitCode {
        run_command(NAME, || {
            let scope = &self.validated_scope()?;
            if self.list {
                let listing = with_progress(|progress| self.list(scope, progress))?;
                return print_result(&listing, self.json, Listing::text);
            }
            let settings = admin_call::required_settings()?;
            let core = RunningCore { socket: &settings.admin.socket, scope };
            let report = with_progress(|progress| self.run(&settings, &core, progress))?;
            print_result(&report, self.json, Report::text)?;
            match report.failure() {
                Some(failure) => Err(Fault::unavailable(failure)),
                None => Ok(()),
            }
        })
    }

    fn run(
        &self,
        settings: &Settings,
        core: &RunningCore<'_>,
        progress: &dyn Fn(Progress),
    ) -> Result<Report, Fault> {
        // Core is asked first, so that the command fails before a long download if core does not
        // respond.
        let state = core.state()?;
        if self.apply && state.is_standby {
            return Err(Fault::unavailable(
                "this cluster is a standby; run the command at its source",
            ));
        }

        let mut report = Report::new(&core.scope.prefix, self.selection(), self.limit as usize);
        report.applied = self.apply;
        report.revision = state.revision;
        let scratch_directory = self.scratch_directory(settings)?;
        let plan = if self.is_from_copy() {
            let copy = self.open_copy(settings, state, progress)?;
            report.to_revision = copy.revision;
            let read_earlier = |from| copy.page(core.scope, from);
            self.compare(core, &read_earlier, &scratch_directory, &mut report, progress)?
        } else {
            let revision = self.to_revision.unwrap_or(NEWEST_REVISION);
            report.to_revision = revision;
            let read_earlier = |from| match core.read_page(from, revision)? {
                PageRead::Found(page) => Ok(page),
                PageRead::Unreadable(state) => {
                    Err(self.unreadable_revision_error(revision, settings, state))
                }
            };
            self.compare(core, &read_earlier, &scratch_directory, &mut report, progress)?
        };
        warn(NAME, &report.warnings());

        // Without `--apply` there is no plan, and the report is complete.
        let Some(plan) = plan else { return Ok(report) };
        self.refuse_harmful_writes(&report, state)?;
        self.write_and_confirm(core, plan, &scratch_directory, &mut report, progress)?;
        Ok(report)
    }

    /// The directory for scratch files, such as the plan. Unless `--scratch` names one, an undo
    /// from the history uses the data directory.
    fn scratch_directory(&self, settings: &Settings) -> Result<PathBuf, Fault> {
        if self.scratch.is_some() || self.is_from_copy() {
            self.copy_directory()
        } else {
            Ok(settings.member.data_dir.clone())
        }
    }

    /// Fails if the copy is probably the wrong one, or if the undo could not be completed.
    fn refuse_harmful_writes(&self, report: &Report, state: State) -> Result<(), Fault> {
        if self.is_from_copy() && report.would_empty_selection() {
            return Err(Fault::setting(
                "the source contains none of these keys, so nothing was written; check that it is \
                 the right one",
            ));
        }
        // During an alarm, the deletes would succeed, but the puts would fail. That would leave the
        // undo half done.
        if state.has_alarm && report.has_puts() {
            return Err(Fault::unavailable(
                "an alarm refuses puts, so nothing was written; see `etcdctl alarm list`",
            ));
        }
        Ok(())
    }

    /// Sends the writes of `plan`. After `--wait`, checks whether a restored key was deleted again.
    fn write_and_confirm(
        &self,
        core: &RunningCore<'_>,
        mut plan: Plan,
        directory: &Path,
        report: &mut Report,
        progress: &dyn Fn(Progress),
    ) -> Result<(), Fault> {
        let request_template = UndoWriteRequest {
            writes: Vec::new(),
            prefix: core.scope.prefix.clone(),
            to_revision: report.to_revision,
            is_from_copy: self.is_from_copy(),
        };
        let mut puts = Puts::new(directory)?;
        write(core, &mut plan, &request_template, &mut puts, report, progress)?;
        // The plan's scratch file is freed before the wait.
        drop(plan);
        if puts.is_empty() {
            return Ok(());
        }
        let wait = Duration::from_secs(self.wait);
        progress(Stage::Confirming(wait).into());
        // One check at the end suffices, because a key that was deleted and created again has
        // another create revision.
        sleep(wait);
        puts.check(core, report).map_err(|mut fault| {
            let context = "all keys were written, but the check that they stay has failed: ";
            fault.detail.insert_str(0, context);
            fault.with_remedy("run the command again without --apply")
        })
    }

    /// Adds the difference to `report`. With `--apply`, returns its writes.
    fn compare(
        &self,
        core: &RunningCore<'_>,
        read_earlier: PageReader<'_>,
        directory: &Path,
        report: &mut Report,
        progress: &dyn Fn(Progress),
    ) -> Result<Option<Plan>, Fault> {
        let mut plan = if self.apply { Some(Plan::new(directory)?) } else { None };
        let read_progress = ReadProgress { bytes: Cell::new(0), progress };
        let earlier_pages = |from| {
            let page = read_earlier(from)?;
            read_progress.add(&page);
            Ok(page)
        };
        let present_pages = |from| {
            let page = read_present_page(core, from)?;
            read_progress.add(&page);
            Ok(page)
        };

        visit_pairs(&core.scope.prefix, &earlier_pages, &present_pages, |earlier, present| {
            if let Some(earlier) = &earlier {
                report.note_kubernetes_object(earlier, present.as_ref());
            }
            let Some(finding) = undo::compare(earlier, present, self.selection()) else {
                report.unchanged += 1;
                return Ok(());
            };
            report.add(finding.difference, &finding.write.key);
            if let Some(plan) = &mut plan
                && self.selection().undoes(finding.difference)
            {
                plan.add(finding.order, finding.write)?;
            }
            Ok(())
        })?;
        if let Some(plan) = &mut plan {
            plan.finish()?;
        }
        Ok(plan)
    }

    /// Opens the backup or snapshot with the earlier state, and warns if it may belong to another
    /// cluster.
    fn open_copy(
        &self,
        settings: &Settings,
        state: State,
        progress: &dyn Fn(Progress),
    ) -> Result<PastCopy, Fault> {
        let (source, copy_location) = self.source(own_backups(settings, state.cluster_id))?;
        let mut past = PastCopy::of(&source, copy_location, progress)
            .map_err(|fault| self.with_advice_to_use_from(fault))?;
        let copy = &mut past.copy;
        let own = state.cluster_id;
        match copy.origin.cluster_id {
            Some(id) if id != own => {
                copy.warnings.push(format!("the source is of the cluster {id:x}, not {own:x}"));
            }
            None if self.overwrite || self.delete => {
                let warning = "the source does not name its cluster; check that it is this one";
                copy.warnings.push(warning.to_owned());
            }
            Some(_) | None => {}
        }
        warn(NAME, &copy.warnings);
        Ok(past)
    }

    /// Builds the error for a revision that the running store cannot read, because it is either in
    /// the future or compacted.
    fn unreadable_revision_error(&self, revision: i64, settings: &Settings, state: State) -> Fault {
        let is_compacted = revision < state.compacted;
        if !is_compacted {
            let newest = state.revision;
            return Fault::setting(format!(
                "revision {revision} is after the newest one, {newest}"
            ));
        }
        let backups = own_backups(settings, state.cluster_id);
        with_chart_advice(Fault::setting(format!(
            "revision {revision} is compacted, and the history begins at {}; use the backups: `{}`",
            state.compacted,
            self.suggested_command(
                Some(backups.as_deref().unwrap_or("BACKUP_URL")),
                Some(revision)
            ),
        )))
    }
}

/// Reads a page of the newest state. The pages need not show the same revision, because each write
/// later checks that its key has not changed since.
fn read_present_page(core: &RunningCore<'_>, from: Bytes) -> Result<Page, Fault> {
    match core.read_page(from, NEWEST_REVISION)? {
        PageRead::Found(page) => Ok(page),
        PageRead::Unreadable(_) => {
            Err(Fault::unavailable("a compaction has interrupted a read; run the command again"))
        }
    }
}

/// Reports how many bytes the comparison has read from both states.
struct ReadProgress<'p> {
    bytes: Cell<u64>,
    progress: &'p dyn Fn(Progress),
}

impl ReadProgress<'_> {
    fn add(&self, page: &Page) {
        let page_bytes: usize = page.keys.iter().map(|it| it.key.len() + it.value.len()).sum();
        self.bytes.set(self.bytes.get() + page_bytes as u64);
        (self.progress)(Progress { stage: Stage::Comparing, done: self.bytes.get(), total: 0 });
    }
}
