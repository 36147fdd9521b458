//! The first line of the log says which store this is: data directory, name, settings file and
//! revision. The revision is known only after the replay, so the other lines are held back until
//! then: at most 2 s and 64 KiB, or until the process ends.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use metastore_proto::config::{Settings, harmless};
use parking_lot::Mutex;

const HELD_TIME_MAX: Duration = Duration::from_secs(2);
const HELD_BYTES_MAX: usize = 64 << 10;

/// The lines that wait for the first one. `None`: lines are written at once.
static HELD: Mutex<Option<Vec<u8>>> = Mutex::new(None);
/// Locked while the first line is written, and then `false`.
static IS_FIRST: Mutex<bool> = Mutex::new(true);
static MEMBER: OnceLock<Member> = OnceLock::new();

struct Member {
    data_dir: String,
    name: String,
    settings_file: Option<String>,
}

/// Standard error, or the lines that are held back.
pub(crate) struct Writer;

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut held = HELD.lock();
        if let Some(lines) = held.as_mut().filter(|it| it.len() < HELD_BYTES_MAX) {
            lines.extend_from_slice(line);
            return Ok(line.len());
        }
        let before = held.take().unwrap_or_default();
        drop(held);
        let mut stderr = io::stderr().lock();
        stderr.write_all(&before)?;
        stderr.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Holds the log back until [`announce`].
pub(crate) fn hold(settings: &Settings) {
    let file = settings.env_file.as_ref().and_then(|path| std::path::absolute(path).ok());
    MEMBER.get_or_init(|| Member {
        data_dir: settings.member.absolute_data_dir().to_string_lossy().into_owned(),
        name: settings.member.name.clone(),
        settings_file: file.map(|path| path.to_string_lossy().into_owned()),
    });
    *HELD.lock() = Some(Vec::new());
    let timer = std::thread::Builder::new().name("start log".to_owned()).spawn(|| {
        std::thread::sleep(HELD_TIME_MAX);
        announce(None);
    });
    if timer.is_err() {
        announce(None);
    }
}

/// Writes the first line, and then those that were held back. Later it writes a line only for a
/// revision.
pub(crate) fn announce(revision: Option<i64>) {
    let Some(member) = MEMBER.get() else { return };
    let (data_dir, name) = (harmless(&member.data_dir), harmless(&member.name));
    let settings_file = member.settings_file.as_deref().map(harmless);
    let mut is_first = IS_FIRST.lock();
    if std::mem::take(&mut *is_first) {
        // This lock is reentrant: it keeps the lines of other threads behind the first one.
        let mut stderr = io::stderr().lock();
        let held = HELD.lock().take().unwrap_or_default();
        let version = env!("CARGO_PKG_VERSION");
        tracing::info!(version, data_dir, name, settings_file, revision, "metastore-core starts");
        // A closed standard error is no reason to stop.
        drop(stderr.write_all(&held));
    } else if revision.is_some() {
        tracing::info!(data_dir, name, settings_file, revision, "the data is open");
    }
}

/// Writes the lines that were held back. For a panic, in which no line may be logged.
pub(crate) fn release() {
    let held = HELD.try_lock().and_then(|mut held| held.take());
    drop(io::stderr().write_all(&held.unwrap_or_default()));
}
