//! Decides whether a migration step may run on this host, and returns its actions or a refusal. A
//! step that is already complete has no actions.
//!
//! A move *in* replaces etcd with metastore, and a move *out* does the reverse. The *source* is the
//! server that is being replaced. A host's [`Record`] stores how far its move has progressed.

use super::action::{Action, Decision};
use super::backward::{cancel, undo_start, undo_stop};
use super::facts::{Facts, Seen, names};
use super::forward::{convert, prepare, start, stop};
use super::order::{Position, own_position};
use super::progress::{Expected, expected_server, prepared_record, unfinished};
use super::record::{Direction, Record, Route, Stage};
use super::step::{Hosts, Refusal, Step};
use super::verification::{not_moved, two_stores};

/// Whether the step needs [`Facts::view`], the cluster's state from a linearizable read.
pub(crate) fn reads_cluster(step: Step, facts: &Facts) -> bool {
    let (Step::Prepare(direction) | Step::Stop(direction)) = step else { return false };
    let Some(record) = &facts.record else { return false };
    let is_stop_pending = matches!(record.stage, Stage::Prepared | Stage::Stopping);
    let source_runs = facts.local(direction.source()).runs;
    // The members stop in a fixed order (`order.rs`). The last ones have no quorum by then, so they
    // stop without the read.
    let has_lost_quorum = own_position(record) == Position::Last && matches!(step, Step::Stop(_));
    is_stop_pending && source_runs && !has_lost_quorum
}

/// Returns the actions of `step` on this host, or the reason why it must not run.
pub(crate) fn decide(step: Step, facts: &Facts) -> Decision {
    if takes_other_store_for_moved(step, facts) {
        return Err(not_moved(facts));
    }
    match step {
        Step::Prepare(direction) => prepare(direction, facts),
        Step::StopApiServer => stop_api_server(facts),
        Step::Stop(direction) => stop(prepared_record(direction, facts)?, facts),
        Step::Convert(direction) => convert(prepared_record(direction, facts)?, facts),
        Step::Start(Direction::In) if is_stopped_before_move_out(facts) => cancel(facts),
        Step::Start(direction) => start(prepared_record(direction, facts)?, facts),
        Step::StartApiServer => start_api_server(facts),
        Step::Cancel => cancel(facts),
        Step::UndoStop => Ok(undo_stop(facts)),
        Step::UndoStart => undo_start(facts),
    }
}

/// Whether `step` would treat a store that no move has made as the result of a move in.
fn takes_other_store_for_moved(step: Step, facts: &Facts) -> bool {
    let is_adopted = |record: &Record| record.is_adopted && record.stage == Stage::Started;
    let applies = match step {
        Step::Prepare(direction) | Step::Stop(direction) | Step::Convert(direction) => {
            direction == Direction::In
        }
        // After `undo stop`, this step is the way to start any metastore again.
        Step::Start(Direction::In) => facts.metastore.may_start && two_stores(facts).is_some(),
        _ => false,
    };
    applies && !facts.etcd.runs && facts.record.as_ref().is_some_and(is_adopted)
}

/// Whether metastore is stopped, and this host has a record of a move out that has not begun.
///
/// Other hosts may not know of that move. They see only a stopped metastore, and advise running
/// `move-in start` here. That command therefore acts as `move-out cancel`, which starts metastore
/// again.
fn is_stopped_before_move_out(facts: &Facts) -> bool {
    let has_not_begun = |record: &Record| record.direction == Direction::Out && !record.has_begun();
    !facts.metastore.runs && facts.record.as_ref().is_some_and(has_not_begun)
}

/// Allows stopping Kubernetes' API server only on a kubeadm node whose move is under way.
fn stop_api_server(facts: &Facts) -> Decision {
    if facts.route != Route::Kubeadm {
        Err(Refusal::new("the store of this host does not run as kubeadm's static Pod"))
    } else if facts.record.as_ref().is_some_and(Record::is_under_way) {
        Ok(vec![Action::StopApiServer])
    } else {
        // The refusal advises preparing a move. If metastore has data here, that is a move out.
        let direction = if facts.metastore.has_data { Direction::Out } else { Direction::In };
        Err(Refusal::new("this node is not prepared").then(Step::Prepare(direction), Hosts::This))
    }
}

/// Allows starting Kubernetes' API server unless this host is between the stop of one server and
/// the start of the other, or a member of the store is stopped. After a move, the store is verified
/// first.
fn start_api_server(facts: &Facts) -> Decision {
    if let Some(record) = &facts.record {
        if record.is_in_outage() {
            return Err(unfinished(record));
        }
        let Expected { server, start_step, others } = expected_server(record, facts);
        let mut stopped = names(others, |seen| *seen == Seen::Stopped);
        if !facts.local(server).runs {
            stopped.push(record.name.clone());
        }
        if !stopped.is_empty() {
            return Err(Refusal::new(format!(
                "{server} does not run on {}; start it, or remove that member if it is lost",
                stopped.join(", ")
            ))
            .then(start_step, Hosts::Named(stopped)));
        }
        if record.has_moved() {
            return Ok(vec![Action::Verify, Action::StartApiServer]);
        }
    }
    Ok(vec![Action::StartApiServer])
}
