//! The arguments of `inspect`. Their doc comments are the text of `--help`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use metastore_core::restore::{self, Question};
use metastore_domain::Fault;
use metastore_domain::usage::names::unescaped;
use metastore_settings::{USAGE_DEPTH_MAX, harmless_json};

use super::document::Document;
use super::text::text;
use crate::cli::progress::shown;
use crate::cli::restore::{SourceArguments, finish};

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
        finish("inspect", || {
            let Self { source, depth, key, limit, values, json, scratch } = self;
            let question = key.map_or(Question::Usage, |key| Question::History {
                key: unescaped(key.as_bytes()),
                limit: limit as usize,
                with_values: values,
            });
            let source = source.into_source("inspect", Vec::new())?;
            let scratch = scratch.unwrap_or_else(std::env::temp_dir);
            let inspected = shown(|it| restore::inspect(&source, &question, &scratch, it))?;
            let document = Document::new(&inspected, depth, values);
            let output = if json {
                let json = serde_json::to_string(&document);
                harmless_json(&json.map_err(|error| Fault::system(error.to_string()))?)
            } else {
                text(&document)
            };
            Ok((output, inspected.warnings))
        })
    }
}
