//! Runs `inspect`, which reads a stopped store, a backup or a snapshot, and shows either the usage
//! by prefix or the history of one key. The doc comments of the arguments are the text of `--help`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use metastore_core::restore::{self, Question};
use metastore_settings::{USAGE_DEPTH_MAX, unescaped_key};

use super::document::Document;
use super::text::text;
use crate::cli::execution::{run_command, warn};
use crate::cli::output::print_result;
use crate::cli::progress::with_progress;
use crate::cli::scratch::{default_directory, temporary_for};
use crate::cli::source_arguments::SourceArguments;

#[derive(Debug, PartialEq, Eq, Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    source: SourceArguments,
    /// The levels of prefixes to show
    #[arg(long, value_name = "N", default_value_t = 3, conflicts_with = "key")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=i64::from(USAGE_DEPTH_MAX)))]
    depth: u32,
    /// Show the history of this key; \xNN is a byte, and \\ a backslash
    #[arg(long, allow_hyphen_values = true)]
    key: Option<OsString>,
    /// The number of changes of the key to show
    #[arg(long, value_name = "N", default_value_t = 100, requires = "key")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    /// Also show the values of the key
    #[arg(long, requires = "key")]
    values: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// A directory with space for the store [default: TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

impl Inspect {
    pub(crate) fn execute(self) -> ExitCode {
        run_command("inspect", || {
            let Self { source, depth, key, limit, values, json, scratch } = self;
            let question = match key {
                Some(key) => Question::History {
                    key: unescaped_key(key.as_bytes()),
                    limit: limit as usize,
                    with_values: values,
                },
                None => Question::Usage,
            };
            // An error may suggest a corrected command, with these words around the source.
            let words_before = vec!["inspect".to_owned()];
            let words_after = Vec::new();
            let source = source.into_source(words_before, words_after)?;
            let scratch = match scratch {
                Some(directory) => directory,
                None => default_directory()?,
            };
            let temporary = temporary_for(&source, &scratch)?;
            let inspected = with_progress(|progress| {
                restore::inspect(&source, &question, temporary, progress)
            })?;
            print_result(&Document::new(&inspected, depth, values), json, text)?;
            warn("inspect", &inspected.warnings);
            Ok(())
        })
    }
}
