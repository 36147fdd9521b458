//! `metastore-core prestop [seconds] [quorum-seconds]`: the pod's preStop hook. It makes core
//! unready, and delays the SIGTERM that kubelet sends when the hook returns.
//!
//! Kubernetes takes some seconds to remove the pod from the endpoints of its Service, and until
//! then clients still connect. So the hook tells core to *drain*, which makes readiness fail at
//! once, and core keeps serving for `seconds`. In a pod that a rollout replaces, the hook also
//! waits for up to `quorum-seconds` until core reports that the cluster keeps its quorum without
//! this member.

use std::ffi::OsStr;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use metastore_messages::admin::{DrainRequest, DrainResponse};
use metastore_settings::Settings;

use crate::cli::admin_call::{self, NoResponse, settings};
use crate::cli::output::print_line;
use crate::cli::probe;

const DEFAULT_PAUSE: Duration = Duration::from_secs(5);
/// No pod needs longer than ten minutes to end.
const SECONDS_MAX: u64 = 600;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The hook stops waiting for the quorum if core has not responded for this long, because such a
/// core no longer votes. A busy core may miss single calls.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Always succeeds: the pod stops even if its hook fails, so a failure would only cause an alert.
pub(crate) fn execute(seconds: Option<&OsStr>, quorum_seconds: Option<&OsStr>) -> ExitCode {
    let begun = Instant::now();
    let argument = seconds.map(OsStr::to_string_lossy);
    let parsed_pause = parse_pause(argument.as_deref());
    if parsed_pause.is_none() {
        let given = argument.as_deref().unwrap_or_default();
        print_line(&format!(
            "{given} is not a number of seconds up to {SECONDS_MAX}: waiting {} seconds",
            DEFAULT_PAUSE.as_secs()
        ));
    }
    let pause = parsed_pause.unwrap_or(DEFAULT_PAUSE);
    let wait_seconds = quorum_seconds.map_or(0, quorum_wait_seconds);
    let settings = settings();
    let request = DrainRequest { wait_seconds };
    let drained = settings.as_ref().map(|it| drain(it, request));
    print_line(&match &drained {
        None => "the settings are wrong, so core was not asked to drain".to_owned(),
        Some(Ok(_)) => "core drains".to_owned(),
        Some(Err(NoResponse::NotRunning)) => "core does not run".to_owned(),
        Some(Err(NoResponse::Unknown(why))) => format!("core could not be asked to drain: {why}"),
    });
    sleep(pause.saturating_sub(begun.elapsed()));
    if let Some(settings) = settings {
        let has_responded = matches!(drained, Some(Ok(_)));
        wait_for_quorum(&settings, request, begun, has_responded);
    }
    ExitCode::SUCCESS
}

/// Returns 0 for an invalid argument, and says so.
fn quorum_wait_seconds(argument: &OsStr) -> u64 {
    let given = argument.to_string_lossy();
    given.parse().unwrap_or_else(|_invalid| {
        print_line(&format!("{given} is not a number of seconds: not waiting for the quorum"));
        0
    })
}

/// Polls core until it no longer waits for the quorum, or until the time limit. The wait also ends
/// if core fails its liveness probe, because kubelet also runs the hook before it restarts a
/// container that has failed that probe.
fn wait_for_quorum(
    settings: &Settings,
    request: DrainRequest,
    begun: Instant,
    has_responded: bool,
) {
    let limit = Duration::from_secs(request.wait_seconds);
    if limit.is_zero() {
        return;
    }
    let mut responded_at = has_responded.then(Instant::now);
    let mut printed = String::new();
    // Core itself ends the wait at the limit, and logs that. So the hook polls slightly longer.
    while begun.elapsed() < limit.saturating_add(CALL_TIMEOUT) {
        match drain(settings, request) {
            Ok(DrainResponse { waits_for }) if waits_for.is_empty() => return,
            Ok(DrainResponse { waits_for }) => {
                if waits_for != printed {
                    print_line(&format!("waiting for {waits_for}"));
                }
                responded_at = Some(Instant::now());
                printed = waits_for;
            }
            Err(NoResponse::Unknown(_)) => {
                let may_be_busy = responded_at.is_some_and(|at| at.elapsed() < SILENCE_MAX);
                if !may_be_busy {
                    return;
                }
            }
            Err(NoResponse::NotRunning) => return,
        }
        if !probe::is_live(settings) {
            return;
        }
        sleep(POLL_INTERVAL);
    }
}

/// Returns the default if there is no argument, and `None` if the argument is invalid.
fn parse_pause(argument: Option<&str>) -> Option<Duration> {
    let Some(argument) = argument else {
        return Some(DEFAULT_PAUSE);
    };
    let seconds = argument.parse().ok().filter(|seconds| *seconds <= SECONDS_MAX);
    seconds.map(Duration::from_secs)
}

fn drain(settings: &Settings, request: DrainRequest) -> Result<DrainResponse, NoResponse> {
    admin_call::call(&settings.admin.socket, CALL_TIMEOUT, async |mut client| {
        client.drain(request).await
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_is_in_seconds() {
        for (argument, expected) in [
            (None, Some(5)),
            (Some("0"), Some(0)),
            (Some("12"), Some(12)),
            (Some("600"), Some(600)),
            (Some("601"), None),
            (Some("-1"), None),
            (Some("5s"), None),
        ] {
            assert_eq!(parse_pause(argument), expected.map(Duration::from_secs), "{argument:?}");
        }
    }
}
