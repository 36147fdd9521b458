//! The arguments of `undo`, which returns the keys with a prefix to an earlier state. This file
//! also validates them, and rebuilds the command line for the commands that the output suggests.
//! The doc comments of the arguments are the text of `--help`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use metastore_core::restore::backup::command_line;
use metastore_domain::Fault;
use metastore_domain::undo::{Scope, Selection};
use metastore_domain::usage::names::escaped;
use metastore_settings::{environment, unescaped_key};

use crate::cli::source_arguments::{option_words, parse_time_option};

pub(super) const NAME: &str = "undo";

#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(after_help = "Exit code: 0 if it has worked, 64 for a wrong argument or revision, 65 \
    for a damaged source, 69 if core does not respond or refuses a write, or if a written key is \
    deleted again, 74 if the scratch directory fails.")]
#[command(group = ArgGroup::new("state").required(true).multiple(true))]
#[expect(clippy::struct_excessive_bools, reason = "they are options of the command line")]
pub(crate) struct Undo {
    /// The beginning of the keys; \xNN is a byte, and \\ a backslash
    pub(super) prefix: OsString,
    /// List what was deleted and when, with the command that undoes it
    #[arg(long, group = "state", conflicts_with_all = ["apply", "overwrite", "delete", "wait"])]
    pub(super) list: bool,
    /// With --list, read the backups' log from the last backup before this time [default: from the
    /// oldest backup]
    #[arg(long, value_name = "TIME", value_parser = parse_time_option)]
    pub(super) since: Option<i64>,
    /// Go back to this revision of the store's history, or of --from; with --list, end there
    #[arg(long, value_name = "REVISION", group = "state")]
    #[arg(value_parser = clap::value_parser!(i64).range(1..))]
    pub(super) to_revision: Option<i64>,
    /// Go back to this time of the backups, such as 2026-03-01T12:00:00Z; with --list, end there
    #[arg(long, value_name = "TIME", value_parser = parse_time_option, group = "state")]
    #[arg(conflicts_with = "to_revision")]
    pub(super) to_time: Option<i64>,
    /// Backups, a snapshot, or another source of `inspect` [default with a time:
    /// METASTORE_BACKUP_URL]
    #[arg(long, value_name = "SOURCE", value_parser = NonEmptyStringValueParser::new())]
    #[arg(group = "state")]
    pub(super) from: Option<String>,
    /// Write the keys; without this, only show the difference
    #[arg(long)]
    pub(super) apply: bool,
    /// How long after the last write to check that no written key was deleted again
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u64).range(0..=3600))]
    pub(super) wait: u64,
    /// Only keys in which NAME is a whole part between slashes after the prefix, such as a
    /// Kubernetes namespace
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(super) segment: Option<String>,
    /// Also give changed keys their earlier values
    #[arg(long)]
    pub(super) overwrite: bool,
    /// Also delete the keys that were created since
    #[arg(long)]
    pub(super) delete: bool,
    /// Also write keys that had or have a lease; a restored key gets no lease
    #[arg(long)]
    pub(super) include_leased: bool,
    /// The number of keys of each kind to show; with --list, of the newest bursts
    #[arg(long, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    pub(super) limit: u32,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
    /// A directory with space for the difference, and for the store in --from [default: the data
    /// directory; with --from or a time TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    pub(super) scratch: Option<PathBuf>,
    /// The private keys of encrypted backups [default: METASTORE_BACKUP_IDENTITY_FILE]
    #[arg(long, value_name = "FILE")]
    pub(super) identity: Option<PathBuf>,
    /// Accept a snapshot with a missing or wrong hash
    #[arg(long, requires = "from")]
    pub(super) skip_hash_check: bool,
}

/// The words of a command line, split at the place where the options `--from`, `--to-revision` and
/// `--identity` belong.
pub(super) struct CommandWords {
    pub before: Vec<String>,
    pub after: Vec<String>,
}

impl Undo {
    /// Validates the arguments, and returns the keys that they select.
    pub(super) fn validated_scope(&self) -> Result<Scope, Fault> {
        let segment = self.segment.as_deref().unwrap_or_default();
        let prefix = unescaped_key(self.prefix.as_bytes());
        let segment = unescaped_key(segment.as_bytes());
        if prefix.is_empty() {
            return Err(Fault::setting(
                "the prefix is empty; name one, such as /, or use `restore` to go back with all keys",
            ));
        }
        if segment.contains(&b'/') {
            return Err(Fault::setting("--segment is one part of a key; write it without slashes"));
        }
        if self.since.is_some() && !self.list {
            return Err(Fault::setting("--since requires --list; to undo, use --to-time"));
        }
        if let (Some(since), Some(to_time)) = (self.since, self.to_time)
            && since > to_time
        {
            return Err(Fault::setting("--since is later than --to-time"));
        }
        Ok(Scope { prefix: prefix.into(), segment: segment.into() })
    }

    /// Whether the earlier state comes from backups, a snapshot or another copy, rather than from
    /// the running store's history.
    pub(super) fn is_from_copy(&self) -> bool {
        self.from.is_some() || self.to_time.is_some() || self.since.is_some()
    }

    pub(super) fn selection(&self) -> Selection {
        let Self { overwrite, delete, include_leased, .. } = *self;
        Selection { overwrite, delete, include_leased }
    }

    /// Returns this command as a line for a shell, with `source` as `--from` and `revision` as
    /// `--to-revision`.
    pub(super) fn suggested_command(&self, source: Option<&str>, revision: Option<i64>) -> String {
        let CommandWords { before: mut words, after } = self.words();
        if let Some(source) = source {
            words.extend(option_words("--from", source));
        }
        if let Some(revision) = revision {
            words.extend(option_words("--to-revision", revision));
        }
        if let Some(path) = &self.identity {
            words.extend(option_words("--identity", path.display()));
        }
        command_line(words.iter().chain(&after))
    }

    /// Rebuilds the words of this command, without the options that say where the earlier state
    /// comes from. The caller inserts those.
    pub(super) fn words(&self) -> CommandWords {
        // A leading hyphen is escaped, so that the word is not taken for an option.
        let escape_key = |typed: &[u8]| {
            let text = escaped(&unescaped_key(typed));
            match text.strip_prefix('-') {
                Some(rest) => format!(r"\x2d{rest}"),
                None => text,
            }
        };
        let before = vec![NAME.to_owned(), escape_key(self.prefix.as_bytes())];

        let mut after = Vec::new();
        if let Some(segment) = &self.segment {
            after.extend(option_words("--segment", escape_key(segment.as_bytes())));
        }
        if let Some(scratch) = &self.scratch {
            after.extend(option_words("--scratch", scratch.display()));
        }
        // etcd's flags are repeated, because the suggested command needs the same settings.
        let flags = environment::flags().into_iter().map(|it| it.to_string_lossy().into_owned());
        after.extend(flags.filter(|flag| flag != "--"));
        let switches = [
            ("--list", self.list),
            ("--skip-hash-check", self.skip_hash_check),
            ("--overwrite", self.overwrite),
            ("--delete", self.delete),
            ("--include-leased", self.include_leased),
            ("--json", self.json),
            ("--apply", self.apply),
        ];
        for (name, is_on) in switches {
            if is_on {
                after.push(name.to_owned());
            }
        }
        CommandWords { before, after }
    }
}
