//! Fills in the parts of the response to `Meet` (an `Introduction`) that require an open store.
//! `peer.proto` describes each field.

use metastore_domain::cluster::links::Process;
use metastore_domain::cluster::stopping::Availability;
use metastore_messages::peer as pb;

use super::disks;
use crate::api::facts::own_facts;
use crate::api::transport::known;
use crate::api::worker::context::Context;
use crate::clock;
use crate::replica::Withheld;

/// Adds this member's identity and state, which every caller gets.
pub(super) fn add_own_state(context: &Context, response: &mut pb::Introduction) {
    let replica = &context.replica;
    response.member_id = context.identity.member_id;
    response.boot = replica.proposer.boot;
    (response.last_term, response.last_index) = replica.status.log_end();

    let disk = disks::own_report(context);
    response.is_leader = disk.is_leader;
    response.waits_for_disk = disk.waits_for_disk;
    response.refuses_keep_alives = disk.refuses_keep_alives;
    response.voted_term = disk.synced_term;
    response.sync_us = replica.status.last_sync_us();
    response.is_overloaded = response.is_leader && context.readiness.is_leader_overloaded();

    let availability = context.availability();
    response.is_unavailable = availability == Availability::Unavailable;
    response.is_waiting_to_stop = availability == Availability::Waiting;

    // A standby that was never written is still waiting for its first copy of the source.
    let is_never_written = replica.status.withholds_data() == Some(Withheld::NeverWritten);
    response.expects_copy = is_never_written && !context.settings().follow.urls.is_empty();

    let state = replica.status.state();
    response.lacks_source_users = state.lacks_source_users;
    response.is_damaged = state.damage.is_some();
    response.origin = state.origin;
}

/// Adds this member's list of members, which every caller gets.
pub(super) fn add_member_list(context: &Context, response: &mut pb::Introduction) {
    let Process { list, keeps_urls, .. } = context.view().own;
    response.keeps_peer_urls = keeps_urls;
    response.applied_index = list.index;
    response.members = known::to_wire(list);
}

/// Adds what only a caller with a handshake gets: the addresses of the members, and the detailed
/// report on this member.
pub(super) fn add_details_for_member(
    context: &Context,
    caller: &pb::Introduction,
    response: &mut pb::Introduction,
) {
    response.addresses = context.peers.addresses();
    // `disks.rs` calls frequently while disks hang. It needs no report, and sends no member id.
    let wants_report = caller.member_id != 0;
    response.facts = wants_report.then(|| own_facts(context));
}

/// Merges the caller's copy of the backoff for leadership transfers (`api/transport/backoff.rs`)
/// into this member's copy, and adds the result to the response.
pub(super) fn exchange_backoff(
    context: &Context,
    caller: &pb::Introduction,
    response: &mut pb::Introduction,
) {
    let now_ms = clock::monotonic_ms();
    context.peers.backoff.merge(caller.backoff.unwrap_or_default(), now_ms);
    response.backoff = Some(context.peers.backoff.to_wire(now_ms));
}
