//! `metastore-sidecar usage`: shows the key prefixes that occupy the most space in the running
//! core. It calls the admin socket, because the sidecar's HTTP port must not reveal all key names.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use metastore_messages::admin::usage_client::UsageClient;
use metastore_messages::admin::{MeasureRequest, MeasureResponse, UsageReport};
use metastore_messages::usage::KEYS_SHOWN;
use metastore_messages::words::milliseconds;
use metastore_settings::unescaped_key;
use tonic::Code;

use crate::admin::client::{CoreError, SocketCore, within};
use crate::cli::arguments::{Format, Usage};
use crate::cli::process::{
    EXIT_DAMAGED, EXIT_SOFTWARE, EXIT_UNAVAILABLE, complain, output, refuse, runtime, with_settings,
};
use crate::server::json;

/// The call's timeout is the time that core may wait for the scan, plus this margin.
const RESPONSE_MARGIN: Duration = Duration::from_secs(5);

/// Why there is no report.
struct Failure {
    exit_code: u8,
    message: String,
}

pub fn execute(usage: Usage) -> ExitCode {
    let Usage { prefix, limit, depth, wait, json, format } = usage;
    let prefix = unescaped_key(prefix.unwrap_or_default().as_bytes());
    // A prefix or a limit requires a scan for this call alone. Core keeps no earlier result of such
    // a scan, and does not continue it after the call.
    let needs_dedicated_scan = !prefix.is_empty() || limit.is_some();
    if needs_dedicated_scan && wait == Some(0) {
        return refuse("error: a prefix or --limit requires a new scan; omit --wait 0\n");
    }
    let default_wait_seconds = if needs_dedicated_scan { 3600 } else { 10 };
    let request = MeasureRequest {
        wait_ms: wait.unwrap_or(default_wait_seconds) * 1000,
        prefix: prefix.into(),
        limit: limit.unwrap_or_default(),
    };
    with_settings(|settings| match fetch(&settings.admin.socket, request) {
        Ok(report) if json || format == Format::Json => {
            output(&(json::text(&report.to_depth(depth)) + "\n"))
        }
        Ok(report) => output(&text(&report.to_depth(depth), limit)),
        Err(Failure { exit_code, message }) => {
            complain("error", &message);
            ExitCode::from(exit_code)
        }
    })
}

fn fetch(socket: &Path, request: MeasureRequest) -> Result<UsageReport, Failure> {
    let response = match runtime() {
        Ok(runtime) => runtime.block_on(measure(socket.to_owned(), request)),
        Err(error) => return Err(Failure { exit_code: EXIT_SOFTWARE, message: error.to_string() }),
    };
    extract_report(response.map_err(|error| explain_error(&error, &socket.display().to_string()))?)
}

async fn measure(socket: PathBuf, request: MeasureRequest) -> Result<MeasureResponse, CoreError> {
    // The response needs no size limit, because core bounds the number and length of the names.
    let mut client =
        UsageClient::new(SocketCore::new(socket).channel()).max_decoding_message_size(usize::MAX);
    within(Duration::from_millis(request.wait_ms) + RESPONSE_MARGIN, client.measure(request)).await
}

fn explain_error(error: &CoreError, socket: &str) -> Failure {
    let message = match error {
        CoreError::Refused { code: Code::DataLoss, message } => {
            return Failure { exit_code: EXIT_DAMAGED, message: message.clone() };
        }
        CoreError::Absent => format!(
            "no core listens on {socket}; pass the flags or variables of the running core, or \
             read a stopped store with `metastore-core inspect DIRECTORY`"
        ),
        CoreError::Refused { code: Code::DeadlineExceeded, .. } => {
            "the scan has not finished; raise --wait".to_owned()
        }
        CoreError::Broken(why) => format!(
            "cannot call core at {socket}: {why}; check that core is running, and that this user \
             may use the socket"
        ),
        _ => error.to_string(),
    };
    Failure { exit_code: EXIT_UNAVAILABLE, message }
}

/// Returns the report of the last finished scan, or fails if there is none. Prints a warning if a
/// newer scan is still running.
fn extract_report(response: MeasureResponse) -> Result<UsageReport, Failure> {
    let running = response.scanned_percent.map(|percent| {
        format!(
            "the scan is {percent}% complete, and continues; run the command again, or raise --wait"
        )
    });
    let Some(report) = response.report else {
        let no_scan = || "no scan has finished yet; run the command without --wait 0".to_owned();
        return Err(Failure {
            exit_code: EXIT_UNAVAILABLE,
            message: running.unwrap_or_else(no_scan),
        });
    };
    if let Some(running) = running {
        complain("warning", &format!("this is an earlier result: {running}"));
    }
    Ok(report)
}

fn text(report: &UsageReport, limit: Option<u32>) -> String {
    let age = milliseconds(report.age_ms);
    let tables = report.text(limit.map_or(KEYS_SHOWN, |limit| limit as usize));
    let is_cut = report.omitted.iter().any(|omitted| *omitted > 0);
    let hint = if is_cut { "\nTo see more prefixes, name one or raise --limit.\n" } else { "" };
    format!("Usage at revision {}, measured {age} ago\n\n{tables}{hint}", report.revision)
}
