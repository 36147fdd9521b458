//! The rules of the four steps of a migration: prepare, stop, convert and start.
//!
//! A *move in* replaces etcd with metastore, and a *move out* does the opposite. The *source* is
//! the server that is replaced by the *target*. The members stop in a fixed order (`order.rs`): the
//! *first* ones until exactly a quorum remains, then the *converter*, which therefore has every
//! write and whose data is converted, and then the *last* ones.

use super::action::{Action, Decision};
use super::facts::{Facts, Other, Seen, View, names, not_running, running};
use super::order::{Order, Position, own_position, quorum};
use super::progress::{begin_again, pending_step, require_known, require_not_undone, unfinished};
use super::record::{Direction, Record, Route, Server, Stage};
use super::step::{Advice, Hosts, Refusal, Step, Task};

/// Decides `prepare`, which rehearses the migration while the source still serves.
pub(super) fn prepare(direction: Direction, facts: &Facts) -> Decision {
    let source = direction.source();
    let mut actions = Vec::new();
    if let Some(record) = &facts.record {
        let is_same = record.direction == direction;
        if is_same && record.stage >= Stage::Prepared && has_any_stopped(record, facts) {
            return Ok(actions);
        }
        if record.is_in_outage() {
            return Err(unfinished(record));
        }
        if record.stage == Stage::Prepared && is_same {
            actions.push(Action::Record(Stage::Idle));
        }
    }

    // A host is left behind if the others have moved out without it, and its metastore has lost its
    // quorum. It may then prepare although its metastore is stopped. The others cannot skip the
    // converter, unless the members have changed since its record was written. A different cluster
    // id of the running etcd shows that.
    let may_be_skipped = |record: &Record| {
        own_position(record) != Position::Converter || facts.is_undone_elsewhere == Some(false)
    };
    let running_members = running(&facts.sources, source).len() + 1;
    let lacks_quorum = running_members < quorum(facts.sources.len() + 1);
    let is_left_behind = direction == Direction::Out
        && facts.metastore.has_data
        && facts.record.as_ref().is_some_and(may_be_skipped)
        && !running(&facts.sources, Server::Etcd).is_empty()
        && lacks_quorum;
    if is_left_behind && facts.metastore.runs {
        return Err(Refusal::new("the other members already run etcd")
            .then(Step::UndoStop, Hosts::This)
            .then(Step::Prepare(direction), Hosts::This));
    }
    if !facts.local(source).runs && !is_left_behind {
        let refusal = Refusal::new(format!("{source} must be running on this host"));
        return Err(match &facts.record {
            _ if facts.local(direction.target()).runs => refusal,
            Some(record) if record.direction == direction => {
                refusal.then(Step::abandon(direction), Hosts::This)
            }
            Some(record) => refusal.then(pending_step(record), Hosts::This),
            None => refusal,
        });
    }
    actions.push(Action::Rehearse(direction));
    Ok(actions)
}

/// Whether a member has stopped, so that a rehearsal could no longer succeed.
fn has_any_stopped(record: &Record, facts: &Facts) -> bool {
    let source = record.direction.source();
    match record.stage {
        Stage::Prepared => {
            let has_changed =
                matches!(&facts.view, Some(Ok(view)) if view.members != record.sources);
            !has_changed && facts.sources.iter().any(|other| other.seen == Seen::Stopped)
        }
        Stage::Started => !facts.local(source).runs,
        _ => true,
    }
}

/// What a rehearsal finds wrong with the members. `others` are all of them but this host's.
pub(crate) fn obstacles(direction: Direction, view: &View, others: &[Other]) -> Vec<Refusal> {
    let source = direction.source();
    let not_voting = view.not_voting.iter().map(|name| {
        Refusal::new(format!("the member {name} does not vote; start and promote it, or remove it"))
    });
    let unreachable = others.iter().filter_map(|Other { name, seen }| match seen {
        Seen::Runs(server) if *server == source => None,
        Seen::Unknown(cause) => Some(Refusal::new(format!(
            "{name} does not respond at its peer URL: {cause}; every member must reach every other"
        ))),
        _ => Some(
            Refusal::new(format!(
                "{source} does not run on {name}; start that member, or remove it"
            ))
            .then(Step::abandon(direction), Hosts::Named(vec![name.clone()])),
        ),
    });
    not_voting.chain(unreachable).collect()
}

pub(super) fn stop(record: &Record, facts: &Facts) -> Decision {
    if record.stage >= Stage::Stopped {
        return Ok(Vec::new());
    }
    let direction = record.direction;
    let local = facts.local(direction.source());
    let has_stopped = record.stage == Stage::Stopping && !local.runs && !local.may_start;
    if !has_stopped {
        require_stopped_api_servers(facts)?;
        require_turn(record, facts)?;
        require_every_entry(record, facts)?;
    }
    let source = direction.source();
    let mut actions = Vec::new();
    if own_position(record) == Position::Converter && !has_stopped {
        actions.push(Action::CheckDirectory(source));
    }
    actions.extend([Action::Record(Stage::Stopping), Action::Stop(source)]);
    // The target's unit must not run before it has the data, and it may be running already: Debian
    // starts an empty etcd when the package is installed.
    if facts.route == Route::OwnUnits {
        actions.push(Action::Stop(direction.target()));
    }
    actions.push(Action::Record(Stage::Stopped));
    Ok(actions)
}

fn require_stopped_api_servers(facts: &Facts) -> Result<(), Refusal> {
    let open = names(&facts.api_servers, |seen| *seen == Seen::Open);
    if !open.is_empty() {
        return Err(Refusal::new(format!("the API server still runs on {}", open.join(", ")))
            .then(Step::StopApiServer, Hosts::Named(open)));
    }
    require_known(&facts.api_servers)
}

/// Refuses unless it is this host's turn to stop.
///
/// A first member also requires that the converter and the last members still run. If the converter
/// has stopped, it may have mistaken a restart of this member for its final stop, and so may lack
/// the writes that were committed after the restart.
fn require_turn(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    require_known(&facts.sources)?;
    let direction = record.direction;
    let source = direction.source();
    let order = Order::of(&record.sources);
    let position = own_position(record);
    let mut stopped_early = not_running(&facts.sources, source);
    stopped_early
        .retain(|name| position != Position::Last && order.position(name) != Position::First);
    if !stopped_early.is_empty() {
        let reason =
            format!("{source} has stopped on {} before this host", stopped_early.join(", "));
        return Err(begin_again(direction, &reason));
    }
    let mut still_running = running(&facts.sources, source);
    still_running.push(record.name.clone());
    let next = order.next_to_stop(&still_running);
    if next.contains(&record.name) {
        return Ok(());
    }
    Err(Refusal::new(format!("{source} must first stop on {}", next.join(", ")))
        .then(Step::Stop(direction), Hosts::Named(next)))
}

/// Checks the linearizable read that precedes a stop. On the converter, that read is mandatory,
/// because it proves that the member has every committed entry.
fn require_every_entry(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let direction = record.direction;
    let source = direction.source();
    match (own_position(record), &facts.view) {
        (Position::Last, _) | (Position::First, None) => Ok(()),
        (Position::Converter, None) => Err(begin_again(
            direction,
            &format!("{source} has already stopped on this host, so it may lack the last writes"),
        )),
        (_, Some(Err(cause))) => Err(Refusal::new(format!(
            "cannot read from {source} on this host: {cause}\nRemove the cause, and repeat the \
             command, or run `metastore-migrate {}` on every host",
            Step::abandon(direction).command()
        ))),
        (_, Some(Ok(view))) if view.members != record.sources => {
            Err(begin_again(direction, "the members have changed since this host was prepared"))
        }
        (_, Some(Ok(_view))) => Ok(()),
    }
}

fn require_stopped_sources(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let direction = record.direction;
    let source = direction.source();
    if record.stage < Stage::Stopped {
        return Err(Refusal::new(format!("{source} must first stop on this host"))
            .then(Step::Stop(direction), Hosts::This));
    }
    let still_running = running(&facts.sources, source);
    if !still_running.is_empty() {
        let next = Order::of(&record.sources).next_to_stop(&still_running);
        return Err(Refusal::new(format!("{source} still runs on {}", still_running.join(", ")))
            .then(Step::Stop(direction), Hosts::Named(next)));
    }
    require_known(&facts.sources)
}

pub(super) fn convert(record: &Record, facts: &Facts) -> Decision {
    let direction = record.direction;
    let converter = Order::of(&record.sources).converter;
    if converter != record.name {
        return Err(Refusal::new(format!("only {converter} is certain to have every write"))
            .then(Step::Convert(direction), Hosts::Named(vec![converter])));
    }
    let is_export_missing = direction == Direction::Out && !facts.has_export;
    if record.stage > Stage::Converted || (record.stage == Stage::Converted && !is_export_missing) {
        return Ok(Vec::new());
    }
    require_stopped_sources(record, facts)?;
    if direction == Direction::In && record.stage == Stage::Stopped && facts.metastore.has_data {
        return Err(begin_again(direction, "another store has appeared in metastore's directory"));
    }
    let convert = Action::Convert(direction);
    Ok(vec![Action::Record(Stage::Converting), convert, Action::Record(Stage::Converted)])
}

pub(super) fn start(record: &Record, facts: &Facts) -> Decision {
    let direction = record.direction;
    let start = Action::Start(direction.target());
    if record.stage == Stage::Started && facts.local(direction.target()).runs {
        return Ok(vec![start]);
    }
    require_not_undone(record, facts)?;
    require_stopped_sources(record, facts)?;
    require_data(record, facts)?;
    if record.stage == Stage::Started {
        return Ok(vec![Action::Record(Stage::Started), start]);
    }
    let mut actions = Vec::new();
    if direction == Direction::Out {
        actions.push(Action::RestoreExport);
    }
    actions.extend([Action::Record(Stage::Switching), Action::Switch(direction)]);
    actions.extend([Action::Record(Stage::Started), start]);
    Ok(actions)
}

/// Refuses to start the target unless its data is ready. The converter starts first, which tells
/// the other hosts that the conversion has finished.
fn require_data(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let direction = record.direction;
    let target = direction.target();
    let has_data = facts.local(target).has_data;
    if record.stage == Stage::Started && has_data {
        return Ok(());
    }

    let Order { first, converter, .. } = Order::of(&record.sources);
    if converter == record.name {
        let is_ready = record.stage >= Stage::Converted;
        return match direction {
            Direction::In if is_ready && has_data => Ok(()),
            Direction::In if is_ready => Err(begin_again(direction, "the converted data is gone")),
            Direction::Out if is_ready && facts.has_export => Ok(()),
            _ => {
                Err(Refusal::new("the data is not ready")
                    .then(Step::Convert(direction), Hosts::This))
            }
        };
    }

    if running(&facts.targets, target).is_empty() {
        require_known(&facts.targets)?;
        return Err(Refusal::new(format!("{target} must first start on {converter}"))
            .then(Step::Convert(direction), Hosts::Named(vec![converter.clone()]))
            .then(Step::Start(direction), Hosts::Named(vec![converter])));
    }

    // Unlike metastore, etcd serves as soon as it has a quorum. The last members therefore wait for
    // the first members, which can start only if they stopped in the right order. Otherwise etcd
    // could serve an outdated export.
    let started = running(&facts.sources, target);
    let is_early = running(&facts.targets, target).len() <= first.len()
        && !first.iter().all(|name| started.contains(name));
    if direction == Direction::Out && own_position(record) == Position::Last && is_early {
        let first = [vec![converter], first].concat();
        return Err(Refusal::new(format!("etcd must first start on {}", first.join(", ")))
            .then(Step::Start(direction), Hosts::Named(first)));
    }

    match direction {
        Direction::In if has_data => {
            Err(begin_again(direction, "another store has appeared in metastore's directory"))
        }
        Direction::Out if !facts.has_export => {
            let mut refusal = Refusal::new("the exported snapshot is not on this host");
            if !running(&facts.sources, target).contains(&converter) {
                refusal =
                    refusal.then(Step::Start(direction), Hosts::Named(vec![converter.clone()]));
            }
            refusal.next.push(Advice { hosts: Hosts::This, task: Task::CopyExport(converter) });
            Err(refusal.then(Step::Start(direction), Hosts::This))
        }
        _ => Ok(()),
    }
}
