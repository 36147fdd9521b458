//! `metastore-core` without a command: reads the settings or reports every error in them, runs the
//! server, and exits.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use metastore_core::api::auth::Secrets;
use metastore_core::api::worker::context::{Hooks, SettingsResult, Variables};
use metastore_core::store::directory::read_incarnation;
use metastore_messages::file_modes;
use metastore_settings::{ConfigError, LogFormat, Review, Settings, Warning, environment};

use crate::cli::output::EX_USAGE;
use crate::cli::{copying, log};

/// How long a first start waits for the name of its own peer URL to resolve, as in etcd.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn execute() -> ExitCode {
    // This may re-execute the program with a setting that speeds up glibc's `memcpy`. It comes
    // first, because the new process must inherit the original umask.
    copying::make_fast();
    file_modes::restrict_umask();
    #[cfg(target_env = "gnu")]
    crate::cli::allocator::tune();

    let file_replacement = None;
    let Review { mut settings, mut errors, warnings } = environment::review(file_replacement);
    log::init(&settings);
    errors.extend(metastore_settings::data_dir_errors(&settings));
    errors.extend(settings.discarded_path_error(metastore_settings::Process::Core));
    // A start that is refused anyway does not retry a name that fails to resolve.
    let resolve_timeout = if errors.is_empty() { RESOLVE_TIMEOUT } else { Duration::ZERO };
    errors.extend(metastore_settings::peer_address_mismatch(&settings, resolve_timeout));
    let secrets = Secrets::load(&settings);
    // The outputs are opened only if everything else is valid. Until then the log goes to standard
    // error, where an operator sees why the settings are refused.
    if errors.is_empty() && secrets.is_ok() {
        let opened = log::outputs::open(&settings);
        errors.extend(opened.err());
    }
    // A member that has data keeps the peer URLs that it advertised last. An error is ignored here,
    // because the server reports an unreadable file when it starts.
    if let Ok(Some(last)) = read_incarnation(&settings.member.data_dir) {
        settings.keep_peer_urls(&last.advertised);
    }

    match secrets {
        Ok(secrets) if errors.is_empty() => {
            run(&settings, &secrets, &[warnings, secrets.warnings.clone()].concat())
        }
        Ok(_) => refuse_settings(&settings, &errors),
        Err(secret_errors) => {
            // `respelled` names each setting as the operator wrote it.
            errors.extend(secret_errors.into_iter().map(|error| settings.respelled(error)));
            refuse_settings(&settings, &errors)
        }
    }
}

/// Reports the errors in the format of the log, because a reader of JSON logs cannot parse plain
/// lines. As an exception, a person who uses etcd's flags at a terminal gets plain lines, although
/// JSON is etcd's default.
fn refuse_settings(settings: &Settings, errors: &[ConfigError]) -> ExitCode {
    let is_interactive = settings.is_like_etcd() && std::io::stderr().is_terminal();
    if settings.log.format == LogFormat::Text || is_interactive {
        return refuse_with_plain_lines(errors);
    }
    for error in errors {
        tracing::error!("{error}");
    }
    ExitCode::from(EX_USAGE)
}

/// Reports all errors at once, so that they can be fixed together.
#[expect(clippy::print_stderr, reason = "plain lines for a person")]
fn refuse_with_plain_lines(errors: &[ConfigError]) -> ExitCode {
    for error in errors {
        eprintln!("metastore-core: {error}");
    }
    ExitCode::from(EX_USAGE)
}

/// Makes a panic in any thread abort the process, because the other threads could not serve without
/// the thread that panicked.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // This thread aborts the process even if `report` blocks because standard error is not
        // read. It allows one timeout for the flush below, and another for `report`.
        drop(std::thread::Builder::new().spawn(|| {
            std::thread::sleep(2 * log::outputs::FLUSH_TIMEOUT);
            std::process::abort();
        }));
        // Lines that are still held back for the first line of the log would otherwise be lost.
        log::start::release();
        log::outputs::flush();
        report(panic);
        std::process::abort();
    }));
}

fn run(settings: &Settings, secrets: &Secrets, warnings: &[Warning]) -> ! {
    abort_on_panic();
    // The first line of the log identifies the store and its revision, which is known only after
    // the replay. Other lines are held back until `announce` has written that line.
    log::start::hold(settings);
    let replayed = |revision| log::start::announce(Some(revision));
    let hooks = Hooks {
        read: read_again,
        log_level: log::set_level,
        replayed,
        flush_log,
        dropped_log_lines: log::dropped_lines,
    };
    let ended = metastore_core::server::run(settings, secrets, warnings, hooks);
    // The queued lines are flushed first, so that the final error does not wait behind them.
    flush_log();
    let code = match ended {
        Ok(()) => 0,
        Err(fault) => {
            // The message names settings as the operator wrote them. Its control characters are
            // escaped, because it may contain the name of a file that core did not create.
            let message = settings.respell_variables(&fault.to_string());
            tracing::error!("core stops: {}", metastore_settings::escape_unprintable(&message));
            flush_log();
            fault.kind.exit_code()
        }
    };
    exit_at_once(code)
}

/// Writes the first line of the log without a revision, unless it has been written, and the lines
/// that were held back for it. Then waits until the outputs have written everything.
fn flush_log() {
    log::start::announce(None);
    log::outputs::flush();
}

/// Ends the process without waiting for threads. A thread may be blocked in a disk operation that
/// never returns, and a normal exit would wait for RocksDB's threads.
#[expect(unsafe_code, reason = "there is no safe call that ends a process at once with a code")]
fn exit_at_once(code: i32) -> ! {
    // SAFETY: _exit takes a number and does not return.
    unsafe { libc::_exit(code) }
}

/// Reads the settings again while core runs. If `variables` are given, they are used instead of
/// the settings file.
fn read_again(variables: Option<Variables>) -> SettingsResult {
    environment::review(variables).into_result()
}
