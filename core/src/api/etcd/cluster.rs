//! The service Cluster, which lists and changes the members.

use std::net::IpAddr;
use std::time::Duration;

use http::Uri;
use http::uri::Authority;
use metastore_domain::auth::Need;
use metastore_domain::cluster::member::without_user;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::peer::MembersRequest;
use metastore_messages::peer::members_request::Kind;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::api::leader::{client, members};
use crate::api::status;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;
use crate::api::worker::header;

/// The total length of one member's peer URLs. Every member keeps them in memory, and compares each
/// with all others when it applies a change.
const PEER_URLS_BYTES_MAX: usize = 4096;

pub async fn member_list(
    call: Call,
    request: pb::MemberListRequest,
) -> Result<EncodedResponse, Status> {
    if request.linearizable {
        call.linearize().await?;
    }
    let header = Some(header(&call));
    Ok(EncodedResponse::of(&pb::MemberListResponse { header, members: listed_members(&call) }))
}

/// Returns the members for a response. In this member's own client URLs, a wildcard address is
/// replaced by the address that the client has used.
fn listed_members(call: &Call) -> Vec<pb::Member> {
    let context = &call.worker.context;
    let members = context.replica.status.members();
    let members = members.iter().map(|member| {
        let is_this = member.id == context.identity.member_id;
        let used_address = if is_this { call.metadata.uri.authority() } else { None };
        pb::Member {
            id: member.id,
            name: member.name.clone(),
            peer_ur_ls: member.peer_urls.clone(),
            client_ur_ls: reachable(&member.client_urls, used_address),
            is_learner: member.is_learner,
        }
    });
    members.collect()
}

/// The headers of this service carry no revision.
fn header(call: &Call) -> pb::ResponseHeader {
    header::at(&call.worker.context, 0)
}

pub async fn member_add(
    call: Call,
    request: pb::MemberAddRequest,
) -> Result<EncodedResponse, Status> {
    let peer_urls = validate_peer_urls(request.peer_ur_ls)?;
    let is_learner = request.is_learner;
    let add = MembersRequest { peer_urls, is_learner, ..members_request(Kind::Add) };
    let id = change_members(&call, add).await?;
    let members = listed_members(&call);
    // Clients read the new member from the response. If this member has not applied the addition in
    // time, the call therefore fails with a timeout.
    let member = members.iter().find(|member| member.id == id).ok_or(status::TIMED_OUT)?;
    let member = Some(member.clone());
    Ok(EncodedResponse::of(&pb::MemberAddResponse { header: Some(header(&call)), member, members }))
}

pub async fn member_remove(
    call: Call,
    request: pb::MemberRemoveRequest,
) -> Result<EncodedResponse, Status> {
    change_members(&call, MembersRequest { id: request.id, ..members_request(Kind::Remove) })
        .await?;
    let members = listed_members(&call);
    Ok(EncodedResponse::of(&pb::MemberRemoveResponse { header: Some(header(&call)), members }))
}

pub async fn member_update(
    call: Call,
    request: pb::MemberUpdateRequest,
) -> Result<EncodedResponse, Status> {
    let peer_urls = validate_peer_urls(request.peer_ur_ls)?;
    let update = MembersRequest { id: request.id, peer_urls, ..members_request(Kind::Update) };
    change_members(&call, update).await?;
    let members = listed_members(&call);
    Ok(EncodedResponse::of(&pb::MemberUpdateResponse { header: Some(header(&call)), members }))
}

pub async fn member_promote(
    call: Call,
    request: pb::MemberPromoteRequest,
) -> Result<EncodedResponse, Status> {
    change_members(&call, MembersRequest { id: request.id, ..members_request(Kind::Promote) })
        .await?;
    let members = listed_members(&call);
    Ok(EncodedResponse::of(&pb::MemberPromoteResponse { header: Some(header(&call)), members }))
}

fn members_request(kind: Kind) -> MembersRequest {
    MembersRequest { kind: kind.into(), ..MembersRequest::default() }
}

/// Asks the leader to make the change, and then waits for a limited time until this member has
/// applied it. Returns the id of the affected member.
async fn change_members(call: &Call, mut request: MembersRequest) -> Result<u64, Status> {
    // Only root may change the members. The request tells the leader who the client is.
    request.client = client::to_wire(&call.authorize_write(&Need::Root).await?);
    let audit_line = call.actor().begin_change(members::subject(&request));
    let kind = request.kind();
    let requested_id = request.id;
    let changed = members::change(&call.worker, request, call.record.deadline).await;
    let changed_id = audit_line.finish(changed)?.id;

    let status = &call.worker.context.replica.status;
    let is_listed = |id| status.members().iter().any(|member| member.id == id);
    // An addition or a removal may leave no quorum for a linearizable read, so those poll the
    // member list instead.
    match kind {
        // The request has no id for a new member, so only the response identifies it.
        Kind::Add => poll_until(call, || is_listed(changed_id)).await,
        // The client has named the member that must disappear. The response only repeats that id.
        Kind::Remove => poll_until(call, || !is_listed(requested_id)).await,
        // The change is committed, so the call succeeds even if this read fails.
        Kind::Update | Kind::Promote => drop(call.linearize().await),
        // This service makes no such requests.
        Kind::Join | Kind::Unspecified => {}
    }
    Ok(changed_id)
}

/// Waits until `is_applied` returns `true`, but at most for the request timeout.
async fn poll_until(call: &Call, is_applied: impl Fn() -> bool) {
    let until = Instant::now() + call.worker.context.request_timeout();
    while !is_applied() && Instant::now() < until {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Validates the peer URLs of a request: there must be at least one, and each must be
/// `SCHEME://HOST:PORT`. Returns them without any user name and password, because members never
/// send those, and every user can list the members.
fn validate_peer_urls(urls: Vec<String>) -> Result<Vec<String>, Status> {
    if urls.is_empty() || !urls.iter().all(|url| is_peer_url(url)) {
        return Err(status::BAD_MEMBER_URLS.into());
    }
    if urls.iter().map(String::len).sum::<usize>() > PEER_URLS_BYTES_MAX {
        return Err(status::MEMBER_URLS_TOO_LONG.into());
    }
    Ok(urls.iter().map(|url| without_user(url)).collect())
}

/// Whether `text` is `SCHEME://HOST:PORT`. As in etcd, not even a slash may follow the port.
fn is_peer_url(text: &str) -> bool {
    let authority = text.parse::<Uri>().ok().and_then(|url| url.into_parts().authority);
    let after_scheme =
        ["http://", "https://", "unix://"].iter().find_map(|it| text.strip_prefix(it));
    authority.is_some_and(|it| it.port().is_some() && after_scheme == Some(it.as_str()))
}

/// Returns the URLs at which clients can reach a member. If the member advertises none, `urls` are
/// its listen URLs, which may contain a wildcard address or port 0. Such a URL gets the host and
/// port that the client has `used`.
fn reachable(urls: &[String], used: Option<&Authority>) -> Vec<String> {
    let replaced = |url: &String| used.and_then(|used| replacement(url, used));
    let mut urls: Vec<_> = urls.iter().map(|url| replaced(url).unwrap_or(url.clone())).collect();
    urls.dedup();
    urls
}

/// The replacement for a `url` with a wildcard address or port 0. `None` if clients can connect to
/// `url` as it is.
fn replacement(url: &str, used: &Authority) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    let host = url.host()?.trim_matches(['[', ']']);
    let port = url.port_u16()?;
    let is_any = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    let port_used = used.port_u16().unwrap_or(port);
    let scheme = url.scheme_str()?;
    (is_any || port == 0).then(|| format!("{scheme}://{}:{port_used}", used.host()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_that_means_every_address_is_the_one_that_the_client_used() {
        for (listened, used, listed) in [
            ("http://0.0.0.0:2379", "store:12379", "http://store:12379"),
            ("https://0.0.0.0:2379", "store:12379", "https://store:12379"),
            ("http://0.0.0.0:2379", "store", "http://store:2379"),
            ("http://[::]:2379", "[fd00::1]:2379", "http://[fd00::1]:2379"),
            ("http://127.0.0.1:0", "127.0.0.1:4711", "http://127.0.0.1:4711"),
            ("http://10.0.0.1:2379", "store:12379", "http://10.0.0.1:2379"),
            ("http://named:2379", "store:12379", "http://named:2379"),
        ] {
            let used = used.parse().unwrap();
            assert_eq!(reachable(&[listened.to_owned()], Some(&used)), [listed], "{listened}");
        }
    }

    #[test]
    fn equal_urls_are_listed_once() {
        let urls = ["http://0.0.0.0:1", "http://0.0.0.0:2"].map(str::to_owned);
        assert_eq!(reachable(&urls, Some(&"store:1".parse().unwrap())), ["http://store:1"]);
        assert_eq!(reachable(&urls, None), urls);
    }
}
