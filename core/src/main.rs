//! The program: reads the settings or reports every mistake in them, runs the server, and ends with
//! an exit code.

mod admin_call;
mod copying;
mod prestop;
mod probe;
mod start_log;

use std::fmt::Display;
use std::io::Write;
use std::process::ExitCode;
use std::sync::OnceLock;

use metastore_core::api::worker::context::{Hooks, Reading, Variables};
use metastore_proto::config::{
    self, ConfigError, LogFormat, LogLevel, LogSettings, Process, Review, Settings, Warning,
};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// sysexits.h: the configuration is wrong.
const EX_USAGE: u8 = 64;

fn main() -> ExitCode {
    let arguments = std::env::args_os().skip(1);
    let arguments: Vec<_> = arguments.map(|it| it.to_string_lossy().into_owned()).collect();
    let asks_for_help = arguments.iter().any(|it| it == "--help" || it == "-h");
    match arguments.first().map(String::as_str) {
        None => start(),
        // `--help` also works after a command. The command then does not run.
        Some("--help" | "-h" | "probe" | "prestop") if asks_for_help => {
            print_line(&help());
            ExitCode::SUCCESS
        }
        Some("probe") => probe::execute(arguments.get(1..).unwrap_or_default()),
        Some("prestop") => prestop::execute(arguments.get(1..).unwrap_or_default()),
        Some("--version" | "-V") => {
            print_line(&format!("metastore-core {}", env!("CARGO_PKG_VERSION")));
            ExitCode::SUCCESS
        }
        Some(other) => refuse(&[format!(
            "unknown argument {other}: settings are environment variables, and --help lists them"
        )]),
    }
}

fn start() -> ExitCode {
    copying::make_fast();
    let Review { settings, mut errors, warnings } =
        config::review(std::env::vars_os(), config::read_file);
    init_log(&settings.log);
    errors.extend(config::wrong_store(&settings));
    if !errors.is_empty() {
        return refuse_settings(settings.log.format, &errors);
    }
    run(&settings, &warnings)
}

/// Reports the mistakes in the format of the log: a reader of JSON logs cannot parse plain lines.
fn refuse_settings(format: LogFormat, errors: &[ConfigError]) -> ExitCode {
    if format == LogFormat::Text {
        return refuse(errors);
    }
    for error in errors {
        tracing::error!("{error}");
    }
    ExitCode::from(EX_USAGE)
}

/// A panic in any thread ends the process. The other threads could not serve without that one.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        start_log::release();
        report(panic);
        std::process::abort();
    }));
}

fn run(settings: &Settings, warnings: &[Warning]) -> ! {
    abort_on_panic();
    start_log::hold(settings);
    let replayed = |revision| start_log::announce(Some(revision));
    let hooks = Hooks { read: read_again, log_level: set_log_level, replayed };
    let ended = metastore_core::server::run(settings, warnings, hooks);
    start_log::announce(None);
    let code = match ended {
        Ok(()) => 0,
        Err(fault) => {
            // The fault may have the name of a foreign file, with control characters.
            tracing::error!("core stops: {}", config::harmless(&fault.to_string()));
            fault.kind.exit_code()
        }
    };
    exit_at_once(code)
}

/// Ends the process without waiting for threads. One may be inside a call of the disk that does not
/// return, and at a usual exit RocksDB waits for its threads too.
#[expect(unsafe_code, reason = "there is no safe call that ends a process at once with a code")]
fn exit_at_once(code: i32) -> ! {
    // SAFETY: _exit takes a number and does not return.
    unsafe { libc::_exit(code) }
}

/// Reports all mistakes at once, so that they can be mended in one go.
#[expect(clippy::print_stderr, reason = "plain lines for a person")]
fn refuse(errors: &[impl Display]) -> ExitCode {
    for error in errors {
        eprintln!("metastore-core: {error}");
    }
    ExitCode::from(EX_USAGE)
}

/// Reads the settings again while core runs. `lines` replace the settings file.
fn read_again(lines: Option<Variables>) -> Reading {
    match lines {
        Some(lines) => config::read_with(std::env::vars_os(), lines),
        None => config::read(std::env::vars_os(), config::read_file),
    }
}

/// Changes the level of the log. Empty before the log has started.
static LOG_LEVEL: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

fn set_log_level(level: LogLevel) {
    if let Some(handle) = LOG_LEVEL.get() {
        // This fails only when the log is gone.
        drop(handle.reload(filter(level)));
    }
}

fn filter(level: LogLevel) -> EnvFilter {
    EnvFilter::new(format!("{},h2=warn,hyper=warn,tonic=warn,tower=warn", level.as_str()))
}

fn init_log(log: &LogSettings) {
    let (filter, handle) = reload::Layer::new(filter(log.level));
    // Called once.
    drop(LOG_LEVEL.set(handle));
    // The same format as the sidecar's log lines.
    let lines = fmt::layer().with_writer(|| start_log::Writer).with_target(false);
    let log_of = tracing_subscriber::registry().with(filter);
    match log.format {
        LogFormat::Json => log_of.with(lines.json().flatten_event(true)).init(),
        LogFormat::Text => log_of
            .with(lines.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())))
            .init(),
    }
}

fn help() -> String {
    format!(
        "metastore-core serves etcd's v3 API.\n\n\
         Without arguments it serves. Two commands ask a running core with the same settings:\n\
         \x20 probe startup|ready|live   asks the sidecar, or else core; exits with 0 or 1\n\
         \x20 prestop [seconds]          asks core to drain, and waits (5 seconds)\n\n{}",
        config::help(Process::Core)
    )
}

/// Prints a line on standard output. A closed output is no error: the exit code has the result.
pub(crate) fn print_line(text: &str) {
    drop(writeln!(std::io::stdout(), "{text}"));
}
