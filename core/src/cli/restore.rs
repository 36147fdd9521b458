//! `metastore-core restore`, `export` and `verify`: the commands that read snapshots and backups,
//! and need no running core. The doc comments of their arguments are the text of `--help`. The
//! options with which `restore` connects to a running etcd or metastore are named as in etcdctl.

use std::io::{Write, stderr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use metastore_backups::{Until, parse_time, shown_time, without_private_keys};
use metastore_core::disk::faults::with_scarce_resource;
use metastore_core::restore::backup::{self, BackupSource, Command, VerificationReport};
use metastore_core::restore::{self, Request, RestoreSource, Restored, Stage};
use metastore_core::source::Access;
use metastore_core::store::etcd::read::REVISION_MAX;
use metastore_core::store::etcd::write::Exported;
use metastore_domain::Fault;
use metastore_domain::role::Standby;
use metastore_messages::file_modes;
use metastore_messages::words::{self, counted};
use metastore_settings::{Login, Password, Review, Secret, Settings, TlsFile, source_urls};

use crate::cli::copying;
use crate::cli::output::print_line;
use crate::cli::progress::with_progress;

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

#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct SourceArguments {
    /// A snapshot, backups, a stopped etcd or metastore, or the client URLs of a running one
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub source: String,
    /// Use the backups as of this time, such as 2026-03-01T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "to_revision")]
    pub to_time: Option<i64>,
    /// Use the backups as of this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    pub to_revision: Option<i64>,
    /// The private keys of encrypted backups [default: METASTORE_BACKUP_IDENTITY_FILE]
    #[arg(long, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// Accept a file with a missing or wrong hash, such as member/snap/db
    #[arg(long)]
    pub skip_hash_check: bool,
}

pub(super) fn time(text: &str) -> Result<i64, &'static str> {
    parse_time(text).ok_or("write the time with its zone, as in 2026-03-01T12:00:00Z")
}

impl SourceArguments {
    /// Combines these arguments with the settings from the environment. `before` and `rest` are the
    /// words of the command line before and after these arguments. An error uses them to suggest a
    /// corrected command.
    pub(super) fn into_source(
        self,
        before: Vec<String>,
        mut rest: Vec<String>,
    ) -> Result<RestoreSource, Fault> {
        if let Some(identity) = &self.identity {
            rest.extend(option("--identity", identity.display()));
        }
        let until = self.to_time.map(Until::Time).or(self.to_revision.map(Until::Revision));
        let is_running = RestoreSource::is_running(&self.source);
        // Only a running source uses the credentials in these variables, so only then do errors in
        // them matter.
        let settings =
            if is_running { checked_settings("METASTORE_FOLLOW_")? } else { review().settings };
        let access = Access::of(&settings);
        let identity_file = identity_file(self.identity)?;
        Ok(RestoreSource {
            access,
            location: self.source,
            until: until.unwrap_or_default(),
            identity_file,
            skip_hash_check: self.skip_hash_check,
            wal_dir: None,
            command: Command::Line { before, rest },
        })
    }
}

pub(super) fn option(name: &str, value: impl ToString) -> [String; 2] {
    [name.to_owned(), value.to_string()]
}

fn identity_file(given: Option<PathBuf>) -> Result<Option<PathBuf>, Fault> {
    match given {
        Some(file) => Ok(Some(file)),
        None => Ok(checked_settings("METASTORE_BACKUP_IDENTITY_FILE")?.backup.identity_file),
    }
}

fn review() -> Review {
    metastore_settings::review(std::env::vars_os(), metastore_settings::read_file)
}

/// Reads the settings, and fails only for errors in the variables whose names begin with `prefix`.
/// The other settings may be meant for a core that does not run here.
fn checked_settings(prefix: &str) -> Result<Settings, Fault> {
    let Review { settings, errors, .. } = review();
    match errors.iter().find(|error| error.variable.starts_with(prefix)) {
        Some(error) => Err(Fault::setting(error.to_string())),
        None => Ok(settings),
    }
}

impl Restore {
    pub(crate) fn execute(self) -> ExitCode {
        run_with_summary("restore", || {
            let Self { source, data_dir, bump_revision, follow, wal_dir, access } = self;
            let mut rest = Vec::from(option("--data-dir", data_dir.display()));
            if let Some(bump) = bump_revision {
                rest.extend(option("--bump-revision", bump));
            }
            let mut source = source.into_source(vec!["restore".to_owned()], rest)?;
            source.wal_dir = wal_dir;
            access.apply(&mut source)?;
            let request = Request { source, bump_revision, follows: follow };

            let restored = with_progress(|progress| restore::run(&request, &data_dir, progress));
            let restored = restored.map_err(|fault| with_scarce_resource(fault, &data_dir));
            let mut restored =
                restored.map_err(|it| replace_data_dir_variable(it, "--data-dir"))?;
            if let Some(warning) = restored.revision_warning("--bump-revision") {
                restored.warnings.push(warning);
            }
            let summary = summary(&request, &restored, &data_dir);
            Ok(Done { summary, warnings: restored.warnings })
        })
    }
}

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
    if let Some(Standby { source_cluster_id: id, .. }) = restored.promoted {
        // Only backups record a time.
        let is_from_backups = restored.unix_ms.is_some();
        lines.push(if is_from_backups {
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
        });
    }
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

/// Replaces METASTORE_DATA_DIR in a fault's message with the command's `option`. Such messages are
/// worded for a core that serves, but a command ignores that variable.
pub(super) fn replace_data_dir_variable(fault: Fault, option: &str) -> Fault {
    Fault::new(fault.kind, fault.message().replace("METASTORE_DATA_DIR", option))
}

impl Export {
    pub(crate) fn execute(self) -> ExitCode {
        run_with_summary("export", || {
            let source = self
                .source
                .into_source(vec!["export".to_owned()], vec![self.file.display().to_string()])?;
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

/// Prints a message of the command `name` on standard error. The text is sanitised first: it may
/// contain a file name with control characters, or a private key that was given in place of a path.
/// A closed stream does not change the exit code.
pub(super) fn print_error(name: &str, text: &str) {
    let text = metastore_settings::harmless(&without_private_keys(text));
    drop(writeln!(stderr(), "metastore-core {name}: {text}"));
}

pub(super) fn warn(name: &str, warnings: &[String]) {
    warnings.iter().for_each(|warning| print_error(name, &format!("warning: {warning}")));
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

/// Prepares the process for a command that copies a store, runs it, and prints its fault.
pub(super) fn run_command(name: &str, run: impl FnOnce() -> Result<(), Fault>) -> ExitCode {
    copying::make_fast();
    file_modes::restrict_umask();
    let Err(fault) = run() else { return ExitCode::SUCCESS };
    print_error(name, &fault.to_string());
    u8::try_from(fault.kind.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from)
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(super) struct AccessArguments {
    /// The CAs that verify the source [default: METASTORE_FOLLOW_TRUSTED_CA_FILE]
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// The client certificate [default: METASTORE_FOLLOW_CERT_FILE]
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Its private key [default: METASTORE_FOLLOW_KEY_FILE]
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// A user with the role root [default: METASTORE_FOLLOW_USER]
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<Secret>,
    /// A file that contains the user's password [default: METASTORE_FOLLOW_PASSWORD_FILE]
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

impl AccessArguments {
    /// Replaces the credentials in `source`, which come from environment variables, with those that
    /// were given as options.
    pub(super) fn apply(self, source: &mut RestoreSource) -> Result<(), Fault> {
        let has_options = self != Self::default();
        if has_options && !RestoreSource::is_running(&source.location) {
            return Err(Fault::setting(
                "certificates and users are for a running source; begin its URL with https:// or \
                 http://",
            ));
        }
        if self.cacert.is_some() || self.cert.is_some() {
            let urls = source_urls(&source.location).map_err(Fault::setting)?;
            if urls.iter().any(|url| url.starts_with("http://")) {
                return Err(Fault::setting(
                    "certificates require https:// in every URL of the source",
                ));
            }
        }

        let files = &mut source.access.files;
        for (variable, path, file) in [
            ("--cacert", self.cacert, &mut files.trusted_ca_file),
            ("--cert", self.cert, &mut files.client_cert_file),
            ("--key", self.key, &mut files.client_key_file),
        ] {
            if let Some(path) = path {
                *file = Some(TlsFile { variable, path });
            }
        }
        if let Some(user) = self.user {
            source.access.login = Some(login(user.expose(), self.password_file)?);
        }
        Ok(())
    }
}

fn login(user: &str, password_file: Option<PathBuf>) -> Result<Login, Fault> {
    let (user, password) = match (user.split_once(':'), password_file) {
        (Some((user, password)), None) => (user, Password::Text(password.to_owned().into())),
        (None, Some(file)) => (user, Password::File(file)),
        _ => {
            return Err(Fault::setting(
                "give the password once: with --password-file, or as --user NAME:PASSWORD",
            ));
        }
    };
    Ok(Login { user: user.to_owned(), password })
}
