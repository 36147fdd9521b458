//! The rules of the steps that abandon a migration.
//!
//! `move-out cancel` returns to metastore during a *move out* to etcd. `undo stop` and `undo start`
//! return to etcd's old data during or after a *move in* to metastore. The *converter* is the one
//! member whose data is converted or exported; `order.rs` describes how it is chosen.
//!
//! `sources` are the members of the cluster that is being replaced, and `targets` are those of the
//! cluster that replaces it. The stages of a move compare in the order in which a host passes them:
//! `Prepared`, `Stopping`, `Stopped`, `Converting`, `Converted`, `Switching`, `Started`. `Idle`,
//! `Undoing` and `Cancelling` are less than all of these.

use super::action::{Action, Decision};
use super::facts::{Facts, running};
use super::order::{Order, Position, own_position};
use super::progress::{pending_step, require_known, require_not_undone};
use super::record::{Direction, Record, Route, Server, Stage};
use super::step::{Hosts, Refusal, Step};

/// The states of a host in which `move-out cancel` applies.
#[derive(Clone, Copy)]
enum Cancellable {
    /// The host still has the record of its finished move in. The other hosts may have begun to
    /// move out without it.
    MovedIn,
    /// The host has the record of a move out, which has not stopped its metastore.
    BeforeStop,
    /// The move out has stopped the host's metastore, or has begun to stop it.
    AfterStop,
}

impl Cancellable {
    fn of(record: &Record, facts: &Facts) -> Option<Self> {
        match record.direction {
            Direction::In if record.stage == Stage::Started && facts.metastore.has_data => {
                Some(Self::MovedIn)
            }
            Direction::In => None,
            Direction::Out if record.has_begun() => Some(Self::AfterStop),
            Direction::Out => Some(Self::BeforeStop),
        }
    }
}

/// Decides `move-out cancel`, which starts metastore again.
///
/// A move out restores etcd from an export of metastore's data. A host refuses if its etcd has
/// *served*: it has stored an entry since that restore, which shows that it has had a quorum. A
/// write that etcd has acknowledged is stored on a quorum of hosts, which all refuse. metastore
/// therefore cannot regain a quorum without that write, unless the operator discards it.
pub(super) fn cancel(facts: &Facts) -> Decision {
    let not_moving_out = || Refusal::new("this host has not begun to move out");
    let record = facts.record.as_ref().ok_or_else(not_moving_out)?;
    let state = Cancellable::of(record, facts).ok_or_else(not_moving_out)?;
    if facts.has_etcd_served {
        require_discardable_etcd(facts)?;
    }
    // metastore must not start if another host has undone the move in, because the etcd there may
    // have accepted writes.
    match state {
        Cancellable::AfterStop => require_not_undone(record, facts)?,
        Cancellable::MovedIn | Cancellable::BeforeStop if facts.metastore.runs => {}
        Cancellable::MovedIn | Cancellable::BeforeStop => require_no_etcd(facts)?,
    }
    require_cancelled_converter(record, facts)?;

    let start = Action::Start(Server::Metastore);
    Ok(match state {
        // The stage stays the same. Recording it again clears the mark of an earlier `undo stop`.
        Cancellable::MovedIn => vec![Action::Record(Stage::Started), start],
        Cancellable::BeforeStop => vec![Action::Record(Stage::Idle), start],
        Cancellable::AfterStop => actions_to_cancel_after_stop(record.stage, facts),
    })
}

/// Refuses to abandon an etcd that has served, unless the operator discards its writes, and it
/// cannot keep a quorum through members that were added since.
fn require_discardable_etcd(facts: &Facts) -> Result<(), Refusal> {
    if !facts.discards_writes {
        return Err(Refusal::new("etcd has already had a quorum, and may have new writes")
            .then(Step::Start(Direction::Out), Hosts::This));
    }
    let added = running(&facts.added, Server::Etcd).join(", ");
    if !added.is_empty() {
        return Err(Refusal::new(format!(
            "etcd has gained members since the move; stop {added}, and keep them stopped"
        )));
    }
    require_known(&facts.added)
}

/// Reverts what a move out has done up to `stage`, and starts metastore.
fn actions_to_cancel_after_stop(stage: Stage, facts: &Facts) -> Vec<Action> {
    let mut actions = Vec::new();
    if facts.route == Route::Kubeadm && facts.has_etcd_served {
        // An API server's caches would be ahead of metastore's older data.
        actions.push(Action::StopApiServer);
    }
    if stage >= Stage::Switching {
        actions.push(Action::Stop(Server::Etcd));
        if !facts.discards_writes {
            // etcd is checked again after its stop, because it may have had a quorum until then.
            actions.push(Action::RequireUnusedEtcd);
        }
        // The stage returns to `Switching` before the switch is reverted. At `Started`, a repeated
        // cancel would check etcd's log again, and would count a missing log as one with new
        // writes.
        actions.extend([Action::Record(Stage::Switching), Action::UndoSwitchOut]);
    }
    actions.extend([Action::Record(Stage::Cancelling), Action::SetExportAside]);
    actions.extend([Action::Start(Server::Metastore), Action::Record(Stage::Idle)]);
    actions
}

/// Refuses unless etcd is known not to run on any other member. It is for a host that cannot tell
/// whether a running etcd belongs to the move out, or was started by an undo.
fn require_no_etcd(facts: &Facts) -> Result<(), Refusal> {
    let with_etcd = facts.others_with_etcd();
    if !with_etcd.is_empty() {
        return Err(Refusal::new(format!("etcd runs on {}", with_etcd.join(", ")))
            .then(Step::Cancel, Hosts::Named(with_etcd)));
    }
    // A member that could not be probed may run etcd too.
    require_known(&facts.sources)?;
    require_known(&facts.targets)
}

/// Requires the converter to cancel first, so that the hosts do not go in different directions.
fn require_cancelled_converter(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let converter = Order::of(&record.sources).converter;
    // A host that has already switched to etcd is exempt, because the converter may be waiting for
    // it. So is a host whose metastore runs already.
    let has_switched = record.direction == Direction::Out && record.stage >= Stage::Switching;
    if converter == record.name || has_switched || facts.metastore.runs {
        return Ok(());
    }
    let converter_runs_metastore = running(&facts.sources, Server::Metastore).contains(&converter);
    if converter_runs_metastore {
        return Ok(());
    }
    // The converter's cancel would have checked that no host has undone the move in. If the
    // converter is lost, this host must check that itself.
    if facts.assumed_stopped.contains(&converter) {
        return require_no_etcd(facts);
    }
    // The step is refused either way. A member that could not be probed is reported first.
    require_known(&facts.sources)?;
    Err(Refusal::new(format!(
        "metastore must first start on {converter}. If that host is lost, add --assume-stopped \
         {converter}"
    ))
    .then(Step::Cancel, Hosts::Named(vec![converter])))
}

/// Decides `undo stop`, which stops metastore, and is never refused. `RecordHalt` marks in the
/// record that this step has run, so that `undo start` is suggested next.
pub(super) fn undo_stop(facts: &Facts) -> Vec<Action> {
    // A metastore that does not run must be stopped too if anything could start it.
    let needs_stop = facts.metastore.runs || facts.metastore.may_start;
    if facts.etcd.runs && !facts.metastore.runs {
        // The host is already in the state to which an undo leads.
        return needs_stop.then_some(Action::Stop(Server::Metastore)).into_iter().collect();
    }
    if !needs_stop {
        return vec![Action::RecordHalt];
    }
    let mut actions = Vec::new();
    if facts.route == Route::Kubeadm {
        // An API server's caches would be ahead of etcd's older data.
        actions.push(Action::StopApiServer);
    }
    // The record comes last, because a full disk must not prevent the stop.
    actions.extend([Action::Stop(Server::Metastore), Action::RecordHalt]);
    actions
}

/// Decides `undo start`, which sets metastore's data aside, and starts etcd on its old data.
pub(super) fn undo_start(facts: &Facts) -> Decision {
    let Some(record) = &facts.record else {
        return if facts.etcd.runs {
            Ok(Vec::new())
        } else {
            Err(Refusal::new("this host has not moved to metastore, so there is nothing to undo"))
        };
    };
    // Unlike `Record::has_begun`, this excludes a move out that is being cancelled.
    let is_moving_out = record.direction == Direction::Out && record.stage > Stage::Prepared;
    if is_moving_out && !may_follow_an_undo(record, facts) {
        return Err(Refusal::new("this host is moving out, which keeps metastore's writes")
            .then(pending_step(record), Hosts::This));
    }
    if facts.metastore.runs {
        return Err(Refusal::new("metastore runs on this host").then(Step::UndoStop, Hosts::This));
    }
    require_metastore_stopped_elsewhere(record, facts)?;
    require_etcd_data(record, facts)?;
    require_same_etcd(facts)?;
    // An undo that was interrupted has already passed this check.
    if record.stage != Stage::Undoing && !facts.discards_writes {
        require_no_writes(record, facts)?;
    }

    let mut actions = Vec::new();
    if facts.metastore.may_start {
        actions.push(Action::Stop(Server::Metastore));
    }
    actions.extend([Action::Record(Stage::Undoing), Action::UndoSwitchIn]);
    actions.extend([Action::Record(Stage::Idle), Action::Start(Server::Etcd)]);
    Ok(actions)
}

/// Refuses unless metastore is known to be stopped on all other hosts.
fn require_metastore_stopped_elsewhere(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let members = match record.direction {
        Direction::In => &facts.targets,
        Direction::Out => &facts.sources,
    };
    let still_running = running(members, Server::Metastore);
    if !still_running.is_empty() {
        return Err(Refusal::new(format!("metastore still runs on {}", still_running.join(", ")))
            .then(Step::UndoStop, Hosts::Named(still_running)));
    }
    require_known(members)
}

/// Refuses if this host has no old data of etcd, for example because it was added after the move
/// in.
fn require_etcd_data(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    if facts.etcd.has_data {
        return Ok(());
    }
    // The command is named only under a condition, and not as the next step. Restarting metastore
    // on this host alone would revive the store that the other hosts have discarded.
    Err(Refusal::new(format!(
        "this host has no data of etcd. If it was added after the move, leave it stopped. If \
         etcd cannot get a quorum without it, run `metastore-migrate {}` on every host, and \
         move out instead",
        step_to_restart_metastore(record).command()
    )))
}

/// The step that starts metastore again, if the operator decides against the undo.
fn step_to_restart_metastore(record: &Record) -> Step {
    match record.direction {
        Direction::In => Step::Start(Direction::In),
        Direction::Out => Step::Cancel,
    }
}

/// Whether this host, which is moving out, may instead join an undo that another host has begun.
///
/// The converter starts etcd first in a move out, so for the converter any other running etcd
/// proves an undo. The other hosts (`First` and `Last`) require that etcd to have the cluster id of
/// their old data.
fn may_follow_an_undo(record: &Record, facts: &Facts) -> bool {
    let is_undone = match own_position(record) {
        Position::Converter => !facts.others_with_etcd().is_empty(),
        Position::First | Position::Last => facts.is_undone_elsewhere == Some(true),
    };
    is_undone && record.stage < Stage::Switching
}

/// Refuses if other members run an etcd cluster to which this host's old data does not belong. They
/// may have moved out without this host, whose old data would then form a second store.
fn require_same_etcd(facts: &Facts) -> Result<(), Refusal> {
    let with_etcd = facts.others_with_etcd().join(", ");
    if with_etcd.is_empty() || facts.etcd.runs {
        return Ok(());
    }
    // An undo elsewhere is recognized by the cluster id, so this fact is the comparison of the ids.
    let Some(has_same_cluster_id) = facts.is_undone_elsewhere else {
        return Err(Refusal::new(format!(
            "cannot compare the cluster id of etcd on {with_etcd} with that of this host's data. \
             If etcd has just restarted there, repeat the command. If etcd's log on this host is \
             damaged, replace this host's member"
        )));
    };
    if has_same_cluster_id {
        return Ok(());
    }
    let reason =
        format!("this host's data of etcd does not belong to the cluster that runs on {with_etcd}");
    if !facts.metastore.has_data {
        return Err(Refusal::new(format!("{reason}; replace this host's member in that cluster")));
    }
    Err(Refusal::new(format!("{reason}, so this host must also move out"))
        .then(Step::Prepare(Direction::Out), Hosts::This))
}

/// Refuses if metastore may have accepted writes, which the undo would lose.
///
/// The converter serves clients while the other members still copy its data, so a host that is
/// still copying cannot tell. It may continue once etcd runs on another member, because that member
/// has passed this check.
fn require_no_writes(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    if facts.has_metastore_served {
        return Err(Refusal::new(
            "metastore has served clients, and etcd's data lacks their writes. To continue without \
             those writes, run `metastore-migrate undo start --discard-writes` on every host. To \
             keep them, start metastore again, and move out",
        )
        .then(step_to_restart_metastore(record), Hosts::This));
    }
    let was_started_by_move_in =
        record.direction == Direction::In && record.stage == Stage::Started;
    // `has_unfinished_join` means that metastore has run here without receiving the data.
    let is_copying =
        (was_started_by_move_in && !facts.metastore.has_data) || facts.has_unfinished_join;
    let cannot_tell = is_copying && facts.others_with_etcd().is_empty();
    if !cannot_tell {
        return Ok(());
    }
    let refusal = Refusal::new(
        "metastore may have served clients before this host had its data, so the undo must begin \
         on the host whose data was converted. If that data is lost, add --discard-writes",
    );
    let converter = Order::of(&record.sources).converter;
    // Name the converter only if this program has started the member. An operator who has migrated
    // by hand may have converted the data of any member.
    if was_started_by_move_in && converter != record.name {
        return Err(refusal.then(Step::UndoStart, Hosts::Named(vec![converter])));
    }
    Err(refusal)
}
