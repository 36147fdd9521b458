//! Verifies the result of a move. This file reads what the new server stores and serves, and
//! `rules/verification.rs` compares that with the record.

use metastore_core::store::directory;

use super::{etcd_data, evidence, health, kubeadm, members};
use crate::cluster::{Client, look_at_members};
use crate::failure::Result;
use crate::host::programs::{Progress, wait_until};
use crate::host::{Host, records};
use crate::output::say;
use crate::rules::{
    Direction, Record, Route, Served, Server, Stage, other_store, require_cluster_id,
    require_moved_data,
};

/// Fails if the new server's data directory contains another store than the recorded one. Returns
/// the cluster id in that directory, if it can be read.
pub(super) fn check_stored_data(host: &Host, record: &Record) -> Result<Option<u64>> {
    let server = record.direction.target();
    let service = host.service(server)?;
    let data = service.data.display().to_string();
    let lacks_id = record.evidence.cluster_id.is_none();
    if lacks_id && record.route == Route::Kubeadm && server == Server::Etcd {
        kubeadm::require_restored_directory(&record.details, service)?;
    }
    // Only a member of metastore that copies its data from another one may be empty.
    let may_be_empty = record.direction == Direction::In && lacks_id;
    if !may_be_empty && !host.has_data(server) {
        return Err(other_store(record, &format!("{data} contains none of its data")));
    }
    let stored = match server {
        Server::Etcd => etcd_data::cluster_id(service),
        Server::Metastore => directory::cluster_id(&service.data),
    };
    require_cluster_id(record, &data, stored, record.evidence.cluster_id)?;
    let converted = record.evidence.converted_stamp.as_ref();
    if record.stage < Stage::Started
        && converted.is_some()
        && evidence::stamp(host, server).as_ref() != converted
    {
        return Err(other_store(record, &format!("{data} has changed since the conversion")));
    }
    Ok(stored)
}

/// Waits until the store can be verified, and fails if it is not the one that was moved. A host
/// that has copied its data from another member then records the cluster id.
pub(super) fn wait() -> Result<()> {
    wait_until(attempt)?;
    let lacks_id = |record: &Record| record.has_moved() && record.evidence.cluster_id.is_none();
    let Some(mut record) = records::load()?.filter(lacks_id) else { return Ok(()) };
    record.evidence.cluster_id = check_stored_data(&Host::detect(Some(&record)), &record)?;
    records::save(&record)
}

/// Fails if the store is not the one that was moved, and returns `Waiting` if that cannot be
/// decided yet. A host that this program has not moved has nothing to verify.
pub(super) fn attempt() -> Result<Progress> {
    // Both are read again, because a switch changes the settings, and because the record in the
    // facts has the member list of the very store that is in question.
    let Some(record) = records::load()?.filter(Record::has_moved) else {
        return Ok(Progress::Done);
    };
    let host = Host::detect(Some(&record));
    let server = record.direction.target();
    let stored_id = check_stored_data(&host, &record)?;
    host.require_running(server)?;
    let client = match Client::connect(host.service(server)?) {
        Ok(client) => client,
        Err(cause) => return Ok(Progress::Waiting(cause.reason)),
    };
    let expected_id = record.evidence.cluster_id.or(stored_id);
    require_cluster_id(&record, "the running member", Some(client.cluster_id()), expected_id)?;
    let served = match served(&host, &client, &record) {
        Ok(served) => served,
        Err(cause) => return Ok(Progress::Waiting(cause.reason)),
    };
    if !host.has_data(server) {
        return Err(other_store(&record, "the running member uses another directory"));
    }
    let mut others = members::without(&record.targets, &record.target_name);
    // Those that the store lists have just been probed.
    others.retain(|member| !member.is_among(&served.members));
    require_moved_data(&record, &served, &look_at_members(&others, &host.services()))?;
    let found = format!("the cluster {:x} at revision {}", client.cluster_id(), served.revision);
    say(&if record.evidence.revision == 0 {
        format!("{server} serves {found}. The record has no earlier revision to compare that with.")
    } else {
        format!("Verified {server}: it serves {found}.")
    });
    Ok(Progress::Done)
}

fn served(host: &Host, client: &Client, record: &Record) -> Result<Served> {
    let view = health::require_voters_of(client, host, record.direction.target())?;
    let revision = client.revision()?;
    let recorded = &record.evidence;
    let can_hash = recorded.hash.is_some() && revision >= recorded.revision;
    Ok(Served {
        server: client.server()?,
        revision,
        hash: if can_hash { client.hash_at(recorded.revision)? } else { None },
        members: view.members,
    })
}
