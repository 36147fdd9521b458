//! `metastore-sidecar` without a command: reads the settings or reports every error in them, and
//! runs the app until a signal stops it.

use std::process::ExitCode;

use metastore_messages::file_modes;
use metastore_settings::{ConfigError, LogFormat, Review, Settings, Warning, environment};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{error, info, warn};

use crate::cli::app::telemetry::{self, Verbosity};
use crate::cli::app::{Start, tasks};
use crate::cli::process::{EXIT_CONFIGURATION, EXIT_SOFTWARE, EXIT_UNAVAILABLE, refuse, runtime};
use crate::reload::Warnings;
use crate::server::listen;
use crate::validate::report;

pub fn execute() -> ExitCode {
    file_modes::restrict_umask();
    let Review { settings, mut errors, warnings } = environment::review(None);
    errors.extend(metastore_settings::sidecar_conflict(&settings));
    errors.extend(settings.discarded_path_error(metastore_settings::Process::Sidecar));
    let (verbosity, _writer) = telemetry::start(&settings.log);
    if !errors.is_empty() {
        // In a pod, core does not start after the sidecar has failed. The sidecar therefore also
        // reports core's errors about the data directory, such as a store that is in another place.
        errors.extend(metastore_settings::data_dir_errors(&settings));
        return refuse_settings(settings.log.format, &errors);
    }
    serve_in_runtime(settings, warnings, verbosity)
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

fn serve_in_runtime(settings: Settings, warnings: Vec<Warning>, verbosity: Verbosity) -> ExitCode {
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(error) => {
            error!(%error, "the sidecar cannot start its runtime");
            return ExitCode::from(EXIT_SOFTWARE);
        }
    };
    let code = runtime.block_on(serve(settings, warnings, verbosity));
    // The process does not wait for blocking tasks, because a measurement of the disk may hang.
    runtime.shutdown_background();
    code
}

async fn serve(
    settings: Settings,
    settings_warnings: Vec<Warning>,
    verbosity: Verbosity,
) -> ExitCode {
    let hangup = match signal(SignalKind::hangup()) {
        Ok(hangup) => hangup,
        Err(error) => {
            error!(%error, "the sidecar cannot receive signals");
            return ExitCode::from(EXIT_SOFTWARE);
        }
    };
    let warnings = match report::at_start(&settings).await {
        Ok(of_machine) => Warnings { of_settings: settings_warnings, of_machine },
        Err(errors) => return refuse_settings(settings.log.format, &errors),
    };
    for warning in warnings.texts() {
        warn!("{warning}");
    }
    let address = settings.sidecar.listen;
    let listener = match listen::bind(address, &settings.listen) {
        Ok(listener) => listener,
        Err(error) => {
            error!(%address, %error, "the sidecar cannot listen on its address; set METASTORE_SIDECAR_LISTEN");
            return ExitCode::from(EXIT_UNAVAILABLE);
        }
    };
    let start = Start { settings, warnings, listener, verbosity, hangup, read_environment };
    // The tasks fail only if they cannot register their signal handlers.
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

fn read_environment() -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
    environment::review(None).into_result()
}
