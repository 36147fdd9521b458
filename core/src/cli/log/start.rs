//! Makes the first line of the log identify the store: its data directory, name, settings file and
//! revision. The revision is known only after the Raft log was replayed, so other lines are held
//! back until then. They are released earlier after 2 seconds, when they reach 64 KiB, or when the
//! process ends.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use metastore_settings::{Settings, escape_unprintable};
use parking_lot::{Mutex, ReentrantMutex};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::outputs;
use super::queue::Line;

const HELD_TIME_MAX: Duration = Duration::from_secs(2);
const HELD_BYTES_MAX: usize = 64 << 10;

/// The lines that wait for the first one. `None`: lines are written at once.
static HELD: Mutex<Option<Held>> = Mutex::new(None);
/// Locked while the first line and the held lines are written, so that no other thread's line gets
/// between them. It is reentrant because logging the first line locks it again.
static ORDER: ReentrantMutex<()> = ReentrantMutex::new(());
/// Whether the first line has yet to be written. It stays locked while that line is written.
static IS_FIRST: Mutex<bool> = Mutex::new(true);
static MEMBER: OnceLock<Member> = OnceLock::new();

struct Member {
    data_dir: String,
    name: String,
    settings_file: Option<String>,
}

#[derive(Default)]
struct Held {
    lines: Vec<Line>,
    bytes: usize,
}

/// Passes the held lines, if any, to the outputs.
fn write_held(held: Option<Held>) {
    held.unwrap_or_default().lines.into_iter().for_each(outputs::write);
}

/// Gives each line a [`Writer`].
pub(super) struct Lines;

impl MakeWriter<'_> for Lines {
    type Writer = Writer;

    fn make_writer(&self) -> Writer {
        Writer { level: Level::INFO, is_audit: false }
    }

    fn make_writer_for(&self, line: &Metadata<'_>) -> Writer {
        Writer { level: *line.level(), is_audit: line.target() == "audit" }
    }
}

/// Holds a line back, or passes it to the outputs if lines are no longer held back.
pub(super) struct Writer {
    level: Level,
    is_audit: bool,
}

impl Write for Writer {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let line = Line { level: self.level, is_audit: self.is_audit, text: text.to_vec() };
        let _order = ORDER.lock();
        let mut held = HELD.lock();
        if let Some(held) = held.as_mut()
            && held.bytes < HELD_BYTES_MAX
        {
            held.lines.push(line);
            held.bytes += text.len();
            return Ok(text.len());
        }
        // If lines are still held, they have reached the limit, and holding ends here.
        write_held(held.take());
        outputs::write(line);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Holds the log back until [`announce`].
pub(crate) fn hold(settings: &Settings) {
    let file = settings.config_file.as_ref().or(settings.env_file.as_ref());
    let file = file.and_then(|path| std::path::absolute(path).ok());
    MEMBER.get_or_init(|| Member {
        data_dir: settings.member.absolute_data_dir().to_string_lossy().into_owned(),
        name: settings.member.name.clone(),
        settings_file: file.map(|path| path.to_string_lossy().into_owned()),
    });
    *HELD.lock() = Some(Held::default());
    let timer = std::thread::Builder::new().name("start log".to_owned()).spawn(|| {
        std::thread::sleep(HELD_TIME_MAX);
        announce(None);
    });
    if timer.is_err() {
        announce(None);
    }
}

/// The first call writes the first line, followed by the lines that were held back. A later call
/// logs a line only if it has a `revision`, which the first line then lacked.
pub(crate) fn announce(revision: Option<i64>) {
    let Some(member) = MEMBER.get() else { return };
    let data_dir = escape_unprintable(&member.data_dir);
    let name = escape_unprintable(&member.name);
    let settings_file = member.settings_file.as_deref().map(escape_unprintable);
    let mut is_first = IS_FIRST.lock();
    if *is_first {
        *is_first = false;
        let _order = ORDER.lock();
        // Holding ends first, so that the next line is written at once, before the held lines.
        let held = HELD.lock().take();
        let version = env!("CARGO_PKG_VERSION");
        tracing::info!(version, data_dir, name, settings_file, revision, "metastore-core starts");
        write_held(held);
    } else if revision.is_some() {
        tracing::info!(data_dir, name, settings_file, revision, "the data is open");
    }
}

/// Writes the lines that were held back, without the first line. This is for the panic hook, which
/// must not log.
pub(crate) fn release() {
    write_held(HELD.try_lock().and_then(|mut held| held.take()));
}
