//! `metastore-core` without a command: reads the settings or reports every error in them, runs the
//! server, and exits.

use std::process::ExitCode;

use metastore_core::api::auth::Secrets;
use metastore_core::api::worker::context::{Hooks, Reading, Variables};
use metastore_proto::config::{self, ConfigError, LogFormat, Review, Settings, Warning};

use crate::cli::output::EX_USAGE;
use crate::cli::{copying, log, start_log};

pub(crate) fn execute() -> ExitCode {
    copying::make_fast();
    let Review { settings, mut errors, warnings } =
        config::review(std::env::vars_os(), config::read_file);
    log::init(&settings.log);
    errors.extend(config::wrong_store(&settings));
    match Secrets::load(&settings) {
        Ok(secrets) if errors.is_empty() => run(&settings, &secrets, &warnings),
        loaded => {
            errors.extend(loaded.err().into_iter().flatten());
            refuse_settings(settings.log.format, &errors)
        }
    }
}

/// Reports the errors in the format of the log: a reader of JSON logs cannot parse plain lines.
fn refuse_settings(format: LogFormat, errors: &[ConfigError]) -> ExitCode {
    if format == LogFormat::Text {
        return refuse(errors);
    }
    for error in errors {
        tracing::error!("{error}");
    }
    ExitCode::from(EX_USAGE)
}

/// A panic in any thread aborts the process. The other threads could not serve without that one.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        start_log::release();
        report(panic);
        std::process::abort();
    }));
}

fn run(settings: &Settings, secrets: &Secrets, warnings: &[Warning]) -> ! {
    abort_on_panic();
    start_log::hold(settings);
    let replayed = |revision| start_log::announce(Some(revision));
    let hooks = Hooks { read: read_again, log_level: log::set_level, replayed };
    let ended = metastore_core::server::run(settings, secrets, warnings, hooks);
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

/// Reports all errors at once, so that they can be fixed together.
#[expect(clippy::print_stderr, reason = "plain lines for a person")]
fn refuse(errors: &[ConfigError]) -> ExitCode {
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
