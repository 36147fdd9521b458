//! The arguments of `inspect`. Their doc comments are the text of `--help`.

use std::env;
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use metastore_core::restore::{self, Question};
use metastore_domain::Fault;
use metastore_settings::{USAGE_DEPTH_MAX, harmless_json, unescaped_key};

use super::document::Document;
use super::interrupt::remove_on_signal;
use super::text::text;
use crate::cli::progress::shown;
use crate::cli::restore::{SourceArguments, run_command, warn};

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
            let question = key.map_or(Question::Usage, |key| Question::History {
                key: unescaped_key(key.as_bytes()),
                limit: limit as usize,
                with_values: values,
            });
            let source = source.into_source("inspect", Vec::new())?;
            let temporary =
                restore::temporary_for(&source, &scratch.map_or_else(default_scratch, Ok)?)?;
            remove_on_signal(temporary.path.clone())?;
            let inspected = shown(|it| restore::inspect(&source, &question, temporary, it))?;
            print(&Document::new(&inspected, depth, values), json)?;
            warn("inspect", &inspected.warnings);
            Ok(())
        })
    }
}

/// A pod's /tmp may have a limit that its file system does not show, as it has in the chart.
fn default_scratch() -> Result<PathBuf, Fault> {
    if env::var_os("KUBERNETES_SERVICE_HOST").is_some() && env::var_os("TMPDIR").is_none() {
        return Err(Fault::setting(
            "a copy of the store in /tmp could cause the eviction of this pod; name a directory with \
             enough space with --scratch",
        ));
    }
    Ok(env::temp_dir())
}

/// The output is the result, so a failure to write it is an error, unless the reader has left.
fn print(document: &Document, as_json: bool) -> Result<(), Fault> {
    let output = if as_json {
        let json = serde_json::to_string(document);
        harmless_json(&json.map_err(|error| Fault::system(error.to_string()))?)
    } else {
        text(document)
    };
    match writeln!(io::stdout(), "{output}") {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Fault::unusable(format!("cannot write the output: {error}")))
        }
        _ => Ok(()),
    }
}
