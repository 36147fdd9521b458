//! Prints the results of commands on standard output.

use std::io::{self, Write};

use metastore_domain::Fault;
use metastore_settings::escape_unprintable_in_json;
use serde::Serialize;

/// sysexits.h: the command line or the configuration is wrong.
pub(crate) const EX_USAGE: u8 = 64;

/// Prints a line on standard output. A failure is ignored, because the exit code also reports the
/// result.
pub(crate) fn print_line(text: &str) {
    drop(writeln!(io::stdout(), "{text}"));
}

/// Prints a result as JSON or as text. A failure to write it is an error, unless the reader has
/// closed the pipe, as `head` does.
pub(crate) fn print_result<T: Serialize>(
    result: &T,
    as_json: bool,
    text: fn(&T) -> String,
) -> Result<(), Fault> {
    let output = if as_json {
        let json = serde_json::to_string(result);
        escape_unprintable_in_json(&json.map_err(|error| Fault::system(error.to_string()))?)
    } else {
        text(result)
    };
    match writeln!(io::stdout(), "{output}") {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Fault::unusable(format!("cannot write the output: {error}")))
        }
        _ => Ok(()),
    }
}
