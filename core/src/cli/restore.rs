//! `metastore-core restore`, `export` and `verify`: the commands that read snapshots and backups,
//! and need no running core. The doc comments of their arguments are the text of `--help`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use metastore_backups::shown_time;
use metastore_core::disk::faults::with_scarce_resource;
use metastore_core::restore::backup::{self, BackupSource, VerificationReport};
use metastore_core::restore::{self, Request, Restored, Stage};
use metastore_core::store::etcd::read::REVISION_MAX;
use metastore_core::store::etcd::write::Exported;
use metastore_domain::Fault;
use metastore_domain::role::Standby;
use metastore_messages::words::{self, counted};

use crate::cli::execution::{print_error, replace_data_dir_variable, run_command, warn};
use crate::cli::output::print_line;
use crate::cli::progress::with_progress;
use crate::cli::source_arguments::{
    AccessArguments, SourceArguments, checked_settings, identity_file, option_words,
};

#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    source: SourceArguments,
    /// The directory to create; it must contain no data
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Add N to the revision and compact all history, so that clients list again; 0 for a move
    /// [default: enough to exceed all revisions of the source and of earlier restores]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i64).range(0..=REVISION_MAX))]
    bump_revision: Option<i64>,
    /// Create a read-only standby of a running source, which follows it with METASTORE_FOLLOW
    #[arg(long, conflicts_with = "bump_revision")]
    follow: bool,
    /// The --wal-dir of etcd, if the source is its data directory
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    #[command(flatten)]
    access: AccessArguments,
}

#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct Export {
    #[command(flatten)]
    source: SourceArguments,
    /// The snapshot file to write
    file: PathBuf,
}

#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct Verify {
    /// The URL or the directory of the backups [default: METASTORE_BACKUP_URL]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    source: Option<String>,
    /// A directory with space for the whole store [default: TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// The private keys of encrypted backups [default: METASTORE_BACKUP_IDENTITY_FILE]
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

/// What a command prints if it succeeds.
struct Done {
    summary: String,
    warnings: Vec<String>,
}

/// Runs a command, and prints its result or its fault.
fn run_with_summary(name: &str, run: impl FnOnce() -> Result<Done, Fault>) -> ExitCode {
    run_command(name, || {
        let Done { summary, warnings } = run()?;
        warn(name, &warnings);
        print_line(&summary);
        Ok(())
    })
}

impl Restore {
    pub(crate) fn execute(self) -> ExitCode {
        run_with_summary("restore", || {
            let Self { source, data_dir, bump_revision, follow, wal_dir, access } = self;
            // An error may suggest a corrected command line, which repeats these options.
            let mut words_after = Vec::from(option_words("--data-dir", data_dir.display()));
            if let Some(bump) = bump_revision {
                words_after.extend(option_words("--bump-revision", bump));
            }
            let mut source = source.into_source(vec!["restore".to_owned()], words_after)?;
            source.wal_dir = wal_dir;
            access.apply(&mut source)?;
            let request = Request { source, bump_revision, follows: follow };

            let outcome = with_progress(|progress| restore::run(&request, &data_dir, progress));
            let mut restored = outcome.map_err(|fault| {
                replace_data_dir_variable(with_scarce_resource(fault, &data_dir), "--data-dir")
            })?;
            if let Some(warning) = restored.revision_warning("--bump-revision") {
                restored.warnings.push(warning);
            }
            let summary = summary(&request, &restored, &data_dir);
            Ok(Done { summary, warnings: restored.warnings })
        })
    }
}

/// The text that `restore` prints: what was restored, and what the operator must do next.
fn summary(request: &Request, restored: &Restored, data_dir: &Path) -> String {
    let &Restored { cluster_id, source_revision, revision, keys, leases, users, .. } = restored;
    let moment = restored.unix_ms.map(|it| format!(" of {}", shown_time(it))).unwrap_or_default();
    let keys = counted(keys, "key", "keys");
    let leases = counted(leases, "lease", "leases");
    let users = counted(users, "user", "users");
    let mut lines = vec![format!(
        "restored revision {source_revision}{moment} into {}: {keys}, {leases}, {users}",
        data_dir.display()
    )];
    lines.extend(promotion_notice(restored));
    if request.follows {
        lines.push(format!(
            "The copy is a read-only standby. Set METASTORE_FOLLOW={} at every member, with the \
             URLs of all of the source's members, and start them before the source compacts this revision.",
            request.source.location
        ));
    } else if request.bump_revision != Some(0) {
        let hint = if restored.promoted.is_some() { "" } else { "; --bump-revision 0 keeps it" };
        lines.push(format!("The history was dropped, so that clients list again{hint}."));
    }
    if restored.etcd_members > 1 {
        lines.push(format!(
            "etcd had {} members. Stop all of them first, and list them in --initial-cluster \
             (METASTORE_INITIAL_CLUSTER) on every member. To start this member alone, list no \
             other, and add --force-new-cluster (METASTORE_FORCE_NEW_CLUSTER=true) to its first start.",
            restored.etcd_members
        ));
    }
    lines.push(format!(
        "The new cluster {cluster_id:x} is at revision {revision}. Start one member on this \
         directory, and all others on empty ones."
    ));
    lines.join("\n")
}

/// If a standby was restored as a writable cluster, returns the line that says so.
fn promotion_notice(restored: &Restored) -> Option<String> {
    let Standby { source_cluster_id: id, .. } = restored.promoted?;
    let source_revision = restored.source_revision;
    // Only backups record a time.
    let is_from_backups = restored.unix_ms.is_some();
    Some(if is_from_backups {
        format!(
            "The backups are of a standby of the cluster {id:x}. The new cluster is not a \
             standby, and accepts writes."
        )
    } else {
        format!(
            "The standby of the cluster {id:x} is promoted, and accepts writes. Its last \
             revision was {source_revision}; later writes at that cluster are lost. Remove \
             METASTORE_FOLLOW."
        )
    })
}

impl Export {
    pub(crate) fn execute(self) -> ExitCode {
        run_with_summary("export", || {
            let words_after = vec![self.file.display().to_string()];
            let source = self.source.into_source(vec!["export".to_owned()], words_after)?;
            let (exported, warnings) =
                with_progress(|it| restore::export(&source, &self.file, it))?;
            let Exported { revision, keys, bytes, .. } = exported;
            let file = self.file.display();
            let keys = counted(keys, "key", "keys");
            let size = words::bytes(bytes);
            let summary = format!("exported revision {revision} to {file}: {keys}, {size}");
            Ok(Done { summary, warnings })
        })
    }
}

impl Verify {
    pub(crate) fn execute(self) -> ExitCode {
        run_with_summary("verify", || {
            let location = match self.source {
                Some(location) => Some(location),
                None => {
                    checked_settings("METASTORE_BACKUP_URL")?.backup.url.map(|url| url.to_string())
                }
            };
            let missing = || Fault::setting("name the backups, or set METASTORE_BACKUP_URL");
            let location = location.ok_or_else(missing)?;
            let identity_file = identity_file(self.identity)?;
            let source = BackupSource { location, identity_file };
            let scratch = self.scratch.unwrap_or_else(std::env::temp_dir);
            let VerificationReport { clusters, warnings } =
                backup::verify(&source, &scratch, &|progress| {
                    if let Stage::Waiting(why) = progress.stage {
                        print_error("verify", &why);
                    }
                })?;
            let lines: Vec<_> = clusters.iter().map(ToString::to_string).collect();
            Ok(Done { summary: lines.join("\n"), warnings })
        })
    }
}
