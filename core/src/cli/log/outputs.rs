//! Sends each log line to the configured outputs, after removing passwords from its URLs. Until the
//! outputs are open, lines go to standard error, so that an operator sees why settings are refused.

use std::borrow::Cow;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use metastore_messages::lines::LineWriter;
use metastore_settings::{ConfigError, LogOutput, Settings};
use tracing::Level;

use super::file::LogFile;
use super::queue::{Line, Queue, count_dropped_line};

const JOURNAL: &str = "/run/systemd/journal/socket";
/// A line that a busy journal does not take within this time goes to standard error.
const JOURNAL_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a process that ends waits for the readers of its log.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static OUTPUTS: OnceLock<Outputs> = OnceLock::new();

struct Outputs {
    configured: Vec<Arc<Queue>>,
    /// The queue for standard error, or `None` if standard error is a configured output. It gets
    /// the lines that another output fails to write, so that a full disk does not hide why core
    /// stops.
    fallback: Option<Arc<Queue>>,
}

enum Output {
    Stderr,
    Stdout,
    Journal(UnixDatagram),
    File(Box<LogFile>),
}

impl Output {
    fn write(
        &mut self,
        writer: &mut LineWriter,
        Line { level, text, .. }: &Line,
    ) -> io::Result<()> {
        match self {
            Self::Stderr => writer.write(io::stderr(), text),
            Self::Stdout => writer.write(io::stdout(), text),
            Self::Journal(socket) => {
                socket.send_to(&journal_entry(*level, text), JOURNAL).map(drop)
            }
            Self::File(file) => writer.write(file.prepare_line(text.len()), text),
        }
    }

    /// Starts the thread that writes to this output, and returns its queue. Each output has its own
    /// thread, so an output that blocks does not affect the others.
    fn start(mut self, fallback: Option<Arc<Queue>>) -> io::Result<Arc<Queue>> {
        let mut writer = LineWriter::default();
        let write = move |line: &Line| {
            let is_written = self.write(&mut writer, line).is_ok();
            if !is_written && let Some(fallback) = &fallback {
                fallback.push(line.clone());
            }
            is_written
        };
        let queue = Arc::<Queue>::default();
        let lines = Arc::clone(&queue);
        std::thread::Builder::new()
            .name("log output".to_owned())
            .spawn(move || lines.drain(write))?;
        Ok(queue)
    }
}

/// Opens all outputs, or none.
pub(crate) fn open(settings: &Settings) -> Result<(), ConfigError> {
    let cannot_write = |name: &dyn std::fmt::Display, error: io::Error| {
        let reason = format!("cannot write to {name}: {error}");
        settings.finding("METASTORE_LOG_OUTPUTS", reason, "correct that, or write stderr")
    };
    let start = |output: Output, fallback| {
        output.start(fallback).map_err(|it| cannot_write(&"the log", it))
    };
    let needs_fallback = !settings.log.outputs.contains(&LogOutput::Stderr);
    let fallback = if needs_fallback { Some(start(Output::Stderr, None)?) } else { None };
    let mut configured = Vec::new();
    for output in &settings.log.outputs {
        let output = match output {
            LogOutput::Stderr => Output::Stderr,
            LogOutput::Stdout => Output::Stdout,
            LogOutput::Journal => {
                Output::Journal(open_journal().map_err(|it| cannot_write(&JOURNAL, it))?)
            }
            LogOutput::File(path) => {
                let file = LogFile::open(path, settings.log.rotation);
                Output::File(Box::new(file.map_err(|it| cannot_write(&path.display(), it))?))
            }
        };
        configured.push(start(output, fallback.clone())?);
    }
    OUTPUTS.get_or_init(|| Outputs { configured, fallback });
    Ok(())
}

/// Sends one whole line to all outputs. Never blocks once the outputs are open.
pub(super) fn write(line: Line) {
    let line = Line { text: without_passwords(&line.text).into_owned(), ..line };
    match OUTPUTS.get() {
        Some(outputs) => outputs.configured.iter().for_each(|queue| queue.push(line.clone())),
        None => {
            // A closed standard error is no reason to stop.
            if Output::Stderr.write(&mut LineWriter::default(), &line).is_err() {
                count_dropped_line();
            }
        }
    }
}

/// Waits for the queued lines before the process ends, and drops them after [`FLUSH_TIMEOUT`].
pub(crate) fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    if let Some(Outputs { configured, fallback }) = OUTPUTS.get() {
        configured.iter().chain(fallback).for_each(|queue| queue.flush(deadline));
    }
}

/// Checks that the systemd journal listens, and returns a socket for sending to it. That socket is
/// not connected, so that it keeps working after a restart of the journal.
fn open_journal() -> io::Result<UnixDatagram> {
    UnixDatagram::unbound()?.connect(JOURNAL)?;
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(JOURNAL_TIMEOUT))?;
    Ok(socket)
}

/// Builds an entry in the journal's native protocol. The message is the whole line, as with etcd.
/// It is preceded by its length, so that no text in the line can begin another field.
fn journal_entry(level: Level, line: &[u8]) -> Vec<u8> {
    let priority = match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    };
    let head = format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=metastore-core\nMESSAGE\n");
    let line = line.trim_ascii_end();
    [head.as_bytes(), &(line.len() as u64).to_le_bytes(), line, b"\n"].concat()
}

const SEPARATOR: &str = "://";
/// Characters that the authority of a URL cannot contain.
const AUTHORITY_ENDS: [char; 7] = ['/', '?', '#', '"', '\\', ' ', '\n'];

/// Removes the users and passwords of URLs from a log line. The stored member list may contain such
/// a URL, and many messages quote a member's URL.
fn without_passwords(line: &[u8]) -> Cow<'_, [u8]> {
    if !line.contains(&b'@') {
        return Cow::Borrowed(line);
    }
    let Ok(text) = str::from_utf8(line) else { return Cow::Borrowed(line) };
    let mut parts = text.split(SEPARATOR);
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let authority = part.split(AUTHORITY_ENDS).next().unwrap_or_default();
        // A user without a password is kept: it may be the container in an Azure URL.
        let secret_len = match authority.rsplit_once('@') {
            Some((user, _host)) if user.contains(':') => user.len() + 1,
            Some(_) | None => 0,
        };
        let (_secret, rest) = part.split_at(secret_len);
        redacted.push_str(SEPARATOR);
        redacted.push_str(rest);
    }
    Cow::Owned(redacted.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_credentials_of_urls_are_removed() {
        for (line, expected) in [
            ("urls=\"http://a:b@h:1,https://a:b@c,d@i:2\"", "urls=\"http://h:1,https://i:2\""),
            ("at http://h:1 by a:b@example.com", "at http://h:1 by a:b@example.com"),
            ("abfs://container@account/a:b@c", "abfs://container@account/a:b@c"),
        ] {
            assert_eq!(without_passwords(line.as_bytes()), expected.as_bytes());
        }
    }
}
