//! Determines how far a host is in its migration, and builds the refusals that several steps share.
//!
//! A *move in* replaces etcd with metastore, and a *move out* does the opposite. The *converter* is
//! the one member whose data is converted. An *undo* returns to etcd's data from before the move
//! in.

use super::facts::{Facts, Other, Seen, names, running};
use super::order::{Position, own_position, quorum};
use super::record::{Direction, Record, Server, Stage};
use super::step::{Hosts, Refusal, Step};

/// The next step according to this host's record alone, regardless of the other hosts.
pub(crate) fn pending_step(record: &Record) -> Step {
    let direction = record.direction;
    let converts = own_position(record) == Position::Converter;
    if record.awaits_undo() {
        return Step::UndoStart;
    }
    match record.stage {
        Stage::Idle => Step::Prepare(direction),
        Stage::Undoing => Step::UndoStart,
        Stage::Cancelling => Step::Cancel,
        Stage::Prepared | Stage::Stopping => Step::Stop(direction),
        Stage::Stopped | Stage::Converting if converts => Step::Convert(direction),
        Stage::Stopped
        | Stage::Converting
        | Stage::Converted
        | Stage::Switching
        | Stage::Started => Step::Start(direction),
    }
}

/// The server that all hosts should run: the new one if the migration has finished on this host,
/// and otherwise the old one.
pub(super) struct Expected<'f> {
    pub server: Server,
    /// The step that starts this server.
    pub start_step: Step,
    /// The server's members on the other hosts.
    pub others: &'f [Other],
}

pub(super) fn expected_server<'f>(record: &Record, facts: &'f Facts) -> Expected<'f> {
    let direction = record.direction;
    match record.stage {
        Stage::Started => Expected {
            server: direction.target(),
            start_step: Step::Start(direction),
            others: &facts.targets,
        },
        _ => Expected {
            server: direction.source(),
            // Abandoning the migration starts the old server again.
            start_step: Step::abandon(direction),
            others: &facts.sources,
        },
    }
}

/// Builds the refusal that tells the operator to complete this host's pending step.
pub(super) fn unfinished(record: &Record) -> Refusal {
    let step = pending_step(record);
    Refusal::new(format!("`{}` has not finished on this host", step.command()))
        .then(step, Hosts::This)
}

/// Builds the refusal that tells the operator to abandon the migration on all hosts, and start
/// over.
pub(super) fn begin_again(direction: Direction, reason: &str) -> Refusal {
    let source = direction.source();
    Refusal::new(format!("{reason}; start {source} on every host, and begin again"))
        .then(Step::abandon(direction), Hosts::All)
}

/// Returns the record if this host is prepared for a move in `direction`. Refuses otherwise, and
/// also if the old server was started again after the migration had stopped it.
pub(super) fn prepared_record(direction: Direction, facts: &Facts) -> Result<&Record, Refusal> {
    let source = direction.source();
    match &facts.record {
        Some(record) if record.direction == direction && record.stage >= Stage::Prepared => {
            let source_was_restarted = record.stage >= Stage::Stopped && facts.local(source).runs;
            let has_finished = record.stage == Stage::Started;
            if !source_was_restarted {
                require_unchanged_source(record, facts).map(|()| record)
            } else if has_finished {
                Err(Refusal::new(format!("{source} runs on this host again"))
                    .then(Step::Prepare(direction), Hosts::All))
            } else {
                Err(begin_again(direction, &format!("{source} was started here after its stop")))
            }
        }
        // This host is between the stop of one server and the start of the other.
        Some(record) if record.is_in_outage() => Err(unfinished(record)),
        _ if facts.local(direction.target()).runs && !facts.local(source).runs => {
            Err(Refusal::new(format!("this host already runs {}", direction.target())))
        }
        _ => {
            Err(Refusal::new("this host is not prepared")
                .then(Step::Prepare(direction), Hosts::This))
        }
    }
}

/// Refuses if the old server has run since its stop. It may have accepted writes, which the
/// converted or exported data lacks.
fn require_unchanged_source(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let direction = record.direction;
    // The last members have no quorum by themselves, and start the new server after all others. If
    // those have started, they have not run the old one, and a return may no longer be possible.
    let have_others_started =
        running(&facts.targets, direction.target()).len() >= quorum(record.targets.len());
    let is_harmless = own_position(record) == Position::Last && have_others_started;
    if !facts.has_source_changed || is_harmless {
        return Ok(());
    }
    let source = direction.source();
    let reason = format!("{source} has run on this host since its stop, or its data was replaced");
    Err(begin_again(direction, &reason))
}

/// Refuses if any of the members could not be probed, because it may still be running.
pub(super) fn require_known(others: &[Other]) -> Result<(), Refusal> {
    let unknown = names(others, |seen| matches!(seen, Seen::Unknown(_)));
    if unknown.is_empty() {
        return Ok(());
    }
    let causes = others.iter().filter_map(|Other { name, seen }| match seen {
        Seen::Unknown(cause) => Some(format!("cannot tell whether {name} is stopped: {cause}\n")),
        _ => None,
    });
    Err(Refusal::new(format!(
        "{}Remove the cause, and repeat the command. If you have verified that nothing runs there, \
         add --assume-stopped {}",
        causes.collect::<String>(),
        unknown.join(",")
    )))
}

/// Refuses if another host has undone the migration, because its etcd may have accepted writes.
///
/// A running etcd proves an undo if this migration cannot have started it. That is so after a move
/// in has finished, and during a move out until the converter has switched to etcd.
pub(super) fn require_not_undone(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let running_etcd_proves_undo = match record.direction {
        Direction::In => record.stage == Stage::Started,
        Direction::Out => {
            own_position(record) == Position::Converter
                && (Stage::Stopping..Stage::Switching).contains(&record.stage)
        }
    };
    let with_etcd = facts.others_with_etcd().join(", ");
    if !running_etcd_proves_undo || with_etcd.is_empty() {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "the move was undone on {with_etcd}, where etcd runs. If etcd cannot get a quorum, stop it \
         there with `metastore-migrate retire-etcd` or by moving its manifest away, repeat this \
         command, and then replace that member. Otherwise, continue the undo"
    ))
    .then(Step::UndoStart, Hosts::This))
}
