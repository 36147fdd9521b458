//! The steps of `undo`. The doc comments of its arguments are the text of `--help`.

use std::cell::Cell;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use metastore_core::restore::backup::Command;
use metastore_core::restore::{self, Progress, SourceCopy, Stage};
use metastore_domain::undo::{self, BATCH_KEYS, Page, Selection};
use metastore_domain::usage::names::escaped;
use metastore_domain::{Fault, KeyRange};
use metastore_messages::admin::UndoWriteRequest;
use metastore_messages::words::count;
use metastore_settings::{Settings, unescaped_key};
use prost::Message;

use super::compare::{Pages, pair};
use super::plan::Plan;
use super::report::Report;
use super::running::{Running, State};
use crate::cli::output::print_result;
use crate::cli::progress::shown;
use crate::cli::restore::{SourceArguments, complain, run_command, time, warn};
use crate::cli::{admin_call, scratch};

const NAME: &str = "undo";
/// A batch takes no further write when it has this many bytes.
const BATCH_BYTES: usize = 1 << 20;
const WITH_THE_CHART: &str =
    "; with the chart, set backup.allowUndo=true and add --scratch /scratch";

#[derive(Debug, PartialEq, Eq, Args)]
#[command(
    after_help = "Exit code: 0 if it has worked, 64 for a wrong argument or revision, 65 for \
                        a damaged source, 69 if core does not respond or refuses a write, 74 if the \
                        scratch directory fails."
)]
#[command(group = ArgGroup::new("state").required(true).multiple(true))]
#[expect(clippy::struct_excessive_bools, reason = "they are options of the command line")]
pub(crate) struct Undo {
    /// The beginning of the keys; \xNN is a byte, and \\ a backslash
    prefix: OsString,
    /// Go back to this revision of the store's history, or of the backups in --from
    #[arg(long, value_name = "REVISION", group = "state")]
    #[arg(value_parser = clap::value_parser!(i64).range(1..))]
    to_revision: Option<i64>,
    /// Go back to this time of the backups, such as 2026-03-01T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time, group = "state")]
    #[arg(conflicts_with = "to_revision")]
    to_time: Option<i64>,
    /// Backups, or another source of `inspect` [default with --to-time: METASTORE_BACKUP_URL]
    #[arg(long, value_name = "SOURCE", value_parser = NonEmptyStringValueParser::new())]
    #[arg(group = "state")]
    from: Option<String>,
    /// Write the keys; without this, only show the difference
    #[arg(long)]
    apply: bool,
    /// Only keys of which NAME is a whole part between slashes, such as a Kubernetes namespace
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    segment: Option<String>,
    /// Also give changed keys their earlier values
    #[arg(long)]
    overwrite: bool,
    /// Also delete the keys that were created since
    #[arg(long)]
    delete: bool,
    /// Also write keys that had or have a lease; a restored key gets no lease
    #[arg(long)]
    include_leased: bool,
    /// The number of keys of each kind to list
    #[arg(long, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    limit: u32,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// A directory with space for the difference, and for the store in --from [default: the data
    /// directory; with --from or --to-time TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// The private keys of encrypted backups [default: METASTORE_BACKUP_IDENTITY_FILE]
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Accept a snapshot with a missing or wrong hash
    #[arg(long, requires = "from")]
    skip_hash_check: bool,
}

impl Undo {
    pub(crate) fn execute(self) -> ExitCode {
        run_command(NAME, || {
            let wrong = "the settings are wrong; run this with the environment of core";
            let settings = admin_call::settings().ok_or_else(|| Fault::setting(wrong))?;
            let prefix = Bytes::from(unescaped_key(self.prefix.as_bytes()));
            let segment = unescaped_key(self.segment.as_deref().unwrap_or_default().as_bytes());
            if prefix.is_empty() {
                return Err(Fault::setting(
                    "the prefix is empty; to go back with all keys, use `restore`",
                ));
            }
            if segment.contains(&b'/') {
                return Err(Fault::setting(
                    "--segment is one part of a key; write it without slashes",
                ));
            }
            let core = Running { socket: &settings.admin.socket, prefix, segment: segment.into() };
            let report = shown(|progress| self.run(&settings, &core, progress))?;
            print_result(&report, self.json, Report::text)
        })
    }

    fn selection(&self) -> Selection {
        let Self { overwrite, delete, include_leased, .. } = *self;
        Selection { overwrite, delete, include_leased }
    }

    fn run(
        &self,
        settings: &Settings,
        core: &Running<'_>,
        progress: &dyn Fn(Progress),
    ) -> Result<Report, Fault> {
        // A core that does not respond fails the command before a long download.
        let (_, state) = core.page(core.prefix.clone(), 0)?;
        let mut report = Report::new(&core.prefix, self.selection(), self.limit as usize);
        (report.applied, report.revision) = (self.apply, state.revision);
        let is_from_copy = self.from.is_some() || self.to_time.is_some();
        let plan = if is_from_copy {
            let directory = self.scratch.clone().map_or_else(default_scratch, Ok)?;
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
        let copy = restore::copy(&source, scratch::temporary_for(&source, directory)?, progress)?;
        warn(NAME, &copy.warnings);
        if let Some(other) = copy.origin.cluster_id.filter(|id| *id != state.cluster_id) {
            let own = state.cluster_id;
            complain(
                NAME,
                &format!("warning: the source is of the cluster {other:x}, not {own:x}"),
            );
        }
        Ok(copy)
    }

    /// The words of this command before and after a source and its revision.
    fn words(&self) -> (Vec<String>, Vec<String>) {
        let prefix = escaped(&unescaped_key(self.prefix.as_bytes()));
        let scratch = self.scratch.as_ref().map(|it| it.display().to_string());
        let values = [("--segment", self.segment.clone()), ("--scratch", scratch)];
        let values = values.into_iter().filter_map(|(name, it)| Some([name.to_owned(), it?]));
        let switches = [
            ("--overwrite", self.overwrite),
            ("--delete", self.delete),
            ("--include-leased", self.include_leased),
            ("--json", self.json),
            ("--apply", self.apply),
        ];
        let switches =
            switches.into_iter().filter(|(_, is_on)| *is_on).map(|(it, _)| it.to_owned());
        (
            vec![NAME.to_owned(), prefix, "--from".to_owned()],
            values.flatten().chain(switches).collect(),
        )
    }

    fn unreadable(&self, revision: i64, settings: &Settings, state: State) -> Fault {
        if revision >= state.compacted {
            let newest = state.revision;
            return Fault::setting(format!(
                "revision {revision} is after the newest one, {newest}"
            ));
        }
        let (before, rest) = self.words();
        let backups = own_backups(settings, state).unwrap_or_else(|| "BACKUP_URL".to_owned());
        Fault::setting(format!(
            "revision {revision} is compacted, and the history begins at {}; use the backups: `{}`{}",
            state.compacted,
            Command::Line { before, rest }.of(&backups, revision),
            if scratch::is_in_pod() { WITH_THE_CHART } else { "" },
        ))
    }
}

fn default_scratch() -> Result<PathBuf, Fault> {
    scratch::default_directory().map_err(|it| Fault::setting(it.detail + WITH_THE_CHART))
}

/// After a restore, the URL also contains the backups of earlier clusters.
fn own_backups(settings: &Settings, state: State) -> Option<String> {
    let url = settings.backup.url.as_ref()?.to_string();
    Some(format!("{}/{:x}", url.trim_end_matches('/'), state.cluster_id))
}

/// Sends the writes of `plan` in batches, each in a request like `empty`.
fn write(
    core: &Running<'_>,
    plan: &mut Plan,
    empty: &UndoWriteRequest,
    report: &mut Report,
    progress: &dyn Fn(Progress),
) -> Result<(), Fault> {
    loop {
        let ((done, total), mut request, mut bytes) = (plan.progress(), empty.clone(), 0);
        while request.writes.len() < BATCH_KEYS
            && bytes < BATCH_BYTES
            && let Some(write) = plan.take()?
        {
            bytes += write.encoded_len();
            request.writes.push(write);
        }
        let keys = request.writes.len();
        if keys == 0 {
            return Ok(());
        }
        progress(Progress { stage: Stage::Writing, done, total });
        let response = core.write(request).map_err(|fault| unfinished(&fault, report))?;
        response.conflicts.iter().for_each(|key| report.conflicts.add(key));
        report.written += keys.saturating_sub(response.conflicts.len()) as u64;
        report.revision = response.revision;
    }
}

fn unfinished(fault: &Fault, report: &Report) -> Fault {
    let remedy = if fault.detail.contains("database space exceeded") {
        "check METASTORE_PREFIX_QUOTAS and `etcdctl alarm list`, and "
    } else {
        ""
    };
    Fault::taken(format!(
        "stopped with {} of {} writes confirmed: {fault}; {remedy}run the command again to write the rest",
        count(report.written),
        count(report.to_write)
    ))
}
