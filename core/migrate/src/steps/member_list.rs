//! Compares a list of members, from the settings or the command line, with the running cluster.

use super::{health, members};
use crate::cluster::{Client, look_at_members};
use crate::failure::{Result, fail};
use crate::host::{Host, Service};
use crate::rules::{Member, Seen, Server, quorum};

/// Asks the server that runs on this host for the members of its cluster.
///
/// Returns `None` if no answer can be expected: the unit is stopped, its member refuses
/// connections, or too few of the configured members run to form a quorum. Any other failure is an
/// error.
pub(super) fn actual_members(host: &Host) -> Result<Option<Vec<Member>>> {
    let Some(server) = host.running_server()? else { return Ok(None) };
    let service = host.service(server)?;
    match Client::connect(service).and_then(|client| client.members()) {
        Ok(view) => Ok(Some(view.members)),
        Err(_failure) if cannot_respond(host, server, service) => Ok(None),
        Err(failure) => fail!(
            "cannot list the members: {}.\nTo continue without this check, first stop {server} on \
             all of its members, including this one",
            failure.reason
        ),
    }
}

/// Whether too few of the configured members may be running to form a quorum, or this host's member
/// does not serve.
fn cannot_respond(host: &Host, server: Server, service: &Service) -> bool {
    let all = members::configured(service);
    let others = members::without(&all, &service.settings.member.name);
    let may_be_running =
        |seen: &Seen| *seen == Seen::Runs(server) || matches!(seen, Seen::Unknown(_));
    let probed = look_at_members(&others, &host.services());
    let others_up = probed.iter().filter(|other| may_be_running(&other.seen)).count();
    // This host's member runs, and counts too.
    let lacks_quorum = others_up + 1 < quorum(all.len());
    lacks_quorum || !health::serves(host, server)
}

/// Fails unless both lists have the same length, because a list that omits members would create a
/// second cluster. `origin` says, for the error, where `listed` comes from.
pub(super) fn require_same_count(actual: &[Member], listed: &[Member], origin: &str) -> Result<()> {
    if actual.len() != listed.len() {
        fail!(
            "the cluster has {} members, but {origin} names {}; list these:\n{}",
            actual.len(),
            listed.len(),
            members::format_list(actual)
        );
    }
    Ok(())
}

/// Fails unless the service's settings list the members that the cluster has now. An equal number
/// is not enough: if a listed member has been replaced, core would wait for it.
pub(super) fn require_current_list(host: &Host, service: &Service, origin: &str) -> Result<()> {
    let Some(actual) = actual_members(host)? else { return Ok(()) };
    let listed = members::configured(service);
    require_same_count(&actual, &listed, origin)?;
    let is_listed = |member: &Member| {
        listed.iter().any(|other| other.name == member.name || other.peer_urls == member.peer_urls)
    };
    // A single member has no other member to wait for, so its entry need not match.
    if actual.len() > 1 && !actual.iter().all(is_listed) {
        fail!(
            "{origin} names other members than the cluster has; list these:\n{}",
            members::format_list(&actual)
        );
    }
    Ok(())
}
