//! Runs one step of a migration on this host, or prints the host's status. Both end by telling the
//! operator which command to run next.
//!
//! A step loads the host's *record* of the migration, gathers facts, lets `crate::rules` choose the
//! actions, and performs them.

use super::gather::{add_facts_for_undo, add_remote_facts, local_facts};
use super::perform::Performer;
use super::report::{say_status, say_what_is_next};
use super::request::Request;
use super::verify;
use crate::failure::{Result, fail};
use crate::host::programs::Progress;
use crate::host::{Host, records, systemd};
use crate::output::{explained, say};
use crate::rules::{
    Action, Facts, Record, Route, Server, Step, awaits_verification, decide, pending_step,
};

pub(crate) fn run(request: &Request) -> Result<()> {
    let stored_record = load_record(request.step)?;
    reload_units_after_interruption(stored_record.as_ref())?;
    let mut host = Host::detect(stored_record.as_ref());
    if request.step != Step::UndoStop {
        host.units().into_iter().try_for_each(systemd::reload_changed_block)?;
    }
    let facts = facts_for(request, &host, stored_record)?;
    let requests_systemd = request.route.is_some_and(|route| route != Route::Kubeadm);
    if requests_systemd && host.route == Route::Kubeadm {
        fail!("etcd runs as a static Pod on this host; add --kubeadm IMAGE");
    }

    let actions = decide(request.step, &facts)?;
    let is_verified = actions.contains(&Action::Verify);
    if actions.is_empty() {
        say(&format!("`{}` has nothing to do on this host.", request.step.command()));
    } else {
        // The route says how metastore runs: in its own units, in etcd's unit, or as a static Pod.
        // A route on the command line overrides the one that was detected.
        if let Some(route) = request.route {
            host = Host::new(route, None);
        }
        let mut performer = Performer { host: &host, request, record: facts.record };
        for action in actions {
            performer.perform(action)?;
        }
    }

    if request.step == Step::UndoStop {
        say("When all members of metastore are stopped, run `metastore-migrate undo start`.");
    }
    conclude(request.step, is_verified)
}

/// Says what to run after `step`. If the step has left the new server running on all members, it
/// fails unless that server has the data that was moved.
fn conclude(step: Step, is_verified: bool) -> Result<()> {
    let is_start = matches!(step, Step::Start(_));
    let facts = match current_facts() {
        Ok(facts) => facts,
        Err(refusal) if is_start => return Err(refusal),
        Err(refusal) => {
            say(&format!("The step is done, but the next one is unknown: {}", refusal.reason));
            return Ok(());
        }
    };
    if is_verified || !awaits_verification(&facts) {
        say_what_is_next(&facts);
    } else if is_start {
        verify::wait()?;
        say_what_is_next(&facts);
    } else {
        say_what_is_next_if_verified(&facts)?;
    }
    Ok(())
}

/// Makes one attempt to verify the store, and fails only if it is not the one that was moved.
fn say_what_is_next_if_verified(facts: &Facts) -> Result<()> {
    match verify::attempt()? {
        Progress::Done => say_what_is_next(facts),
        Progress::Waiting(cause) => say(&format!("The store cannot be verified yet: {cause}")),
    }
    Ok(())
}

/// Loads the host's record. `undo stop` must be able to stop metastore in an emergency, so it does
/// not require a readable record.
fn load_record(step: Step) -> Result<Option<Record>> {
    match records::load() {
        Err(_unreadable) if step == Step::UndoStop => Ok(None),
        loaded => loaded,
    }
}

/// Makes systemd reload its units if necessary. An earlier run may have been killed after it
/// changed the drop-in (the file that overrides etcd's unit), but before the reload.
fn reload_units_after_interruption(record: Option<&Record>) -> Result<()> {
    let may_have_changed_drop_in =
        record.is_some_and(|record| record.is_in_outage() && record.route == Route::EtcdUnit);
    if may_have_changed_drop_in {
        systemd::systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

/// Gathers the facts that the requested step needs.
fn facts_for(request: &Request, host: &Host, record: Option<Record>) -> Result<Facts> {
    let mut facts = local_facts(host, record)?;
    // In an emergency, `undo stop` must not depend on the settings or on other hosts.
    if request.step == Step::UndoStop {
        return Ok(facts);
    }
    require_readable_settings(host, request.step)?;
    match request.step {
        Step::UndoStart => add_facts_for_undo(host, request, &mut facts)?,
        _ => add_remote_facts(host, request, &mut facts)?,
    }
    Ok(facts)
}

/// Fails if the settings of a server that `step` needs cannot be read. Such a server would
/// otherwise appear to have no data.
fn require_readable_settings(host: &Host, step: Step) -> Result<()> {
    match (host.route, step) {
        // `prepare` rehearses the migration, and reports this together with the other problems.
        (_, Step::Prepare(_)) => Ok(()),
        // etcd's settings are required only if its unit exists: its package may have been removed.
        (Route::OwnUnits, Step::UndoStart | Step::Cancel) if systemd::is_loaded(systemd::ETCD)? => {
            let etcd_settings = host.service(Server::Etcd);
            let metastore_settings = host.service(Server::Metastore);
            etcd_settings?;
            metastore_settings?;
            Ok(())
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
        add_remote_facts(&host, &Request::from(step), &mut facts)?;
    }
    Ok(facts)
}

pub(crate) fn status() -> Result<()> {
    let facts = current_facts()?;
    say_status(&facts);
    if !awaits_verification(&facts) {
        say_what_is_next(&facts);
    } else if let Err(refusal) = say_what_is_next_if_verified(&facts) {
        say(&explained(&refusal, facts.record.as_ref()));
    }
    Ok(())
}
