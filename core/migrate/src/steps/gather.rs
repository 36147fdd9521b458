//! Collects the [`Facts`] from which the rules decide a migration step. It changes nothing on the
//! host.
//!
//! A *move in* replaces etcd with metastore, and a *move out* does the opposite. An *undo* returns
//! to etcd's data from before the move in. The [`Record`] is this host's saved progress. Its
//! *sources* are the members of the cluster that is being replaced, and its *targets* are the
//! members of the cluster that replaces it.

use std::path::Path;

use metastore_messages::data_dir::Name;

use super::request::Request;
use super::{etcd_data, evidence, members};
use crate::cluster::{
    Client, etcd_cluster_ids, look_at_client_ports, look_at_members, look_at_port,
};
use crate::failure::{OnPath, Result};
use crate::host::{Host, Service, manifest, pods};
use crate::output::say;
use crate::rules::{
    Details, Direction, EXPORT_FILE, Evidence, Facts, Member, Other, Record, Route, Seen, Server,
    Stage, Step, reads_cluster,
};

/// A placeholder name for the members that may have been added since a move. It is used if the
/// new server's member list cannot be read, and the operator can pass it to `--assume-stopped`.
const ADDED_MEMBERS: &str = "added-members";

/// The facts of this host alone.
pub(super) fn local_facts(host: &Host, stored: Option<Record>) -> Result<Facts> {
    let metastore = host.state_of(Server::Metastore)?;
    let etcd = host.state_of(Server::Etcd)?;
    let service = host.service(Server::Metastore).ok();
    let is_restored_but_unused = service.is_some_and(has_restore_marker);
    let has_metastore_served = metastore.has_data && !is_restored_but_unused;
    // A member that has run without data was waiting for the data of the cluster that it joins.
    let has_unfinished_join = !metastore.has_data && service.is_some_and(has_run);
    let mut facts = Facts {
        route: host.route,
        record: None,
        etcd,
        metastore,
        has_metastore_served,
        has_unfinished_join,
        has_etcd_served: stored.as_ref().is_some_and(|record| has_etcd_served(host, record)),
        has_source_changed: stored
            .as_ref()
            .is_some_and(|it| evidence::has_source_changed(host, it)),
        is_undone_elsewhere: None,
        has_export: Path::new(EXPORT_FILE).exists(),
        sources: Vec::new(),
        targets: Vec::new(),
        added: Vec::new(),
        api_servers: Vec::new(),
        view: None,
        discards_writes: false,
        assumed_stopped: Vec::new(),
    };
    facts.record = current_record(host, stored, &facts);
    // The command `undo stop` sets `is_halted`. That no longer counts if metastore runs again.
    if metastore.runs
        && let Some(record) = &mut facts.record
    {
        record.is_halted = false;
    }
    Ok(facts)
}

/// Whether the store still has the marker that a restore leaves. Core removes it before it first
/// serves clients.
fn has_restore_marker(metastore: &Service) -> bool {
    metastore.data.join(Name::State).join(Name::Restored).exists()
}

/// Whether metastore has run here. Its lock file shows that, unless an unfinished restore has
/// created the file.
fn has_run(metastore: &Service) -> bool {
    metastore.data.join(Name::Lock).exists() && !metastore.data.join(Name::Restoring).exists()
}

/// Whether etcd has stored an entry since a move out restored its data. If its log cannot be read,
/// the answer is yes, which is the safe one.
pub(super) fn has_etcd_served(host: &Host, record: &Record) -> bool {
    if record.direction != Direction::Out || record.stage != Stage::Started {
        return false;
    }
    match host.service(Server::Etcd).and_then(etcd_data::last_index) {
        Ok(Some(last)) => record.details.restored_index != Some(last),
        Ok(None) | Err(_) => true,
    }
}

/// Returns the stored record, unless the state of the host contradicts it. A record is built from
/// the settings if the host has moved to metastore without this program, or if there is no record
/// and etcd is stopped.
fn current_record(host: &Host, stored: Option<Record>, facts: &Facts) -> Option<Record> {
    let has_moved = (facts.metastore.has_data || facts.metastore.runs) && !facts.etcd.runs;
    if has_moved && stored.as_ref().is_none_or(says_that_etcd_serves) {
        let details = stored.map_or_else(Details::default, |record| record.details);
        return record_from_settings(host, Server::Metastore, Stage::Started, details);
    }
    if stored.is_none() && facts.etcd.has_data && !facts.etcd.runs {
        return record_from_settings(host, Server::Etcd, Stage::Idle, Details::default());
    }
    stored
}

/// Whether, according to the record, no move in has begun or a move out has finished.
fn says_that_etcd_serves(record: &Record) -> bool {
    match record.direction {
        Direction::In => matches!(record.stage, Stage::Idle | Stage::Prepared),
        Direction::Out => record.stage == Stage::Started,
    }
}

/// Builds the record of a move in, or returns `None` if the settings of `server` cannot be read.
fn record_from_settings(
    host: &Host,
    server: Server,
    stage: Stage,
    details: Details,
) -> Option<Record> {
    let service = host.service(server).ok()?;
    let name = &service.settings.member.name;
    Some(Record {
        direction: Direction::In,
        route: host.route,
        stage,
        is_halted: false,
        name: name.clone(),
        sources: members::configured(service),
        target_name: name.clone(),
        targets: members::configured(service),
        details,
        evidence: Evidence::default(),
        is_adopted: true,
    })
}

/// Like [`add_remote_facts`], but also probes the members that are listed only in the stopped
/// metastore's data. That requires reading the whole store, so a caller that only advises the
/// operator on the next step should not use it.
pub(super) fn add_facts_for_undo(host: &Host, request: &Request, facts: &mut Facts) -> Result<()> {
    let mut unreadable = None;
    if let Some(record) = &mut facts.record
        && facts.metastore.has_data
        && !facts.metastore.runs
    {
        say("Reading metastore's members from its data.");
        unreadable = add_stored_members(host, record).err();
    }
    add_remote_facts(host, request, facts)?;
    if let Some(refusal) = unreadable
        && !request.assumed_stopped.iter().any(|name| name == ADDED_MEMBERS)
    {
        let cause = format!("metastore's member list cannot be read: {}", refusal.reason);
        let added = Other { name: ADDED_MEMBERS.to_owned(), seen: Seen::Unknown(cause) };
        facts.sources.push(added.clone());
        facts.targets.push(added);
    }
    Ok(())
}

/// Probes the other hosts, asks this host's member if necessary, and adds the results to `facts`.
pub(super) fn add_remote_facts(host: &Host, request: &Request, facts: &mut Facts) -> Result<()> {
    facts.discards_writes = request.discards_writes;
    facts.assumed_stopped.clone_from(&request.assumed_stopped);
    if facts.metastore.runs {
        refresh_members(host, Server::Metastore, request.step, facts);
    } else if facts.etcd.runs && request.step == Step::StartApiServer {
        // etcd may not respond without a quorum, so it is asked only in the step that waits for a
        // quorum anyway.
        refresh_members(host, Server::Etcd, request.step, facts);
    }
    let Some(record) = &facts.record else { return Ok(()) };

    let services = host.services();
    facts.sources = probe_others(&record.sources, &record.name, &services, request.step);
    facts.targets = if record.targets == record.sources {
        facts.sources.clone()
    } else {
        probe_others(&record.targets, &record.target_name, &services, request.step)
    };
    if matches!(request.step, Step::UndoStart | Step::Prepare(_))
        && !facts.others_with_etcd().is_empty()
    {
        facts.is_undone_elsewhere = is_undone_elsewhere(host, record);
    }
    if host.route == Route::Kubeadm {
        facts.api_servers = probe_api_servers(record)?;
    }
    if request.step == Step::Cancel && request.discards_writes && facts.has_etcd_served {
        facts.added = probe_added_members(host, record);
    }
    let all = [&mut facts.sources, &mut facts.targets, &mut facts.added, &mut facts.api_servers];
    for other in all.into_iter().flatten() {
        if matches!(other.seen, Seen::Unknown(_)) && request.assumed_stopped.contains(&other.name) {
            other.seen = Seen::Stopped;
        }
    }

    // The linearizable read must come after the probes. Only then does it prove that this member
    // has every entry that was committed before the other members stopped.
    let source = record.direction.source();
    if reads_cluster(request.step, facts) {
        let view = host
            .service(source)
            .and_then(Client::connect)
            .and_then(|client| client.linearizable_members());
        facts.view = Some(view.map_err(|refusal| refusal.reason));
    }
    Ok(())
}

/// Probes all members except this host's, whose name is `own_name`.
fn probe_others(all: &[Member], own_name: &str, services: &[&Service], step: Step) -> Vec<Other> {
    let others = members::without(all, own_name);
    let mut probed = look_at_members(&others, services);
    // metastore closes its peer port if it has shrunk to one member, so the client ports are
    // probed too. Only an undo can meet such a cluster.
    if step == Step::UndoStart {
        for (other, member) in probed.iter_mut().zip(others) {
            if other.seen == Seen::Stopped {
                other.seen = look_at_client_ports(member);
            }
        }
    }
    probed
}

/// Probes the members of this host's etcd that the move out has not created.
fn probe_added_members(host: &Host, record: &Record) -> Vec<Other> {
    let connected = host.service(Server::Etcd).and_then(Client::connect);
    match connected.and_then(|client| client.members()) {
        Ok(view) => {
            let mut added = members::without(&view.members, &record.target_name);
            added.retain(|member| !member.is_among(&record.targets));
            look_at_members(&added, &host.services())
        }
        Err(refusal) => {
            let cause = format!("etcd's member list cannot be read: {}", refusal.reason);
            vec![Other { name: ADDED_MEMBERS.to_owned(), seen: Seen::Unknown(cause) }]
        }
    }
}

/// Replaces the recorded members with the running server's list, because members may have been
/// added or removed since a move ended or was abandoned. If the server does not respond, the
/// recorded list stays.
fn refresh_members(host: &Host, server: Server, step: Step, facts: &mut Facts) {
    let Some(record) = &mut facts.record else { return };
    let known = match record.stage {
        Stage::Started if server == record.direction.target() => &mut record.targets,
        // A migration converts the data of one member, which each host derives from the list. A
        // cancel saves the record, so after a refresh the hosts could disagree about that member.
        Stage::Idle if step == Step::Cancel => return,
        Stage::Idle if server == record.direction.source() => &mut record.sources,
        _ => return,
    };
    let connected = host.service(server).and_then(Client::connect);
    if let Ok(view) = connected.and_then(|client| client.members()) {
        *known = view.members;
    }
}

/// Whether another member runs etcd with the cluster id of this host's etcd data. Returns `None` if
/// the ids cannot be read.
fn is_undone_elsewhere(host: &Host, record: &Record) -> Option<bool> {
    let own = etcd_data::cluster_id(host.service(Server::Etcd).ok()?)?;
    let mut others = members::without(&record.sources, &record.name);
    others.extend(members::without(&record.targets, &record.target_name));
    others.sort();
    others.dedup();
    let ids = etcd_cluster_ids(&others, &host.services());
    (!ids.is_empty()).then(|| ids.contains(&own))
}

/// Probes the Kubernetes API server on the host of each source member. All are assumed to use the
/// same port as this host's.
fn probe_api_servers(record: &Record) -> Result<Vec<Other>> {
    let (_address, port) = pods::api_server()?;
    let manifest_path = manifest::active_path(manifest::API_SERVER);
    let port = port.parse().on("read the port in", manifest_path)?;
    let own = if pods::is_running(manifest::API_SERVER)? { Seen::Open } else { Seen::Stopped };
    let look = |member: &Member| Other {
        name: member.name.clone(),
        seen: match member.peer_urls.first() {
            Some(url) if member.name != record.name => look_at_port(url, Some(port)),
            _ => own.clone(),
        },
    };
    Ok(record.sources.iter().map(look).collect())
}

/// Adds the members in the stopped metastore's data to the record. Members that were added since
/// the move in must be probed too, because they could keep a quorum while etcd starts.
fn add_stored_members(host: &Host, record: &mut Record) -> Result<()> {
    let stored = members::stored(host.service(Server::Metastore)?)?;
    let known = match record.direction {
        Direction::In => &mut record.targets,
        Direction::Out => &mut record.sources,
    };
    for member in stored.others {
        let is_same =
            |other: &Member| other.name == member.name && other.peer_urls == member.peer_urls;
        if !known.iter().any(is_same) {
            known.push(member);
        }
    }
    Ok(())
}
