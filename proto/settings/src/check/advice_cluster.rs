//! The rules of `advice.rs` that concern the members of a cluster, their URLs and their elections.

use super::rules::ELECTION_TIMEOUT_MAX;
use crate::finding::Warning;
use crate::settings::Settings;
use crate::table::Fields;
use crate::value::parse::shown;
use crate::value::{ListenUrl, urls};

pub(super) fn even_number_of_members(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let count = settings.member.cluster.len();
    count.is_multiple_of(2).then(|| {
        let survived = count / 2 - 1;
        let fewer = count - 1;
        let reason =
            format!("at most {survived} of {count} members may be down at once, as with {fewer}");
        fields.initial_cluster.finding(reason, "list one member more, or one less")
    })
}

/// Warns of an initial cluster that mixes `localhost` with other hosts. The members on those hosts
/// cannot reach the local URL.
pub(super) fn local_among_others(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let listed = settings.member.cluster.iter().flat_map(|member| &member.peer_urls);
    let (local, others): (Vec<_>, Vec<_>) = listed.partition(|text| urls::is_local(text));
    if others.is_empty() {
        return None;
    }
    let local = local.first()?;
    let reason = format!("other hosts cannot connect to {local}: it means each host itself");
    Some(fields.initial_cluster.finding(reason, "write a name or an address of the member's host"))
}

/// Warns of an advertised client URL that other hosts cannot reach, such as a wildcard address.
pub(super) fn advertises_wildcard_to_clients(
    fields: &Fields,
    settings: &Settings,
) -> Option<Warning> {
    let given = &fields.advertise_client_urls;
    let field = if given.is_given() { given } else { &fields.listen_client_urls };
    let advertised = &settings.member.advertise_client_urls;
    let unreachable = advertised.iter().find_map(|url| urls::why_unreachable(url))?;
    let reason = format!(
        "{unreachable}. So core tells each client the address that it used; other clients may not reach that"
    );
    Some(field.finding(reason, "set METASTORE_ADVERTISE_CLIENT_URLS to a name of this host"))
}

/// Warns of an advertised peer URL that other hosts cannot reach. This is not an error, because a
/// wildcard address works between members on one host. `rules.rs` refuses port 0 if there are other
/// members.
pub(super) fn advertises_wildcard_to_peers(
    fields: &Fields,
    settings: &Settings,
) -> Option<Warning> {
    let given = &fields.initial_advertise_peer_urls;
    let field = if given.is_given() { given } else { &fields.initial_cluster };
    let advertised = &settings.member.advertise_peer_urls;
    let unreachable = advertised.iter().find_map(|url| urls::why_unreachable(url))?;
    let remedy = "write a name of this host before you add a member on another host";
    Some(field.finding(unreachable, remedy))
}

pub(super) fn advertises_only_localhost(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let field = &fields.advertise_client_urls;
    let serves_other_hosts = settings.listen.client_urls.iter().any(ListenUrl::is_public);
    let advertised = &settings.member.advertise_client_urls;
    let is_unreachable =
        field.is_given() && serves_other_hosts && advertised.iter().all(|it| urls::is_local(it));
    is_unreachable.then(|| {
        let reason = "core serves other hosts, and tells their clients to connect to localhost";
        field.finding(reason, "write a name of this host")
    })
}

fn is_public_and_plain(url: &ListenUrl) -> bool {
    url.is_public() && !url.has_tls()
}

pub(super) fn public_without_tls(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let is_grpc_exposed = settings.listen.client_urls.iter().any(is_public_and_plain);
    let field =
        if is_grpc_exposed { &fields.listen_client_urls } else { &fields.listen_client_http_urls };
    settings.listen.for_clients().iter().any(is_public_and_plain).then(|| {
        let reason =
            "core serves other hosts without TLS: the network can read and change requests";
        let remedy = "restrict access to the port (a NetworkPolicy or a firewall), or listen on \
                      localhost";
        field.finding(reason, remedy)
    })
}

pub(super) fn peers_without_tls(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let is_open = settings.member.cluster.len() > 1
        && settings.listen.peer_urls.iter().any(is_public_and_plain);
    is_open.then(|| {
        let reason = "core serves other members without TLS: a host that reaches the port can read and change all \
                      data";
        let remedy = "let only the members reach the port (a NetworkPolicy or a firewall)";
        fields.listen_peer_urls.finding(reason, remedy)
    })
}

pub(super) fn short_election_timeout(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let heartbeat = settings.raft.heartbeat_interval;
    (settings.raft.election_timeout < heartbeat * 10).then(|| {
        let reason = "shorter than ten times METASTORE_HEARTBEAT_INTERVAL: members may elect a new \
                      leader after a short pause";
        let remedy = match heartbeat * 10 {
            enough if enough <= ELECTION_TIMEOUT_MAX => format!("write {} or more", shown(enough)),
            _ => "shorten METASTORE_HEARTBEAT_INTERVAL".to_owned(),
        };
        fields.election_timeout.finding(reason, remedy)
    })
}
