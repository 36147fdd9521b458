//! The process: its command line, then its settings or all mistakes in them, then the app until a
//! signal.

use std::env;
use std::io::{self, Write};
use std::process::ExitCode;

use metastore_proto::config::{self, ConfigError, LogFormat, Review, Settings, Warning};
use metastore_sidecar::app::telemetry::{self, Verbosity};
use metastore_sidecar::app::{Start, tasks};
use metastore_sidecar::cli::arguments::{self, Command, Format};
use metastore_sidecar::cli::status::{self, Found};
use metastore_sidecar::reload::Warnings;
use metastore_sidecar::server::listen;
use metastore_sidecar::validate::{print, report};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{error, info, warn};

/// `EX_USAGE`: the environment or the command line is wrong.
const EXIT_CONFIGURATION: u8 = 64;
/// `EX_UNAVAILABLE`: the port is taken, or no sidecar answers.
const EXIT_UNAVAILABLE: u8 = 69;
/// `EX_SOFTWARE`: the system refuses what the process needs.
const EXIT_SOFTWARE: u8 = 70;

fn main() -> ExitCode {
    let arguments = env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned());
    match arguments::parse(&arguments.collect::<Vec<_>>()) {
        Ok(Command::Serve) => start(),
        Ok(Command::Validate { explain, format }) => validate(explain, format),
        Ok(Command::Status { watch, format }) => show_status(watch, format),
        Ok(Command::Print(text)) => output(&text),
        Err(error) => refuse(&format!("metastore-sidecar: {error}")),
    }
}

fn read_environment() -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
    config::read(env::vars_os(), config::read_file)
}

fn review_environment() -> Review {
    config::review(env::vars_os(), config::read_file)
}

fn validate(explain: bool, format: Format) -> ExitCode {
    let Ok(runtime) = runtime() else { return ExitCode::from(EXIT_SOFTWARE) };
    let report = runtime.block_on(report::report(review_environment()));
    runtime.shutdown_background();
    let printed = output(&match format {
        Format::Text => print::text(&report, explain),
        Format::Json => print::json(&report, explain),
    });
    if report.errors.is_empty() { printed } else { ExitCode::from(EXIT_CONFIGURATION) }
}

fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

fn show_status(watch: bool, format: Format) -> ExitCode {
    match status::show(status::address(env::vars_os()), watch, format) {
        Ok(Found::Healthy) => ExitCode::SUCCESS,
        Ok(Found::NoSidecar) => ExitCode::from(EXIT_UNAVAILABLE),
        // An error means that the output is closed.
        Ok(Found::Unhealthy) | Err(_) => ExitCode::FAILURE,
    }
}

fn start() -> ExitCode {
    let Review { settings, mut errors, warnings } = review_environment();
    let (verbosity, _writer) = telemetry::start(&settings.log);
    if !errors.is_empty() {
        // In a pod core does not start after this, and so cannot name a store that is elsewhere.
        errors.extend(config::wrong_store(&settings));
        return refuse_settings(settings.log.format, &errors);
    }
    serve(settings, warnings, verbosity)
}

/// Reports wrong settings. With the log format JSON they are logged as JSON, because a log
/// collector cannot parse plain text.
fn refuse_settings(format: LogFormat, errors: &[ConfigError]) -> ExitCode {
    if format == LogFormat::Text {
        return refuse(&errors.iter().map(|error| format!("{error}\n")).collect::<String>());
    }
    for error in errors {
        error!("{error}");
    }
    ExitCode::from(EXIT_CONFIGURATION)
}

fn serve(settings: Settings, warnings: Vec<Warning>, verbosity: Verbosity) -> ExitCode {
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(error) => {
            error!(%error, "the sidecar cannot start its runtime");
            return ExitCode::from(EXIT_SOFTWARE);
        }
    };
    let code = runtime.block_on(run(settings, warnings, verbosity));
    // A measurement of the disk may hang: the process does not wait for it.
    runtime.shutdown_background();
    code
}

async fn run(settings: Settings, of_settings: Vec<Warning>, verbosity: Verbosity) -> ExitCode {
    let hangup = match signal(SignalKind::hangup()) {
        Ok(hangup) => hangup,
        Err(error) => {
            error!(%error, "the sidecar cannot receive signals");
            return ExitCode::from(EXIT_SOFTWARE);
        }
    };
    let warnings = match report::at_start(&settings).await {
        Ok(of_machine) => Warnings { of_settings, of_machine },
        Err(errors) => return refuse_settings(settings.log.format, &errors),
    };
    for warning in warnings.texts() {
        warn!("{warning}");
    }
    let address = settings.sidecar.listen;
    let listener = match listen::bind(address) {
        Ok(listener) => listener,
        Err(error) => {
            error!(%address, %error, "the sidecar cannot listen on its address; set METASTORE_SIDECAR_LISTEN");
            return ExitCode::from(EXIT_UNAVAILABLE);
        }
    };
    let read = read_environment;
    let start = Start { settings, warnings, listener, verbosity, hangup, read };
    match tasks::run(start).await {
        Ok(()) => {
            info!("the sidecar has stopped");
            ExitCode::SUCCESS
        }
        Err(error) => {
            error!(%error, "the sidecar cannot receive signals");
            ExitCode::from(EXIT_SOFTWARE)
        }
    }
}

fn output(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Prints to standard error. If that is closed, the exit code remains.
fn refuse(text: &str) -> ExitCode {
    drop(io::stderr().write_all(text.as_bytes()));
    ExitCode::from(EXIT_CONFIGURATION)
}
