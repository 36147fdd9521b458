//! Runs one step of a migration on this host, or prints the host's status. Both end by telling the
//! operator which command to run next.
//!
//! A step loads the host's *record* of the migration, gathers facts, lets `crate::rules` choose the
//! actions, and performs them.

use super::gather::{add_facts_for_undo, add_remote_facts, local_facts};
use super::perform::Performer;
use super::request::Request;
use crate::failure::{Result, fail};
use crate::host::{Host, records, systemd};
use crate::output::{advice_line, explained, say};
use crate::rules::{
    Advice, Direction, Facts, Hosts, Order, Record, Route, Seen, Server, Stage, Step, advice,
    decide, pending_step,
};

pub(crate) fn run(request: &Request) -> Result<()> {
    // `undo stop` must be able to stop metastore in an emergency. It therefore needs neither a
    // readable record nor facts about other hosts.
    let is_undo_stop = request.step == Step::UndoStop;
    let stored_record = match records::load() {
        Err(_unreadable) if is_undo_stop => None,
        loaded => loaded?,
    };
    // An earlier run may have been killed after it changed the drop-in of etcd's unit, but before
    // it made systemd reload the unit.
    let may_have_changed_drop_in = stored_record
        .as_ref()
        .is_some_and(|record| record.is_in_outage() && record.route == Route::EtcdUnit);
    if may_have_changed_drop_in {
        systemd::systemctl(&["daemon-reload"])?;
    }

    let mut host = Host::detect(stored_record.as_ref());
    let mut facts = local_facts(&host, stored_record.clone())?;
    if !is_undo_stop {
        require_readable_settings(&host, request.step)?;
        match request.step {
            Step::UndoStart => add_facts_for_undo(&host, request, &mut facts)?,
            _ => add_remote_facts(&host, request, &mut facts)?,
        }
    }
    if request.route.is_some_and(|route| route != Route::Kubeadm) && host.route == Route::Kubeadm {
        fail!("etcd runs as a static Pod on this host; add --kubeadm IMAGE");
    }

    let actions = decide(request.step, &facts)?;
    if actions.is_empty() {
        say(&format!("`{}` has nothing to do on this host.", request.step.command()));
    } else if let Some(route) = request.route {
        // A route on the command line overrides the one that was detected.
        host = Host::new(route, None);
    }
    let mut performer = Performer { host: &host, request, record: facts.record };
    for action in actions {
        performer.perform(action)?;
    }

    if is_undo_stop {
        say("When all members of metastore are stopped, run `metastore-migrate undo start`.");
    }
    match current_facts() {
        Ok(facts) => say_what_is_next(&facts),
        Err(refusal) => {
            say(&format!("The step is done, but the next one is unknown: {}", refusal.reason));
        }
    }
    Ok(())
}

/// Fails if the settings of a server that `step` needs cannot be read. Such a server would
/// otherwise appear to have no data.
fn require_readable_settings(host: &Host, step: Step) -> Result<()> {
    match (host.route, step) {
        // The rehearsal reports this itself, with its other problems.
        (_, Step::Prepare(_)) => Ok(()),
        // etcd's settings are required only if its unit exists: its package may have been removed.
        (Route::OwnUnits, Step::UndoStart | Step::Cancel) if systemd::is_loaded(systemd::ETCD)? => {
            let etcd = host.service(Server::Etcd);
            let metastore = host.service(Server::Metastore);
            etcd.and(metastore).map(drop)
        }
        _ => host.service(Server::Metastore).map(drop),
    }
}

/// The facts for the step that is pending on this host.
fn current_facts() -> Result<Facts> {
    let stored_record = records::load()?;
    let host = Host::detect(stored_record.as_ref());
    let mut facts = local_facts(&host, stored_record)?;
    if let Some(step) = facts.record.as_ref().map(pending_step) {
        require_readable_settings(&host, step)?;
        add_remote_facts(&host, &step.into(), &mut facts)?;
    }
    Ok(facts)
}

fn say_what_is_next(facts: &Facts) {
    let Some(record) = &facts.record else {
        if facts.etcd.runs {
            let option = if facts.route == Route::Kubeadm { " --kubeadm IMAGE" } else { "" };
            let line = advice_line(&Advice::run(Step::Prepare(Direction::In), Hosts::All), None);
            say(&format!("{line}{option}"));
        }
        return;
    };
    let direction = record.direction;
    if record.stage == Stage::Prepared {
        say("Before the first member stops, prepare every host, and stop the clients that write.");
    }
    match advice(record, facts) {
        Err(refusal) => say(&format!("Not yet: {}", explained(&refusal, Some(record)))),
        Ok(next) if next.is_empty() && record.stage == Stage::Idle => {
            say(&format!("{} runs on every member. You can begin again.", direction.source()));
            say(&advice_line(&Advice::run(Step::Prepare(direction), Hosts::All), Some(record)));
        }
        Ok(next) if next.is_empty() => {
            say(&format!(
                "{} runs on every member. The migration is complete.",
                direction.target()
            ));
            if facts.route == Route::Kubeadm {
                say("If you have not done so yet, run `metastore-migrate kubeadm configure` once.");
            }
        }
        Ok(next) => {
            for command in &next {
                say(&advice_line(command, Some(record)));
            }
        }
    }
}

pub(crate) fn status() -> Result<()> {
    let facts = current_facts()?;
    for (server, local) in [(Server::Etcd, facts.etcd), (Server::Metastore, facts.metastore)] {
        let state = if local.runs { "is running" } else { "is not running" };
        let data = if local.has_data { "has data" } else { "has no data" };
        say(&format!("On this host, {server} {state}, and {data}."));
    }
    match &facts.record {
        Some(record) => describe(record, &facts),
        None => say("No migration has begun."),
    }
    say_what_is_next(&facts);
    Ok(())
}

fn describe(record: &Record, facts: &Facts) {
    let source = record.direction.source();
    let target = record.direction.target();
    let place = match record.route {
        Route::OwnUnits => "its own units",
        Route::EtcdUnit => "etcd.service",
        Route::Kubeadm => "kubeadm's static Pod",
    };
    let stage = match record.stage {
        _ if record.awaits_undo() => "has stopped metastore for an undo".to_owned(),
        Stage::Idle => "is not prepared".to_owned(),
        Stage::Undoing => "has not finished its undo".to_owned(),
        Stage::Cancelling => "has not finished its cancellation".to_owned(),
        Stage::Prepared => "is prepared".to_owned(),
        Stage::Stopping => format!("has begun to stop {source}"),
        Stage::Stopped => format!("has stopped {source}"),
        Stage::Converting => "has begun to convert the data".to_owned(),
        Stage::Converted => "has converted the data".to_owned(),
        Stage::Switching => format!("has begun to switch to {target}"),
        Stage::Started => format!("has switched to {target}"),
    };
    say(&format!("The migration is from {source} to {target}, with metastore in {place}."));
    say(&format!("This host, the member {}, {stage}.", record.name));
    if (Stage::Prepared..Stage::Started).contains(&record.stage) {
        say(&Order::of(&record.sources).to_string());
    }
    let others = if record.stage == Stage::Started { &facts.targets } else { &facts.sources };
    for other in others {
        say(&match &other.seen {
            Seen::Runs(server) => format!("{} runs {server}.", other.name),
            Seen::Unknown(cause) => format!("{} cannot be checked: {cause}", other.name),
            Seen::Stopped | Seen::Open => format!("{} is stopped.", other.name),
        });
    }
}
