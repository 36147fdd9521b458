//! The rules of the four steps that take a migration forward: prepare, stop, convert and start.
//! Each rule returns a refusal, or the actions to perform. A step that is complete has no actions.
//!
//! A *move in* replaces etcd with metastore, and a *move out* does the opposite. The *source* is
//! the server that is replaced by the *target*. The members stop in a fixed order (`order.rs`): the
//! *first* ones until exactly a quorum remains, then the *converter*, which therefore has every
//! write and whose data is converted, and then the *last* ones.
//!
//! A host stores its progress in a [`Record`], whose stages compare in the order in which they are
//! reached: `Prepared`, `Stopping`, `Stopped`, `Converting`, `Converted`, `Switching`, `Started`.
//!
//! [`Facts::sources`] and [`Facts::targets`] are the other members of the old and of the new
//! cluster, each with the server that now responds at its peer URL. Both clusters usually have the
//! same URLs, so either list can show either server.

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
        if is_same && record.stage >= Stage::Prepared && is_too_late_to_rehearse(record, facts) {
            return Ok(Vec::new());
        }
        if record.is_in_outage() {
            return Err(unfinished(record));
        }
        // The earlier rehearsal no longer counts, so the host is not prepared if this one fails.
        if record.stage == Stage::Prepared && is_same {
            actions.push(Action::Record(Stage::Idle));
        }
    }

    // If the other hosts have moved out without this one, its metastore must be stopped before it
    // prepares. In every other case, the source must be running.
    let is_left_behind = direction == Direction::Out && have_others_moved_out(facts);
    if is_left_behind && facts.metastore.runs {
        return Err(Refusal::new("the other members already run etcd")
            .then(Step::UndoStop, Hosts::This)
            .then(Step::Prepare(direction), Hosts::This));
    }
    if !facts.local(source).runs && !is_left_behind {
        return Err(source_is_not_running(direction, facts));
    }
    actions.push(Action::Rehearse(direction));
    Ok(actions)
}

/// Whether the other hosts have moved out without this one, whose metastore has lost its quorum.
fn have_others_moved_out(facts: &Facts) -> bool {
    let Some(record) = &facts.record else { return false };
    // The others cannot move out without the converter, unless the members have changed since this
    // host's record was written. Their etcd then has another cluster id than this host's old etcd
    // data. `is_undone_elsewhere` tells whether those two ids are equal.
    let has_new_etcd_cluster_id = facts.is_undone_elsewhere == Some(false);
    let may_be_skipped = own_position(record) != Position::Converter || has_new_etcd_cluster_id;
    let is_etcd_running = !running(&facts.sources, Server::Etcd).is_empty();
    // `facts.sources` contains only the other members, so both numbers add this host's member.
    let running_members = running(&facts.sources, Server::Metastore).len() + 1;
    let lacks_quorum = running_members < quorum(facts.sources.len() + 1);
    facts.metastore.has_data && may_be_skipped && is_etcd_running && lacks_quorum
}

/// Builds the refusal of `prepare` for a host whose source is stopped. It names a next step only if
/// the host has a record, and the target is stopped too.
fn source_is_not_running(direction: Direction, facts: &Facts) -> Refusal {
    let source = direction.source();
    let refusal = Refusal::new(format!("{source} must be running on this host"));
    if facts.local(direction.target()).runs {
        return refusal;
    }
    match &facts.record {
        Some(record) if record.direction == direction => {
            refusal.then(Step::abandon(direction), Hosts::This)
        }
        Some(record) => refusal.then(pending_step(record), Hosts::This),
        None => refusal,
    }
}

/// Whether the source has stopped on some member, or this host has begun to stop it, so that a
/// rehearsal could no longer succeed. The record must be at the stage `Prepared` or later.
fn is_too_late_to_rehearse(record: &Record, facts: &Facts) -> bool {
    let source = record.direction.source();
    match record.stage {
        Stage::Prepared => {
            // If the members have changed, the record is outdated and the host must prepare again.
            // A recorded member that is stopped may then have been removed.
            let have_members_changed =
                matches!(&facts.view, Some(Ok(view)) if view.members != record.sources);
            !have_members_changed && facts.sources.iter().any(|other| other.seen == Seen::Stopped)
        }
        // The move has finished, and can be rehearsed again only if the source runs again.
        Stage::Started => !facts.local(source).runs,
        // The step `stop` has begun on this host.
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

/// Decides `stop`, which stops the source on this host once it is this host's turn.
pub(super) fn stop(record: &Record, facts: &Facts) -> Decision {
    if record.stage >= Stage::Stopped {
        return Ok(missing_stops(record, facts));
    }
    let direction = record.direction;
    let source = direction.source();
    let local = facts.local(source);
    // An interrupted run of this step may already have stopped the source, and disabled its
    // restart. That run has passed the checks, so they are not repeated.
    let has_stopped = record.stage == Stage::Stopping && !local.runs && !local.may_start;
    if !has_stopped {
        require_stopped_api_servers(facts)?;
        require_turn(record, facts)?;
        require_every_entry(record, facts)?;
    }
    let mut actions = Vec::new();
    if own_position(record) == Position::Converter && !has_stopped {
        actions.push(Action::CheckDirectory(source));
    }
    if local.runs {
        let has_quorum = own_position(record) != Position::Last;
        actions.push(if has_quorum { Action::NoteContents } else { Action::NoteLocalContents });
    }
    actions.extend([Action::Record(Stage::Stopping), Action::Stop(source)]);
    // The target's unit must not run before it has the data, and it may be running already: Debian
    // starts an empty etcd when the package is installed.
    if facts.route == Route::OwnUnits {
        actions.push(Action::Stop(direction.target()));
    }
    actions.extend([Action::NoteStoppedData, Action::Record(Stage::Stopped)]);
    Ok(actions)
}

/// Stops each server again that could start although it must not, for example because the file that
/// prevents that was removed. That is the source, and before the switch also the target.
fn missing_stops(record: &Record, facts: &Facts) -> Vec<Action> {
    let target = (record.stage < Stage::Switching).then_some(record.direction.target());
    let servers = [record.direction.source()].into_iter().chain(target);
    let is_unblocked = |server: &Server| !record.is_adopted && facts.local(*server).may_start;
    servers.filter(is_unblocked).map(Action::Stop).collect()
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
/// On the converter and on the first members, this also refuses if the converter or a last member
/// has already stopped. A first member that has only crashed looks stopped to the converter. If it
/// returns after the converter's stop, it can commit writes with the last members, and the
/// converter lacks those writes.
fn require_turn(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    require_known(&facts.sources)?;
    let direction = record.direction;
    let source = direction.source();
    let order = Order::of(&record.sources);
    if own_position(record) != Position::Last {
        let mut stopped_early = not_running(&facts.sources, source);
        stopped_early.retain(|name| order.position(name) != Position::First);
        if !stopped_early.is_empty() {
            let reason =
                format!("{source} has stopped on {} before this host", stopped_early.join(", "));
            return Err(begin_again(direction, &reason));
        }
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

/// Checks the result of the linearizable read that precedes a stop. That result is [`Facts::view`],
/// which is `None` if the source no longer runs on this host. On the converter, the read is
/// mandatory, because it proves that the member has every committed entry. The last members have no
/// quorum left, and make no read.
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

/// Decides `move-in convert` and `move-out export`, which run only on the converter.
pub(super) fn convert(record: &Record, facts: &Facts) -> Decision {
    let direction = record.direction;
    let converter = Order::of(&record.sources).converter;
    if converter != record.name {
        return Err(Refusal::new(format!("only {converter} is certain to have every write"))
            .then(Step::Convert(direction), Hosts::Named(vec![converter])));
    }
    let is_export_missing = direction == Direction::Out && !facts.has_export;
    let has_result = record.stage == Stage::Converted && !is_export_missing;
    if has_result || record.stage > Stage::Converted {
        return Ok(Vec::new());
    }
    require_stopped_sources(record, facts)?;
    // An interrupted conversion may have finished its store, which has never served.
    let may_be_own = record.stage == Stage::Converting && !facts.has_metastore_served;
    if direction == Direction::In && facts.metastore.has_data && !may_be_own {
        return Err(begin_again(direction, "another store has appeared in metastore's directory"));
    }
    let mut actions = missing_stops(record, facts);
    actions.extend([Action::Record(Stage::Converting), Action::Convert(direction)]);
    actions.push(Action::Record(Stage::Converted));
    Ok(actions)
}

/// Decides `start`, which switches this host to the target, and starts it.
pub(super) fn start(record: &Record, facts: &Facts) -> Decision {
    let direction = record.direction;
    let start = Action::Start(direction.target());
    let mut actions = missing_stops(record, facts);
    if record.stage == Stage::Started && facts.local(direction.target()).runs {
        // The action also waits for the target, so it is repeated although the target runs.
        actions.extend([Action::CheckMovedData, start]);
        return Ok(actions);
    }
    require_not_undone(record, facts)?;
    require_stopped_sources(record, facts)?;
    require_data(record, facts)?;
    if record.stage == Stage::Started {
        // The host is already switched. Recording the stage again clears `Record::is_halted`.
        actions.extend([Action::CheckMovedData, Action::Record(Stage::Started), start]);
        return Ok(actions);
    }
    actions.push(match direction {
        Direction::In => Action::CheckMovedData,
        Direction::Out => Action::RestoreExport,
    });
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

    let order = Order::of(&record.sources);
    let converter = order.converter.clone();
    if converter == record.name {
        return require_converted_data(record, facts);
    }
    if running(&facts.targets, target).is_empty() {
        require_known(&facts.targets)?;
        return Err(Refusal::new(format!("{target} must first start on {converter}"))
            .then(Step::Convert(direction), Hosts::Named(vec![converter.clone()]))
            .then(Step::Start(direction), Hosts::Named(vec![converter])));
    }

    match direction {
        // This host copies its data from the converter, so it must not have a store yet.
        Direction::In if has_data => {
            Err(begin_again(direction, "another store has appeared in metastore's directory"))
        }
        Direction::In => Ok(()),
        Direction::Out => {
            if own_position(record) == Position::Last {
                require_etcd_on_first_members(order, facts)?;
            }
            require_copy_of_export(converter, facts)
        }
    }
}

/// Refuses on the converter unless the result of the conversion or the export is present.
fn require_converted_data(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let direction = record.direction;
    let is_converted = record.stage >= Stage::Converted;
    match direction {
        Direction::In if is_converted && facts.metastore.has_data => Ok(()),
        Direction::In if is_converted => Err(begin_again(direction, "the converted data is gone")),
        Direction::Out if is_converted && facts.has_export => Ok(()),
        _ => Err(Refusal::new("the data is not ready").then(Step::Convert(direction), Hosts::This)),
    }
}

/// In a move out, refuses to start a last member until etcd runs on the first members.
///
/// The export is outdated if a first member was still running after the converter had stopped. Such
/// a member cannot start etcd, so the last members keep waiting. Without the wait, they would form
/// a quorum with the converter, and etcd would serve the outdated export. A move in needs no such
/// rule, because a converted metastore waits for all members.
fn require_etcd_on_first_members(order: Order, facts: &Facts) -> Result<(), Refusal> {
    let Order { first, converter, .. } = order;
    let with_etcd = running(&facts.sources, Server::Etcd);
    let have_all_started = first.iter().all(|name| with_etcd.contains(name));
    // etcd's members may have other names than metastore's, so their number is accepted too. The
    // converter and the first members together are one more than `first.len()`.
    let have_enough_started = running(&facts.targets, Server::Etcd).len() > first.len();
    if have_all_started || have_enough_started {
        return Ok(());
    }
    let awaited = [vec![converter], first].concat();
    Err(Refusal::new(format!("etcd must first start on {}", awaited.join(", ")))
        .then(Step::Start(Direction::Out), Hosts::Named(awaited)))
}

fn require_copy_of_export(converter: String, facts: &Facts) -> Result<(), Refusal> {
    if facts.has_export {
        return Ok(());
    }
    let start = Step::Start(Direction::Out);
    let mut refusal = Refusal::new("the exported snapshot is not on this host");
    if !running(&facts.sources, Server::Etcd).contains(&converter) {
        refusal = refusal.then(start, Hosts::Named(vec![converter.clone()]));
    }
    refusal.next.push(Advice { hosts: Hosts::This, task: Task::CopyExport(converter) });
    Err(refusal.then(start, Hosts::This))
}
