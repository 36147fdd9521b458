//! `metastore-sidecar usage`: the heaviest prefixes of the running core. It calls the admin socket,
//! because the sidecar's port must not know all names.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use metastore_messages::admin::usage_client::UsageClient;
use metastore_messages::admin::{MeasureRequest, MeasureResponse, UsageReport};
use metastore_messages::words::milliseconds;
use tonic::Code;

use crate::admin::client::{CoreError, SocketCore, within};
use crate::cli::arguments::{Format, Usage};
use crate::cli::process::{
    EXIT_DAMAGED, EXIT_SOFTWARE, EXIT_UNAVAILABLE, complain, output, runtime, with_settings,
};
use crate::server::json;

/// Added to the time for which core waits.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub fn execute(Usage { depth, wait, json, format }: Usage) -> ExitCode {
    with_settings(|settings| {
        let socket = &settings.admin.socket;
        let response =
            runtime().map_err(|error| (EXIT_SOFTWARE, error.to_string())).and_then(|runtime| {
                let response = runtime.block_on(measure(socket.clone(), wait));
                response.map_err(|error| explained(&error, &socket.display().to_string()))
            });
        match response.and_then(newest) {
            Ok(report) if json || format == Format::Json => {
                output(&(json::text(&report.to_depth(depth)) + "\n"))
            }
            Ok(report) => output(&text(&report.to_depth(depth))),
            Err((code, error)) => {
                complain("error", &error);
                ExitCode::from(code)
            }
        }
    })
}

async fn measure(socket: PathBuf, wait_seconds: u64) -> Result<MeasureResponse, CoreError> {
    let mut client = UsageClient::new(SocketCore::new(socket).channel());
    let timeout = Duration::from_secs(wait_seconds) + RESPONSE_TIMEOUT;
    within(timeout, client.measure(MeasureRequest { wait_ms: wait_seconds * 1000 })).await
}

/// The exit code and the text of an error.
fn explained(error: &CoreError, socket: &str) -> (u8, String) {
    match error {
        CoreError::Absent => (
            EXIT_UNAVAILABLE,
            format!(
                "no core listens on {socket}; pass the flags or variables of the running core, or \
                 read a stopped store with `metastore-core inspect DIRECTORY`"
            ),
        ),
        CoreError::Refused { code: Code::Unimplemented, .. } => {
            (EXIT_UNAVAILABLE, "this core does not measure usage; upgrade it to 0.2.0".to_owned())
        }
        CoreError::Refused { code: Code::DataLoss, message } => (EXIT_DAMAGED, message.clone()),
        CoreError::Broken(why) => (
            EXIT_UNAVAILABLE,
            format!(
                "cannot call core at {socket}: {why}; check that core is running, and that this user may use the socket"
            ),
        ),
        _ => (EXIT_UNAVAILABLE, error.to_string()),
    }
}

/// Warns if the report is not that of the requested scan.
fn newest(response: MeasureResponse) -> Result<UsageReport, (u8, String)> {
    let running = response.scanned_percent.map(|percent| {
        format!(
            "the scan is {percent}% complete, and continues; run the command again, or raise --wait"
        )
    });
    let Some(report) = response.report else {
        let none = || "no scan has finished yet; run the command without --wait 0".to_owned();
        return Err((EXIT_UNAVAILABLE, running.unwrap_or_else(none)));
    };
    running.iter().for_each(|it| complain("warning", &format!("this is an earlier result: {it}")));
    Ok(report)
}

fn text(report: &UsageReport) -> String {
    let (revision, age) = (report.revision, milliseconds(report.age_ms));
    format!("Usage at revision {revision}, measured {age} ago\n\n{}", report.text())
}
