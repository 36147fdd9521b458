//! `metastore-sidecar validate`: checks the settings and the machine, and prints the findings.

use std::process::ExitCode;
use std::time::Duration;

use metastore_settings::{Process, Review, environment};

use crate::cli::arguments::Format;
use crate::cli::process::{EXIT_CONFIGURATION, EXIT_SOFTWARE, output, runtime};
use crate::validate::{endpoint, print, report};

pub fn execute(explain: bool, format: Format) -> ExitCode {
    let Ok(runtime) = runtime() else { return ExitCode::from(EXIT_SOFTWARE) };
    let mut review = environment::review(None);
    let Review { settings, errors, warnings } = &mut review;
    if errors.is_empty() {
        errors.extend(metastore_settings::predict_directory_error(settings));
        errors.extend(settings.missing_credential());
    }
    errors.extend(metastore_settings::sidecar_conflict(settings));
    errors.extend(metastore_settings::peer_address_mismatch(settings, Duration::ZERO));
    warnings.extend(endpoint::warnings(settings));
    warnings.extend(metastore_settings::unit_warnings(settings, Process::Sidecar));
    let report = runtime.block_on(report::report(review));
    // The process does not wait for a check that still hangs.
    runtime.shutdown_background();
    let printed = output(&match format {
        Format::Text => print::text(&report, explain),
        Format::Json => print::json(&report, explain),
    });
    if report.errors.is_empty() { printed } else { ExitCode::from(EXIT_CONFIGURATION) }
}
