//! The log: its level, its format and the thread that writes it.

use std::io;

use metastore_messages::lines::LineWriter;
use metastore_settings::{LogFormat, LogLevel, LogSettings};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt, registry, reload};

use crate::metrics::dropped_lines;

/// Standard error. The writing thread passes one whole line to each call, and ignores errors.
#[derive(Default)]
struct Stderr(LineWriter);

impl io::Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.0.write(io::stderr(), line).is_err() {
            dropped_lines::count_failed();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Changes the log level.
#[derive(Clone)]
pub struct Verbosity(reload::Handle<Targets, Registry>);

impl Verbosity {
    /// Logs messages of this level and of more severe levels from now on.
    pub fn set(&self, level: LogLevel) {
        // Fails only if the subscriber was dropped, and it lives as long as the process.
        drop(self.0.reload(level_filter(level)));
    }
}

/// Lines that may wait for the writing thread. Further lines are dropped.
const LINES_MAX: usize = 4096;

/// Starts to log to standard error. Call it once. Dropping the guard writes the lines that wait.
///
/// A separate thread writes, so that a log collector that stops reading does not stop the probes.
pub fn start(settings: &LogSettings) -> (Verbosity, WorkerGuard) {
    let (writer, guard) = NonBlockingBuilder::default()
        .lossy(true)
        .buffered_lines_limit(LINES_MAX)
        .thread_name("log")
        .finish(Stderr::default());
    dropped_lines::register_queue_counter(writer.error_counter());
    let (filter, handle) = reload::Layer::new(level_filter(settings.level));
    let lines = fmt::layer().with_writer(writer).with_target(false);
    let lines = match settings.format {
        LogFormat::Text => lines.with_ansi(io::IsTerminal::is_terminal(&io::stderr())).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    registry().with(lines.with_filter(filter)).init();
    (Verbosity(handle), guard)
}

/// Applies `level` to the sidecar's own messages. Libraries log at most warnings and errors.
fn level_filter(level: LogLevel) -> Targets {
    let level = match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        .with_target("metastore_sidecar", level)
}
