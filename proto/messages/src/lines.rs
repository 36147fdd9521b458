//! Writes the lines of a log to a file, a pipe or a terminal.

use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::time::Duration;

/// The pause while a non-blocking pipe is full.
const PAUSE: Duration = Duration::from_millis(2);

/// Writes log lines. Unlike the standard streams, it buffers nothing and reports every error, so a
/// caller can count the lines that are lost.
#[derive(Debug, Default)]
pub struct LineWriter {
    /// Whether the previous line was written only in part. The next write then begins with a line
    /// break, so that the two lines are not joined.
    is_mid_line: bool,
}

impl LineWriter {
    /// Writes `line`, which must include its line break. If a pipe is full, this waits for the
    /// reader, even if another process has made the pipe non-blocking.
    pub fn write(&mut self, output: impl AsFd, line: &[u8]) -> io::Result<()> {
        let separator: &[u8] = if self.is_mid_line { b"\n" } else { b"" };
        for mut rest in [separator, line] {
            while !rest.is_empty() {
                match rustix::io::write(&output, rest).map_err(io::Error::from) {
                    Ok(0) => return Err(ErrorKind::WriteZero.into()),
                    Ok(written) => {
                        rest = rest.get(written..).unwrap_or_default();
                        self.is_mid_line = !rest.is_empty();
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        std::thread::sleep(PAUSE);
                    }
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }
}
