//! Checks that all members of the cluster run and vote, and waits until they do.

use super::members;
use crate::cluster::{Client, look_at_members, look_at_port, look_at_self};
use crate::failure::{Result, fail};
use crate::host::Host;
use crate::host::programs::{Progress, wait_until};
use crate::output::say;
use crate::rules::{Member, Seen, Server, View};

/// Fails unless this member serves linearizable reads, and every member votes and responds.
pub(super) fn require_all_voters(host: &Host, server: Server) -> Result<()> {
    require_voters_of(&Client::connect(host.service(server)?)?, host, server).map(drop)
}

/// Like [`require_all_voters`], with a connection to this host's member. Returns the members.
pub(super) fn require_voters_of(client: &Client, host: &Host, server: Server) -> Result<View> {
    let service = host.service(server)?;
    let view = client.linearizable_members()?;
    if let Some(name) = view.not_voting.first() {
        fail!("the member {name} does not vote");
    }
    let others = members::without(&view.members, &service.settings.member.name);
    let seen = look_at_members(&others, &host.services());
    if let Some(other) = seen.iter().find(|other| other.seen != Seen::Runs(server)) {
        fail!("the member {} does not respond; start it, or remove it if it is lost", other.name);
    }
    Ok(view)
}

pub(super) fn wait_for_all_voters(host: &Host, server: Server) -> Result<()> {
    wait_until(|| {
        host.require_running(server)?;
        Ok(Progress::of(require_all_voters(host, server)))
    })
}

/// Waits until this host's member, named `own`, has opened its peer port. If all other members
/// already run, it also waits until they vote. Earlier members do not wait for the cluster, so that
/// an operator can start one host after another from one terminal.
pub(super) fn wait_for_start(host: &Host, server: Server, all: &[Member], own: &str) -> Result<()> {
    let service = host.service(server)?;
    let others = members::without(all, own);
    if !others.is_empty()
        && let Some(member) = members::named(all, own)
    {
        wait_until(|| {
            host.require_running(server)?;
            Ok(match look_at_self(member, service) {
                Seen::Runs(found) if found == server => Progress::Done,
                Seen::Unknown(cause) => Progress::Waiting(cause),
                _ => Progress::Waiting(format!(
                    "{server} has not opened its peer port; read its log"
                )),
            })
        })?;
    }
    let looked_at = look_at_members(&others, &host.services());
    if looked_at.iter().all(|other| other.seen == Seen::Runs(server)) {
        say("Waiting until every member votes.");
        wait_for_all_voters(host, server)?;
    }
    Ok(())
}

/// Whether this host's member may be accepting clients. It returns `false` only if all client URLs
/// refuse the connection, and `true` if that is not known.
pub(super) fn serves(host: &Host, server: Server) -> bool {
    let Ok(service) = host.service(server) else { return true };
    let urls = Client::own_urls(service);
    urls.is_empty() || urls.iter().any(|url| look_at_port(url, None) != Seen::Stopped)
}
