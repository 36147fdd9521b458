//! Sets up the format and the level of the log. The level can be changed at run time.

use std::sync::OnceLock;

use metastore_core::store::engine::manifest;
use metastore_settings::{LogFormat, LogLevel, LogOutput, Settings};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use super::etcd_json::EtcdJson;
use super::start;

/// Changes the level of the log. Empty before the log has started.
static LOG_LEVEL: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

pub(crate) fn set_level(level: LogLevel) {
    if let Some(handle) = LOG_LEVEL.get() {
        // This fails only when the log is gone.
        drop(handle.reload(filter(level)));
    }
}

fn filter(level: LogLevel) -> EnvFilter {
    EnvFilter::new(format!(
        "{},audit=info,h2=warn,hyper=warn,tonic=warn,tower=warn",
        level.as_str()
    ))
}

/// Sets up the log for a subcommand. A subcommand prints its results itself, so only the warnings
/// about RocksDB's MANIFEST file are logged. They must appear at once, because the process may be
/// killed before it has a result.
pub(crate) fn init_for_command() {
    let filter = Targets::new().with_target(manifest::LOG_TARGET, Level::WARN);
    let lines = fmt::layer().with_writer(std::io::stderr).with_target(false).with_ansi(false);
    tracing_subscriber::registry().with(filter).with(lines).init();
}

/// Sets up the log for a core that serves.
pub(crate) fn init(settings: &Settings) {
    let log = &settings.log;
    let (filter, handle) = reload::Layer::new(filter(log.level));
    // This function is called only once, so the handle is not set yet.
    drop(LOG_LEVEL.set(handle));
    // The same format as the sidecar's log lines.
    let lines = fmt::layer().with_writer(start::Lines).with_target(false);
    let subscriber = tracing_subscriber::registry().with(filter);
    match log.format {
        LogFormat::Json if settings.is_like_etcd() => {
            subscriber.with(lines.event_format(EtcdJson)).init();
        }
        LogFormat::Json => subscriber.with(lines.json().flatten_event(true)).init(),
        LogFormat::Text => {
            let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
            subscriber
                .with(lines.with_ansi(is_terminal && log.outputs == [LogOutput::Stderr]))
                .init();
        }
    }
}
