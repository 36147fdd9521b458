//! Serves `/health`, `/livez` and `/readyz`, as in etcd. The last two consist of named checks. A
//! client can request one check, as in `/readyz/non_learner`, or omit checks with `?exclude=`.

use std::fmt::Write;

use http::{Response, StatusCode};
use metastore_domain::alarm::AlarmKind;
use tonic::body::Body;

use super::response::{json, not_found, text};
use crate::api::worker::context::{Context, ReplicaHandles, Telemetry};
use crate::api::worker::state::Worker;
use crate::replica::{Phase, Role, Unfit};

const LINEARIZABLE_READ: &str = "linearizable_read";

/// The name of a check, and the reason if it fails.
type Check = (&'static str, Result<(), String>);

/// Whether this file serves the path.
pub(super) fn serves(path: &str) -> bool {
    path == "/health" || is_probe(path, "/livez") || is_probe(path, "/readyz")
}

pub(super) async fn serve(worker: &Worker, path: &str, query: &str) -> Response<Body> {
    let Context { replica, telemetry, .. } = &*worker.context;
    match path {
        "/health" => health(worker, query).await,
        _ if is_probe(path, "/livez") => {
            probe(telemetry, path, "/livez", query, liveness_checks(replica))
        }
        _ => {
            let with_linearizable_read = is_requested(path, "/readyz", query, LINEARIZABLE_READ);
            let checks = readiness_checks(worker, with_linearizable_read).await;
            probe(telemetry, path, "/readyz", query, checks)
        }
    }
}

/// Whether the path is the probe `root`, or one of its checks.
fn is_probe(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

async fn health(worker: &Worker, query: &str) -> Response<Body> {
    let excluded: Vec<&str> = values(query, "exclude").collect();
    let is_local = values(query, "serializable").any(|value| value == "true");
    let reason = unhealthy_reason(worker, &excluded, is_local).await;
    worker.context.telemetry.metrics.record_health(reason.is_none());
    let code = match reason {
        None => StatusCode::OK,
        Some(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut body = serde_json::json!({
        "health": if reason.is_none() { "true" } else { "false" },
        "reason": reason.unwrap_or_default(),
    });
    // If this cluster and the one in `METASTORE_FOLLOW` are both primaries, that is only a warning.
    if let Some(fields) = body.as_object_mut()
        && let Some(warning) = worker.context.following.second_primary.lock().clone()
    {
        fields.insert("warnings".to_owned(), [warning].into());
    }
    json(code, &body)
}

/// Returns the reason why `/health` fails, if it does. `excluded` names the alarms to ignore. With
/// `is_local`, the check does not require a leader.
async fn unhealthy_reason(worker: &Worker, excluded: &[&str], is_local: bool) -> Option<String> {
    let replica = &worker.context.replica;
    let status = &replica.status;
    for (kind, name) in [(AlarmKind::NoSpace, "NOSPACE"), (AlarmKind::Corrupt, "CORRUPT")] {
        if status.has_alarm(kind) && !excluded.contains(&name) {
            return Some(format!("ALARM {name}"));
        }
    }
    if let Some(why) = status.unfit() {
        return Some(why.to_string());
    }
    if is_local {
        return local_read(replica).err().map(|reason| format!("RANGE ERROR:{reason}"));
    }
    if status.disk_hangs() {
        return Some(Unfit::DiskHangs.to_string());
    }
    if let Some(why) = status.withholds_data_ignoring_old_rights() {
        return Some(why.to_string());
    }
    if let Some(why) = worker.context.readiness.accept_failure() {
        return Some(why);
    }
    if status.leader() == 0 {
        return Some("RAFT NO LEADER".to_owned());
    }
    let linear = linearizable_read(worker).await;
    linear.and_then(|()| local_read(replica)).err().map(|reason| format!("RANGE ERROR:{reason}"))
}

/// Checks that linearizable reads complete. A failure that the member has already detected comes
/// first, because a read on this thread would not reveal that another thread which serves gRPC is
/// blocked.
async fn linearizable_read(worker: &Worker) -> Result<(), String> {
    match worker.context.read_failure() {
        Some(why) => Err(why),
        None => worker.linearize().await.map_err(|error| error.to_string()),
    }
}

/// Checks that the store can be read. The key need not exist.
fn local_read(replica: &ReplicaHandles) -> Result<(), String> {
    replica.reader.get(b"\0").map(|_found| ()).map_err(|fault| fault.to_string())
}

fn liveness_checks(replica: &ReplicaHandles) -> Vec<Check> {
    vec![("serializable_read", local_read(replica))]
}

/// Runs the checks of `/readyz`. The linearizable read is optional, because it takes seconds
/// without a quorum.
async fn readiness_checks(worker: &Worker, with_linearizable_read: bool) -> Vec<Check> {
    let replica = &worker.context.replica;
    let status = &replica.status;
    let linear = if with_linearizable_read { linearizable_read(worker).await } else { Ok(()) };
    let fails = |is_bad: bool, reason: &str| if is_bad { Err(reason.to_owned()) } else { Ok(()) };
    let mut checks = vec![
        (
            "data_corruption",
            fails(status.has_alarm(AlarmKind::Corrupt), "alarm activated: CORRUPT"),
        ),
        ("serializable_read", local_read(replica)),
        (LINEARIZABLE_READ, linear),
        ("non_learner", fails(status.role() == Role::Learner, "not supported for learner")),
    ];
    if let Some(why) = status.unfit() {
        checks.push(("serving", Err(why.to_string())));
    } else if let Some(why) = status.withholds_data() {
        checks.push(("serving", Err(why.to_string())));
    }
    if let Some(why) = worker.context.readiness.accept_failure() {
        checks.push(("accepting", Err(why)));
    }
    if status.phase() == Phase::Replaying {
        checks.push(("starting", Err("the member replays its log".to_owned())));
    }
    if status.phase() == Phase::Draining {
        checks.push(("draining", Err("the member is stopping".to_owned())));
    }
    checks
}

/// Whether the request includes `check`: either the path names it, or the path names no check and
/// the query does not exclude it.
fn is_requested(path: &str, root: &str, query: &str, check: &str) -> bool {
    match path.strip_prefix(root).and_then(|rest| rest.strip_prefix('/')) {
        Some(one) => one == check,
        None => !values(query, "exclude").any(|excluded| excluded == check),
    }
}

/// Answers a probe with all checks, or with the one that the path names. The body lists them if one
/// fails or the client asks for it. Each check is counted, as in etcd.
fn probe(
    telemetry: &Telemetry,
    path: &str,
    root: &'static str,
    query: &str,
    checks: Vec<Check>,
) -> Response<Body> {
    let requested = checks.into_iter().filter(|(name, _)| is_requested(path, root, query, name));
    let requested: Vec<Check> = requested.collect();
    if path != root && requested.is_empty() {
        return not_found();
    }
    let mut lines = String::new();
    for (name, result) in &requested {
        let kind = root.trim_start_matches('/');
        telemetry.metrics.record_check(kind, name, result.is_ok());
        // Writing to a string cannot fail.
        let _written = match result {
            Ok(()) => writeln!(lines, "[+]{name} ok"),
            Err(reason) => writeln!(lines, "[-]{name} failed: {reason}"),
        };
    }
    if requested.iter().any(|(_, result)| result.is_err()) {
        return text(StatusCode::SERVICE_UNAVAILABLE, lines);
    }
    let is_verbose = query.split('&').any(|pair| pair.split('=').next() == Some("verbose"));
    text(StatusCode::OK, if is_verbose { lines + "ok\n" } else { "ok\n".to_owned() })
}

/// The values of the query parameter `name`.
fn values<'q>(query: &'q str, name: &'q str) -> impl Iterator<Item = &'q str> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.filter(move |(key, _)| *key == name).map(|(_, value)| value)
}
