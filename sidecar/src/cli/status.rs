//! `metastore-sidecar status`: shows the report of the running sidecar in a terminal.
//!
//! It asks over HTTP, and so works through `kubectl exec` in an image without a shell. Of the
//! environment it reads only METASTORE_SIDECAR_LISTEN and METASTORE_ENV_FILE, so that it also works
//! with an error in another variable.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use metastore_messages::http::{self, Response};
use metastore_settings::{escape_unprintable, escape_unprintable_in_json};
use serde::Serialize;

use crate::cli::arguments::{Format, StatusOptions};
use crate::cli::process::EXIT_UNAVAILABLE;
use crate::findings::Finding;
use crate::report::Report;
use crate::report::may_stop::MayStop;
use crate::report::text::{Colour, render, render_findings, render_may_stop};
use crate::server::{json, page};

/// The timeout of a request. The sidecar answers from memory.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A hundred times the size of a report.
const RESPONSE_MAX: usize = 4 << 20;
/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two requests of `--may-stop`. An earlier request would only return the
/// sidecar's cached report again.
const POLL_INTERVAL: Duration = page::CACHE_LIFETIME;
/// `--may-stop` retries a stale permission until this long after its start.
const STALE_RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// `--may-stop` retries a refusal until this long after its start, because the operator may just
/// have restarted a member. The other members learn of its new connections within this time.
const REFUSAL_RETRY_TIMEOUT: Duration = Duration::from_secs(6);

const NO_DECISION: &str = "core has not reported a decision that the sidecar understands; use the \
    same version of core and the sidecar";
const LISTEN: &str = "METASTORE_SIDECAR_LISTEN";

/// Decides the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Healthy,
    Unhealthy,
    /// Nothing responds, another program responds, the sidecar limits the rate of requests, or it
    /// cannot say whether the member may stop.
    NoUsableResponse,
}

/// The output of one form of `status`, and whether it ends with the exit code 0.
struct Rendered {
    passes: bool,
    text: String,
}

/// How `--may-stop` judges one answer of the sidecar.
enum StopPermission {
    Granted,
    /// The sidecar allows the stop, but relies on facts that may be out of date.
    Stale,
    Refused,
}

impl StopPermission {
    /// Judges the answer to a request that was sent at `asked_at`. A permission is stale if its
    /// facts may date from before `facts_cutoff`.
    fn of(answer: &MayStop, asked_at: Instant, facts_cutoff: Instant) -> Self {
        // The report may come from the sidecar's cache, and `age_ms` omits the time spent there.
        let facts_age = Duration::from_millis(answer.age_ms).saturating_add(page::CACHE_LIFETIME);
        if !answer.allowed {
            Self::Refused
        } else if facts_age > asked_at.duration_since(facts_cutoff) {
            Self::Stale
        } else {
            Self::Granted
        }
    }
}

pub fn execute(options: StatusOptions) -> ExitCode {
    match show(address(std::env::vars_os()), options) {
        Ok(Outcome::Healthy) => ExitCode::SUCCESS,
        Ok(Outcome::NoUsableResponse) => ExitCode::from(EXIT_UNAVAILABLE),
        // An error means that the output is closed.
        Ok(Outcome::Unhealthy) | Err(_) => ExitCode::FAILURE,
    }
}

/// The address of a sidecar with this environment. Errors in other variables do not change it.
fn address(variables: impl IntoIterator<Item = (OsString, OsString)>) -> SocketAddr {
    let settings = metastore_settings::review(variables, metastore_settings::read_file).settings;
    http::local(settings.sidecar.listen)
}

/// Shows the status once, or with `watch` until its output is closed.
fn show(address: SocketAddr, options: StatusOptions) -> io::Result<Outcome> {
    let StatusOptions { watch, format, .. } = options;
    let mut out = io::stdout().lock();
    let is_terminal = out.is_terminal();
    let colour = colour(is_terminal, std::env::var_os("NO_COLOR"));
    loop {
        let (outcome, text) = fetch_and_render(address, options, colour);
        if watch && is_terminal && format == Format::Text {
            out.write_all(overwriting(&text).as_bytes())?;
        } else if outcome == Outcome::NoUsableResponse {
            drop(io::stderr().write_all(text.as_bytes()));
        } else {
            out.write_all(text.as_bytes())?;
        }
        out.flush()?;
        if !watch {
            return Ok(outcome);
        }
        thread::sleep(WATCH_INTERVAL);
    }
}

fn colour(is_terminal: bool, no_color: Option<OsString>) -> Colour {
    // https://no-color.org: the variable counts when it is not empty.
    let is_unwanted = no_color.is_some_and(|value| !value.is_empty());
    if is_terminal && !is_unwanted { Colour::On } else { Colour::Off }
}

/// Writes each line over the old one, so that the screen does not flicker.
fn overwriting(text: &str) -> String {
    let lines: String = text.lines().map(|line| format!("{line}\x1b[K\n")).collect();
    format!("\x1b[H{lines}\x1b[J")
}

fn fetch_and_render(
    address: SocketAddr,
    options: StatusOptions,
    colour: Colour,
) -> (Outcome, String) {
    let rendered = match options {
        StatusOptions { may_stop: true, format, .. } => may_stop(address, format, colour),
        StatusOptions { check: true, format, .. } => check(address, format, colour),
        StatusOptions { format, .. } => whole_report(address, format, colour),
    };
    match rendered {
        Ok(Rendered { passes: true, text }) => (Outcome::Healthy, text),
        Ok(Rendered { passes: false, text }) => (Outcome::Unhealthy, text),
        // The error may quote another program.
        Err(error) => (
            Outcome::NoUsableResponse,
            format!("metastore-sidecar status: {}\n", escape_unprintable(&error)),
        ),
    }
}

/// The report. It passes if core is healthy.
fn whole_report(address: SocketAddr, format: Format, colour: Colour) -> Result<Rendered, String> {
    let (body, report) = fetch_report(address)?;
    let text = match format {
        Format::Text => render(&report, colour),
        Format::Json => format!("{}\n", escape_unprintable_in_json(&body)),
    };
    Ok(Rendered { passes: report.healthy, text })
}

/// The findings. They pass if none is a problem.
fn check(address: SocketAddr, format: Format, colour: Colour) -> Result<Rendered, String> {
    let (_body, report) = fetch_report(address)?;
    let findings = &report.findings;
    let text = match format {
        Format::Text => render_findings(&report, colour),
        Format::Json => json_line(&BTreeMap::from([("findings", findings)])),
    };
    Ok(Rendered { passes: !findings.iter().any(Finding::is_problem), text })
}

/// Whether the member may stop, and why. It passes if the member may stop.
fn may_stop(address: SocketAddr, format: Format, colour: Colour) -> Result<Rendered, String> {
    let (report, answer) = poll_for_final_answer(address)?;
    let text = match format {
        Format::Text => render_may_stop(&report, &answer, colour),
        Format::Json => json_line(&answer),
    };
    Ok(Rendered { passes: answer.allowed, text })
}

/// Asks the sidecar whether the member may stop, until it grants that on recent facts or the
/// retries time out. Returns the last report and the answer to show.
fn poll_for_final_answer(address: SocketAddr) -> Result<(Report, MayStop), String> {
    let started_at = Instant::now();
    // Facts from before this command do not count: the operator may just have stopped another
    // member.
    let mut facts_cutoff = started_at;
    loop {
        let asked_at = Instant::now();
        let (_body, report) = fetch_report(address)?;
        let answer = report.may_stop.clone().ok_or(NO_DECISION)?;
        let waited = asked_at.duration_since(started_at);
        match StopPermission::of(&answer, asked_at, facts_cutoff) {
            StopPermission::Granted => return Ok((report, answer)),
            StopPermission::Stale if waited < STALE_RETRY_TIMEOUT => {}
            StopPermission::Stale => return Ok((report, refusal_for_stale_facts(answer))),
            // Facts from before a refusal do not count either, so that a voter that keeps
            // disconnecting cannot cause a permission in one good moment.
            StopPermission::Refused if waited < REFUSAL_RETRY_TIMEOUT => facts_cutoff = asked_at,
            StopPermission::Refused => return Ok((report, answer)),
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn refusal_for_stale_facts(stale_answer: MayStop) -> MayStop {
    let reason = "the sidecar has no recent facts; ask again".to_owned();
    MayStop { allowed: false, reason, warning: None, ..stale_answer }
}

fn json_line(value: &impl Serialize) -> String {
    format!("{}\n", json::text(value))
}

/// The report as the sidecar has sent it, and parsed.
fn fetch_report(address: SocketAddr) -> Result<(String, Report), String> {
    let foreign_response = |what: String| {
        format!("another program, or a sidecar of another version, answers on {address}: {what}")
    };
    match http::get(address, "/report.json", TIMEOUT, RESPONSE_MAX) {
        Ok(Response { status: 200, body }) => match serde_json::from_str(&body) {
            Ok(report) => Ok((body, report)),
            Err(error) => Err(foreign_response(error.to_string())),
        },
        Ok(Response { status: 429, .. }) => {
            Err(format!("the sidecar on {address} gets too many requests from here; try again"))
        }
        Ok(Response { status, .. }) => Err(foreign_response(format!("status {status}"))),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(foreign_response("its response is not HTTP".to_owned()))
        }
        Err(error) => Err(format!(
            "no sidecar answers on {address}: {error}; set {LISTEN} to the sidecar's value"
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Read;
    use std::net::TcpListener;

    use super::*;
    use crate::report::samples::{Sample, hostile};

    #[test]
    fn the_address_is_found_despite_configuration_errors() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("env");
        let found = |listen: &str, text: &str| {
            fs::write(&file, text).unwrap();
            let vars = [
                (LISTEN, listen),
                ("METASTORE_ENV_FILE", file.to_str().unwrap()),
                ("METASTORE_X", "1"),
            ];
            address(vars.map(|(name, value)| (name.into(), value.into()))).to_string()
        };
        for (listen, text, expected) in [
            ("", "", "127.0.0.1:2381"),
            ("127.0.0.9:1", "", "127.0.0.9:1"),
            ("", "METASTORE_SIDECAR_LISTEN=0.0.0.0:7\n", "127.0.0.1:7"),
            ("[::]:8", "METASTORE_NO_SUCH=1\n", "127.0.0.1:8"),
            ("", "METASTORE_SIDECAR_LISTEN=0.0.0.0:7\nMETASTORE_NO_SUCH=1\n", "127.0.0.1:7"),
            ("nowhere", "", "127.0.0.1:2381"),
        ] {
            assert_eq!(found(listen, text), expected, "{listen} {text}");
        }
    }

    #[test]
    fn colour_is_for_terminals_only() {
        for (is_terminal, no_color, expected) in [
            (true, None, Colour::On),
            (true, Some(""), Colour::On),
            (true, Some("1"), Colour::Off),
            (false, None, Colour::Off),
        ] {
            assert_eq!(colour(is_terminal, no_color.map(OsString::from)), expected);
        }
    }

    fn as_format(format: Format) -> StatusOptions {
        StatusOptions { format, ..StatusOptions::default() }
    }

    #[test]
    fn a_report_without_a_decision_allows_no_stop() {
        let report = Report { may_stop: None, ..Sample::healthy().report() };
        let report = serde_json::to_string(&report).unwrap();
        for (check, may_stop, expected) in [
            (false, false, Outcome::Healthy),
            (true, false, Outcome::Healthy),
            (false, true, Outcome::NoUsableResponse),
        ] {
            let address = server(format!("HTTP/1.0 200 OK\r\n\r\n{report}"));
            let options = StatusOptions { check, may_stop, ..StatusOptions::default() };
            assert_eq!(fetch_and_render(address, options, Colour::Off).0, expected);
        }
    }

    /// A server that sends one response.
    fn server(response: String) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
            stream.write_all(response.as_bytes()).unwrap();
        });
        address
    }

    #[test]
    fn another_program_on_the_port_is_named() {
        for (response, expected) in [
            ("HTTP/1.0 404 Not Found\r\n\r\n", "status 404"),
            ("HTTP/1.0 200 OK\r\n\r\n{}", "missing field"),
            ("SSH-2.0", "not HTTP"),
        ] {
            let error = fetch_report(server(response.to_owned())).unwrap_err();
            assert!(error.contains("another program") && error.contains(expected), "{error}");
        }
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let (found, text) = fetch_and_render(free, StatusOptions::default(), Colour::Off);
        assert_eq!(found, Outcome::NoUsableResponse);
        assert!(text.contains("no sidecar answers on 127.0.0.1:"), "{text}");
    }

    #[test]
    fn no_response_controls_the_terminal() {
        let report = serde_json::to_string(&hostile().report()).unwrap();
        let name = serde_json::from_str::<Report>(&report).unwrap().member.unwrap().name;
        let response = format!("HTTP/1.0 200 OK\r\n\r\n{report}");
        let (found, json) =
            fetch_and_render(server(response.clone()), as_format(Format::Json), Colour::Off);
        let read: Report = serde_json::from_str(&json).unwrap();
        assert_eq!((found, read.member.unwrap().name), (Outcome::Unhealthy, name));
        let unreadable = "HTTP/1.0 200 \u{1b}[2J\u{9b}\r\n\r\n{\"\u{1b}".to_owned();
        for (response, format) in
            [(response.clone(), Format::Json), (response, Format::Text), (unreadable, Format::Text)]
        {
            let (_, text) = fetch_and_render(server(response), as_format(format), Colour::Off);
            for line in text.lines() {
                assert_eq!(escape_unprintable(line), line);
            }
        }
    }

    #[test]
    fn a_frame_overwrites_the_last_one() {
        assert_eq!(overwriting("a\nb\n"), "\x1b[Ha\x1b[K\nb\x1b[K\n\x1b[J");
    }
}
