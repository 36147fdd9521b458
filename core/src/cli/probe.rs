//! `metastore-core probe startup|ready|live`: a probe that kubelet runs inside the container. The
//! image has no shell.
//!
//! The command asks the sidecar. If the sidecar does not answer, it asks core itself, so that a
//! sidecar that is down does not make kubelet restart a healthy core. The exit codes:
//!
//! | sidecar | core's socket | `startup` | `ready` | `live` |
//! |---|---|---|---|---|
//! | 200 | – | 0 | 0 | 0 |
//! | 503 | – | 1 | 1 | 1 |
//! | no response | no process listens | 1 | 1 | 1 |
//! | no response | times out | 1 | 1 | 0, because core may only be busy |
//! | no response | responds | 0 if `started` passes | 0 if `ready` passes | 0 |

use std::fmt;
use std::process::ExitCode;
use std::time::Duration;

use clap::ValueEnum;
use metastore_messages::admin::{AlarmKind, ObserveResponse, Phase, Process, Role};
use metastore_messages::http::{self, Response};
use metastore_settings::{ReadinessMode, Settings};

use crate::cli::admin_call::{self, NoResponse, settings};
use crate::cli::output::print_line;

/// The sidecar answers from memory, so it is quick.
const SIDECAR_DEADLINE: Duration = Duration::from_millis(900);
/// Core answers from memory too. Both deadlines together are shorter than the timeout of the
/// chart's liveness probe, which runs this command.
const CORE_DEADLINE: Duration = Duration::from_millis(900);
/// At most this many bytes of the sidecar's response are read.
const RESPONSE_MAX: usize = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Probe {
    Startup,
    Ready,
    Live,
}

/// The result for kubelet, and a line for people.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    passes: bool,
    line: String,
}

impl Finding {
    fn passing(line: &str) -> Self {
        Self { passes: true, line: line.to_owned() }
    }

    fn failing(line: &str) -> Self {
        Self { passes: false, line: line.to_owned() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.passes { "ok" } else { "failed" };
        write!(out, "{verdict}: {}", self.line)
    }
}

impl Probe {
    fn path(self) -> &'static str {
        match self {
            Self::Startup => "/startup",
            Self::Ready => "/readiness",
            Self::Live => "/liveness",
        }
    }
}

pub(crate) fn execute(probe: Probe) -> ExitCode {
    let finding = match settings() {
        Some(settings) => run(probe, &settings),
        None => without_settings(probe),
    };
    print_line(&finding.to_string());
    if finding.passes { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

pub(super) fn is_live(settings: &Settings) -> bool {
    run(Probe::Live, settings).passes
}

/// The result if this command cannot read valid settings. Only the liveness probe passes: core may
/// be running with earlier, valid settings, and must not be restarted.
fn without_settings(probe: Probe) -> Finding {
    let passes = probe == Probe::Live;
    Finding { passes, line: "the settings are wrong, so core was not asked".to_owned() }
}

fn run(probe: Probe, settings: &Settings) -> Finding {
    let sidecar = http::local(settings.sidecar.listen);
    let response = http::get(sidecar, probe.path(), SIDECAR_DEADLINE, RESPONSE_MAX);
    if let Some(finding) = response.ok().as_ref().and_then(from_sidecar) {
        return finding;
    }
    let observed = admin_call::observe(&settings.admin.socket, CORE_DEADLINE, "probe");
    from_core(probe, &observed, settings.sidecar.health.readiness_mode)
}

/// Interprets the sidecar's response. Returns `None` if it does not look like the response to a
/// probe, because another program may listen on the port.
fn from_sidecar(response: &Response) -> Option<Finding> {
    let passes = match response.status {
        200 => true,
        503 => false,
        _ => return None,
    };
    // The sidecar marks each failed check with "[-]". A 503 without such a line is not from it.
    let failure = response.body.lines().find_map(|line| line.strip_prefix("[-]"));
    if passes {
        Some(Finding::passing("the sidecar reports success"))
    } else {
        failure.map(Finding::failing)
    }
}

fn from_core(
    probe: Probe,
    observed: &Result<ObserveResponse, NoResponse>,
    mode: ReadinessMode,
) -> Finding {
    let Finding { passes, line } = match observed {
        Err(NoResponse::NotRunning) => Finding::failing("core does not run"),
        Err(NoResponse::Unknown(why)) => {
            Finding { passes: probe == Probe::Live, line: format!("core does not respond: {why}") }
        }
        Ok(observed) => match probe {
            Probe::Startup => started(observed),
            Probe::Ready => ready(observed, mode),
            Probe::Live => Finding::passing("core responds"),
        },
    };
    Finding { passes, line: format!("{line}; the sidecar does not respond") }
}

fn phase(observed: &ObserveResponse) -> Phase {
    observed.process.as_ref().map_or(Phase::Unspecified, Process::phase)
}

fn started(observed: &ObserveResponse) -> Finding {
    let phase = phase(observed);
    let passes = match phase {
        // A restart would begin the restore, the migration or the replay again.
        Phase::Restoring
        | Phase::Migrating
        | Phase::Replaying
        | Phase::Serving
        | Phase::Draining => true,
        Phase::Unspecified | Phase::Starting | Phase::Opening | Phase::Faulted => false,
    };
    Finding { passes, line: describe(phase).to_owned() }
}

fn describe(phase: Phase) -> &'static str {
    match phase {
        Phase::Unspecified => "core does not say what it is doing",
        Phase::Starting => "core is starting",
        Phase::Opening => "core is opening its store",
        Phase::Migrating => "core is migrating its data",
        Phase::Restoring => "core is restoring its data",
        Phase::Replaying => "core is replaying its log",
        Phase::Serving => "core serves",
        Phase::Draining => "core is draining",
        Phase::Faulted => "core is stopping after a fault",
    }
}

/// Makes those of the sidecar's readiness checks that need only a single response from core.
fn ready(observed: &ObserveResponse, mode: ReadinessMode) -> Finding {
    let phase = phase(observed);
    if phase != Phase::Serving {
        return Finding::failing(describe(phase));
    }
    if observed.alarms.iter().any(|alarm| alarm.kind() == AlarmKind::Corrupt) {
        return Finding::failing("ALARM CORRUPT");
    }
    let Some(consensus) = &observed.consensus else {
        return Finding::passing(describe(phase));
    };
    if consensus.role() == Role::Learner {
        return Finding::failing("the member is a learner");
    }
    if mode == ReadinessMode::Quorum && consensus.leader_id == 0 {
        return Finding::failing("RAFT NO LEADER");
    }
    // `unfit` contains the reason why the member cannot serve clients, if there is one.
    if !consensus.unfit.is_empty() {
        return Finding::failing(&consensus.unfit);
    }
    Finding::passing(describe(phase))
}

#[cfg(test)]
mod tests {
    use metastore_messages::admin::{Consensus, RaisedAlarm};

    use super::*;

    #[test]
    fn only_a_probe_response_counts() {
        let finding = |passes, line: &str| Some(Finding { passes, line: line.to_owned() });
        for (status, body, expected) in [
            (200, "ok\n", finding(true, "the sidecar reports success")),
            (
                503,
                "[+]observed ok\n[-]serving failed: draining\n",
                finding(false, "serving failed: draining"),
            ),
            (503, "upstream is down", None),
            (404, "404 page not found\n", None),
        ] {
            let response = Response { status, body: body.to_owned() };
            assert_eq!(from_sidecar(&response), expected, "{response:?}");
        }
    }

    fn observed(phase: Phase, role: Role, leader_id: u64) -> ObserveResponse {
        ObserveResponse {
            process: Some(Process { phase: phase.into(), ..Process::default() }),
            consensus: Some(Consensus { role: role.into(), leader_id, ..Consensus::default() }),
            ..ObserveResponse::default()
        }
    }

    #[test]
    fn core_is_asked_when_the_sidecar_is_silent() {
        use Phase::{Draining, Opening, Replaying, Serving};
        use Role::{Candidate, Leader, Learner};
        let quorum = ReadinessMode::Quorum;
        let gone = || Err(NoResponse::NotRunning);
        let slow = || Err(NoResponse::Unknown("no response".to_owned()));
        let mut corrupt = observed(Serving, Leader, 7);
        let kind = AlarmKind::Corrupt.into();
        corrupt.alarms.push(RaisedAlarm { kind, ..RaisedAlarm::default() });
        for (name, observed, mode, startup, ready, live) in [
            ("gone", gone(), quorum, false, false, false),
            ("slow", slow(), quorum, false, false, true),
            ("opening", Ok(observed(Opening, Role::Unspecified, 0)), quorum, false, false, true),
            ("replaying", Ok(observed(Replaying, Role::Follower, 0)), quorum, true, false, true),
            ("serving", Ok(observed(Serving, Leader, 7)), quorum, true, true, true),
            ("draining", Ok(observed(Draining, Leader, 7)), quorum, true, false, true),
            ("no leader", Ok(observed(Serving, Candidate, 0)), quorum, true, false, true),
            ("alone", Ok(observed(Serving, Candidate, 0)), ReadinessMode::Local, true, true, true),
            ("learner", Ok(observed(Serving, Learner, 7)), quorum, true, false, true),
            ("corrupt", Ok(corrupt), quorum, true, false, true),
            ("other version", Ok(ObserveResponse::default()), quorum, false, false, true),
        ] {
            for (probe, expected) in
                [(Probe::Startup, startup), (Probe::Ready, ready), (Probe::Live, live)]
            {
                let finding = from_core(probe, &observed, mode);
                assert_eq!(finding.passes, expected, "{name}, {probe:?}: {finding}");
            }
        }
    }
}
