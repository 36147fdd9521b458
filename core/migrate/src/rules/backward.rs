//! The rules of the steps that abandon a migration.
//!
//! `move-out cancel` returns to metastore during a *move out* to etcd. `undo stop` and `undo start`
//! return to etcd's old data during or after a *move in* to metastore. The *converter* is the one
//! member whose data is converted or exported; `order.rs` describes how it is chosen.

use super::action::{Action, Decision};
use super::facts::{Facts, running};
use super::order::{Order, Position, own_position};
use super::progress::{pending_step, require_known, require_not_undone};
use super::record::{Direction, Record, Route, Server, Stage};
use super::step::{Hosts, Refusal, Step};

/// Decides `move-out cancel`, which starts metastore again.
///
/// A host refuses if its etcd has stored an entry since the restore. A write that etcd has
/// acknowledged is stored on a quorum of hosts, which all refuse. metastore therefore cannot regain
/// a quorum without that write.
pub(super) fn cancel(facts: &Facts) -> Decision {
    let start = Action::Start(Server::Metastore);
    // A host that still has the record of its finished move in may cancel too, because the other
    // hosts may have begun to move out without it.
    let may_cancel = |record: &&Record| {
        record.direction == Direction::Out
            || (record.stage == Stage::Started && facts.metastore.has_data)
    };
    let Some(record) = facts.record.as_ref().filter(may_cancel) else {
        return Err(Refusal::new("this host has not begun to move out"));
    };
    if facts.has_etcd_served {
        return Err(Refusal::new("etcd has already had a quorum, and may have new writes")
            .then(Step::Start(Direction::Out), Hosts::This));
    }
    let is_stopped_by_move_out = record.direction == Direction::Out && record.has_begun();
    if is_stopped_by_move_out {
        require_not_undone(record, facts)?;
    } else if !facts.metastore.runs {
        require_no_etcd(facts)?;
    }
    require_cancelled_converter(record, facts)?;

    if record.direction == Direction::In {
        return Ok(vec![Action::Record(Stage::Started), start]);
    }
    if !is_stopped_by_move_out {
        return Ok(vec![Action::Record(Stage::Idle), start]);
    }
    let mut actions = Vec::new();
    if record.stage >= Stage::Switching {
        // etcd is checked again after its stop, because it may have had a quorum until then.
        actions.extend([Action::Stop(Server::Etcd), Action::RequireUnusedEtcd]);
        // The stage returns to `Switching` first. At `Started`, a repeated cancel would check
        // etcd's log again, and would count a missing log as one with new writes.
        actions.extend([Action::Record(Stage::Switching), Action::SwitchBack]);
    }
    actions.extend([Action::Record(Stage::Cancelling), Action::SetExportAside, start]);
    actions.push(Action::Record(Stage::Idle));
    Ok(actions)
}

/// Refuses unless etcd is known not to run on any other member. It is for a host that cannot tell
/// whether a running etcd belongs to the move out, or was started by an undo.
fn require_no_etcd(facts: &Facts) -> Result<(), Refusal> {
    let with_etcd = facts.others_with_etcd();
    if !with_etcd.is_empty() {
        return Err(Refusal::new(format!("etcd runs on {}", with_etcd.join(", ")))
            .then(Step::Cancel, Hosts::Named(with_etcd)));
    }
    require_known(&facts.sources)?;
    require_known(&facts.targets)
}

/// Requires the converter to cancel first, so that the hosts do not go in different directions. A
/// host that has already switched to etcd is exempt, because the converter may be waiting for it.
fn require_cancelled_converter(record: &Record, facts: &Facts) -> Result<(), Refusal> {
    let converter = Order::of(&record.sources).converter;
    let has_switched = record.direction == Direction::Out && record.stage >= Stage::Switching;
    if converter == record.name
        || has_switched
        || facts.metastore.runs
        || running(&facts.sources, Server::Metastore).contains(&converter)
    {
        return Ok(());
    }
    // Normally the converter detects an undo on another host. If it is lost, this host must check.
    if facts.assumed_stopped.contains(&converter) {
        return require_no_etcd(facts);
    }
    require_known(&facts.sources)?;
    Err(Refusal::new(format!(
        "metastore must first start on {converter}. If that host is lost, add --assume-stopped \
         {converter}"
    ))
    .then(Step::Cancel, Hosts::Named(vec![converter])))
}

/// Decides `undo stop`, which stops metastore, and is never refused.
pub(super) fn undo_stop(facts: &Facts) -> Vec<Action> {
    if !facts.metastore.runs && !facts.metastore.may_start {
        return if facts.etcd.runs { Vec::new() } else { vec![Action::RecordHalt] };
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
    let is_moving_out = record.direction == Direction::Out && record.stage > Stage::Prepared;
    if is_moving_out && !may_follow_an_undo(record, facts) {
        return Err(Refusal::new("this host is moving out, which keeps metastore's writes")
            .then(pending_step(record), Hosts::This));
    }
    if facts.metastore.runs {
        return Err(Refusal::new("metastore runs on this host").then(Step::UndoStop, Hosts::This));
    }

    let members = match record.direction {
        Direction::In => &facts.targets,
        Direction::Out => &facts.sources,
    };
    let still_running = running(members, Server::Metastore);
    if !still_running.is_empty() {
        return Err(Refusal::new(format!("metastore still runs on {}", still_running.join(", ")))
            .then(Step::UndoStop, Hosts::Named(still_running)));
    }
    require_known(members)?;

    // The step that starts metastore again, if the operator decides against the undo.
    let resume = match record.direction {
        Direction::In => Step::Start(Direction::In),
        Direction::Out => Step::Cancel,
    };
    // This host may have been added after the move in. The refusal suggests no next step, because
    // restarting its metastore would revive the store that the other hosts have discarded.
    if !facts.etcd.has_data {
        return Err(Refusal::new(format!(
            "this host has no data of etcd. If it was added after the move, leave it stopped. If \
             etcd cannot get a quorum without it, run `metastore-migrate {}` on every host, and \
             move out instead",
            resume.command()
        )));
    }
    require_same_etcd(facts)?;
    // An undo that was interrupted has already passed this check.
    if record.stage != Stage::Undoing && !facts.discards_writes {
        require_no_writes(record, facts, resume)?;
    }

    let mut actions = Vec::new();
    if facts.metastore.may_start {
        actions.push(Action::Stop(Server::Metastore));
    }
    actions.extend([Action::Record(Stage::Undoing), Action::Revert]);
    actions.extend([Action::Record(Stage::Idle), Action::Start(Server::Etcd)]);
    Ok(actions)
}

/// Whether this host, which is moving out, may instead join an undo that another host has begun.
///
/// The converter starts etcd first in a move out, so for the converter any other running etcd
/// proves an undo. The other hosts must compare that etcd's cluster id with their old data.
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
    if with_etcd.is_empty() || facts.is_undone_elsewhere == Some(true) || facts.etcd.runs {
        return Ok(());
    }
    if facts.is_undone_elsewhere.is_none() {
        return Err(Refusal::new(format!(
            "cannot compare the cluster id of etcd on {with_etcd} with that of this host's data. \
             If etcd has just restarted there, repeat the command. If etcd's log on this host is \
             damaged, replace this host's member"
        )));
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
fn require_no_writes(record: &Record, facts: &Facts, resume: Step) -> Result<(), Refusal> {
    if facts.has_metastore_served {
        return Err(Refusal::new(
            "metastore has served clients, and etcd's data lacks their writes. To continue without \
             those writes, run `metastore-migrate undo start --discard-writes` on every host. To \
             keep them, start metastore again, and move out",
        )
        .then(resume, Hosts::This));
    }
    let has_started = record.direction == Direction::In && record.stage == Stage::Started;
    let is_copying = (has_started && !facts.metastore.has_data) || facts.has_begun_to_join;
    if !is_copying || !facts.others_with_etcd().is_empty() {
        return Ok(());
    }
    let refusal = Refusal::new(
        "metastore may have served clients before this host had its data, so the undo must begin \
         on the host whose data was converted. If that data is lost, add --discard-writes",
    );
    let converter = Order::of(&record.sources).converter;
    // Name the converter only if this program has started the member. A migration without this
    // program may have converted the data of any member.
    if has_started && converter != record.name {
        return Err(refusal.then(Step::UndoStart, Hosts::Named(vec![converter])));
    }
    Err(refusal)
}
