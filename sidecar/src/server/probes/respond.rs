//! Builds the HTTP responses of the probes, in the same format as etcd's, and those of `/version`
//! and `/metrics`.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Write;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::SystemTime;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE, VARY};
use axum::response::{IntoResponse, Response};
use http_body::{Frame, SizeHint};
use metastore_messages::web;
use metastore_settings::escape_unprintable;
use serde::Serialize;

use super::parameters::Parameters;
use crate::disk::space::Space;
use crate::findings::{Diagnosis, Finding};
use crate::health::response::MemoryUse;
use crate::health::verdict::{Check, Part, Probe, Status};
use crate::server::json;
use crate::wall_clock::rfc3339;

fn status_code(passes: bool) -> StatusCode {
    if passes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

fn as_json(code: StatusCode, body: &impl Serialize) -> Response {
    (code, [(CONTENT_TYPE, "application/json")], json::text(body)).into_response()
}

/// Responds with `ok` if no check fails, and otherwise with 503 and the list of checks. The query
/// can ask for the list in both cases, or for JSON. `unmatched_exclude` contains the names that the
/// query excludes although no check has them.
pub(super) fn probe(
    probe: Probe,
    checks: &[&Check],
    parameters: &Parameters,
    unmatched_exclude: Vec<&str>,
    now: SystemTime,
) -> Response {
    let failure = checks.iter().find_map(|check| check.failure());
    let passes = failure.is_none();
    if parameters.json {
        let body = ProbeJson {
            probe: probe.name(),
            status: if passes { "ok" } else { "failed" },
            reason: failure.unwrap_or_default(),
            timestamp: rfc3339(now),
            checks: checks.iter().map(|check| Detail::of(check)).collect(),
            unmatched_exclude,
        };
        return as_json(status_code(passes), &body);
    }
    let mut text = if passes && !parameters.verbose { String::new() } else { list(checks) };
    if passes {
        text.push_str("ok\n");
    }
    (status_code(passes), text).into_response()
}

fn list(checks: &[&Check]) -> String {
    let mut list = String::new();
    for Check { name, status, .. } in checks {
        match status {
            Status::Ok => writeln!(list, "[+]{name} ok"),
            Status::Failed(reason) => {
                writeln!(list, "[-]{name} failed: {}", escape_unprintable(reason))
            }
            Status::Unknown => writeln!(list, "[?]{name} unknown"),
        }
        .expect("writing to a string cannot fail");
    }
    list
}

#[derive(Serialize)]
struct ProbeJson<'a> {
    probe: &'static str,
    status: &'static str,
    reason: &'a str,
    timestamp: String,
    checks: Vec<Detail<'a>>,
    /// Excluded names that no check has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unmatched_exclude: Vec<&'a str>,
}

/// A check with its reading.
#[derive(Serialize)]
struct Detail<'a> {
    name: &'static str,
    status: &'static str,
    reason: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    threshold: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unit: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    age_seconds: Option<f64>,
}

impl<'a> Detail<'a> {
    fn of(check: &'a Check) -> Self {
        let reading = check.reading;
        Self {
            name: check.name,
            status: match check.status {
                Status::Ok => "ok",
                Status::Failed(_) => "failed",
                Status::Unknown => "unknown",
            },
            reason: check.failure().unwrap_or_default(),
            value: reading.map(|reading| rounded(reading.value)),
            threshold: reading.map(|reading| rounded(reading.threshold)),
            unit: reading.map(|reading| reading.unit),
            age_seconds: check.age.map(|age| rounded(age.as_secs_f64())),
        }
    }
}

/// Rounds to three decimals.
fn rounded(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

/// The body of `/health`. The first two fields are etcd's, in which `health` is a string and not a
/// boolean.
#[derive(Serialize)]
struct Health<'a> {
    health: &'static str,
    reason: &'a str,
    status: &'static str,
    timestamp: String,
    checks: Parts,
    details: Vec<Detail<'a>>,
    findings: Vec<Finding>,
    advice: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Parts {
    store: String,
    raft: String,
    disk: String,
    /// Missing if core's response is stale, or core cannot measure its memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    memory: Option<String>,
}

/// Details that `/health` adds to the status of each part, such as `40% used` for the disk.
pub(super) struct Remarks {
    pub role: Option<String>,
    pub disk: Option<Space>,
    pub memory: Option<MemoryUse>,
}

pub(super) fn health(
    checks: &[&Check],
    remarks: Remarks,
    Diagnosis { findings, advice, warnings }: Diagnosis,
    now: SystemTime,
) -> Response {
    let failure = checks.iter().find_map(|check| check.failure());
    let healthy = failure.is_none();
    let used = remarks.disk.map(|space| format!("{}% used", space.used_percent()));
    let body = Health {
        health: if healthy { "true" } else { "false" },
        reason: failure.unwrap_or_default(),
        status: if healthy { "healthy" } else { "unhealthy" },
        timestamp: rfc3339(now),
        checks: Parts {
            store: summarize_part(checks, Part::Store, None),
            raft: summarize_part(checks, Part::Raft, remarks.role.as_deref()),
            disk: summarize_part(checks, Part::Disk, used.as_deref()),
            // Low memory fails no probe: a restart would end all calls, and memory may be free
            // soon.
            memory: remarks.memory.map(|MemoryUse { text, is_near_limit }| {
                let word = if is_near_limit { "warning" } else { "ok" };
                format!("{word} ({text})")
            }),
        },
        details: checks.iter().map(|check| Detail::of(check)).collect(),
        findings,
        advice,
        warnings,
    };
    as_json(status_code(healthy), &body)
}

/// Summarizes the checks of one part: the first failure, or `ok`, followed by the remark. If no
/// check has a result, the summary is only `unknown`.
fn summarize_part(checks: &[&Check], part: Part, remark: Option<&str>) -> String {
    let of_part = || checks.iter().filter(|check| check.part == part);
    let failure = of_part().find_map(|check| check.failure());
    let word = match failure {
        Some(reason) => format!("failed: {reason}"),
        None if of_part().any(|check| check.status == Status::Ok) => "ok".to_owned(),
        None => return "unknown".to_owned(),
    };
    match remark {
        Some(remark) => format!("{word} ({remark})"),
        None => word,
    }
}

/// The response of `/sidecar/livez`. It always succeeds, because that probe only tests whether the
/// sidecar answers.
pub(super) fn sidecar_liveness(parameters: &Parameters) -> Response {
    if parameters.json {
        as_json(StatusCode::OK, &SidecarLiveness { status: "ok" })
    } else {
        "ok\n".into_response()
    }
}

#[derive(Serialize)]
struct SidecarLiveness {
    status: &'static str,
}

pub(super) fn not_found() -> Response {
    (StatusCode::NOT_FOUND, "404 page not found\n").into_response()
}

#[derive(Serialize)]
struct Version {
    sidecar: &'static str,
    /// `null` before core has answered.
    core: Option<String>,
}

pub(super) fn version(core: Option<String>) -> Response {
    as_json(StatusCode::OK, &Version { sidecar: env!("CARGO_PKG_VERSION"), core })
}

/// The sidecar's metrics, then core's.
pub(super) fn metrics(own: String, core: Bytes, accepts_gzip: bool) -> Response {
    let headers =
        [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8"), (VARY, "Accept-Encoding")];
    if accepts_gzip && let Ok(gzip) = web::gzip(&[own.as_bytes(), &core[..]]) {
        return (headers, [(CONTENT_ENCODING, "gzip")], gzip).into_response();
    }
    (headers, Body::new(Pieces([own.into(), core].into()))).into_response()
}

/// A response body that consists of several buffers, so that core's metrics are sent without being
/// copied. It holds the buffers that have not been sent yet.
pub(super) struct Pieces(pub(super) VecDeque<Bytes>);

impl HttpBody for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|piece| piece.len() as u64).sum())
    }
}
