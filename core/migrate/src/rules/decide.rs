//! Decides whether a migration step may run on this host, and returns its actions or a refusal. A
//! step that is already complete has no actions.

use super::action::{Action, Decision};
use super::backward::{cancel, undo_start, undo_stop};
use super::facts::{Facts, Seen, names};
use super::forward::{convert, prepare, start, stop};
use super::order::{Position, own_position};
use super::progress::{Expected, expected_server, prepared, unfinished};
use super::record::{Direction, Record, Route, Stage};
use super::step::{Hosts, Refusal, Step};

/// Whether the step needs [`Facts::view`], which requires a linearizable read. The members that
/// stop last have no quorum by then, so they stop without that read.
pub(crate) fn reads_cluster(step: Step, facts: &Facts) -> bool {
    let (Step::Prepare(direction) | Step::Stop(direction)) = step else { return false };
    let Some(record) = &facts.record else { return false };
    let is_pending = matches!(record.stage, Stage::Prepared | Stage::Stopping);
    let may_have_quorum =
        own_position(record) != Position::Last || step == Step::Prepare(direction);
    is_pending && may_have_quorum && facts.local(direction.source()).runs
}

pub(crate) fn decide(step: Step, facts: &Facts) -> Decision {
    match step {
        Step::Prepare(direction) => prepare(direction, facts),
        Step::StopApiServer => stop_api_server(facts),
        Step::Stop(direction) => stop(prepared(direction, facts)?, facts),
        Step::Convert(direction) => convert(prepared(direction, facts)?, facts),
        Step::Start(Direction::In) if has_only_prepared_to_leave(facts) => cancel(facts),
        Step::Start(direction) => start(prepared(direction, facts)?, facts),
        Step::StartApiServer => start_api_server(facts),
        Step::Cancel => cancel(facts),
        Step::UndoStop => Ok(undo_stop(facts)),
        Step::UndoStart => undo_start(facts),
    }
}

/// Whether metastore is stopped on a host that has at most prepared a move out to etcd. Other hosts
/// may not know of that move, and advise `move-in start` for the stopped member. That command then
/// acts as `move-out cancel`, which starts metastore again.
fn has_only_prepared_to_leave(facts: &Facts) -> bool {
    let has_not_begun = |record: &Record| record.direction == Direction::Out && !record.has_begun();
    !facts.metastore.runs && facts.record.as_ref().is_some_and(has_not_begun)
}

fn stop_api_server(facts: &Facts) -> Decision {
    if facts.route != Route::Kubeadm {
        Err(Refusal::new("the store of this host does not run as kubeadm's static Pod"))
    } else if facts.record.as_ref().is_some_and(Record::is_under_way) {
        Ok(vec![Action::StopApiServer])
    } else {
        let direction = if facts.metastore.has_data { Direction::Out } else { Direction::In };
        Err(Refusal::new("this node is not prepared").then(Step::Prepare(direction), Hosts::This))
    }
}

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
    }
    Ok(vec![Action::StartApiServer])
}
