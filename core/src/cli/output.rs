//! What the commands share to report their result.

use std::io::Write;

/// sysexits.h: the command line or the configuration is wrong.
pub(crate) const EX_USAGE: u8 = 64;

/// Prints a line on standard output. A closed output is no error: the exit code has the result.
pub(crate) fn print_line(text: &str) {
    drop(writeln!(std::io::stdout(), "{text}"));
}
