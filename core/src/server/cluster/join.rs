//! Joins a member without data to an existing cluster. The leader gives the member an id and a
//! snapshot.

use std::time::Duration;

use metastore_domain::cluster::start::Rejoin;
use metastore_messages::failpoints::Failpoint;
use metastore_messages::peer::members_request::Kind;
use metastore_messages::peer::{Introduction, MembersRequest, MembersResponse, Reason};
use metastore_settings::Settings;
use tonic::Status;

use super::fetching::{self, BESIDE_SNAPSHOT, SnapshotSource};
use super::relocation;
use super::transfer::FetchError;
use crate::api::transport::{
    RESPONSE_TIMEOUT, call_with_timeout, check_release, dial, peer_errors,
};
use crate::server::open::{self, FirstMembers, Opening};
use crate::server::snapshot_install::create_from_snapshot;
use crate::store::columns::FORMAT;
use crate::store::directory::{Aside, Identity};

/// The message in the log and on the status page while this member fetches its snapshot.
const JOINING: &str = "this member joins the cluster, and gets its data from the leader";

/// The timeout of a join request. It is long because the receiving member may have to wait for a
/// leader, and the leader for several commits.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes one attempt to join through each of `urls`, which belong to members with data. After an
/// error, which says what is missing, the caller tries again.
pub(crate) async fn join(
    opening: &Opening,
    first_members: &FirstMembers,
    urls: &[String],
) -> Result<(), FetchError> {
    let Opening { settings, directory, status, .. } = opening;
    // The *incarnation* is the random number that identifies this data directory. The protocol
    // calls it `volume`.
    let incarnation = directory.ensure_incarnation()?.number;
    let request = |peer_urls: &[String]| MembersRequest {
        kind: Kind::Join.into(),
        peer_urls: peer_urls.to_vec(),
        volume: incarnation,
        // A pod is *wanted* if its ordinal is known to be below its StatefulSet's replica count.
        is_wanted: settings.pod.as_ref().is_some_and(|pod| status.scale.wants(pod.ordinal)),
        ..MembersRequest::default()
    };
    // As in etcd, the cluster may know this member by its URLs in METASTORE_INITIAL_CLUSTER rather
    // than by its advertised URLs, so both are tried.
    let mut own_url_lists = vec![settings.member.advertise_peer_urls.as_slice()];
    if settings.pod.is_none()
        && let Some(listed) = first_members.members.iter().find(|it| it.name == first_members.name)
    {
        own_url_lists.push(&listed.peer_urls);
    }
    own_url_lists.dedup();

    let mut reasons = Vec::new();
    for url in urls {
        for own_urls in &own_url_lists {
            let response = async {
                let mut client = dial(url).await?;
                let meeting = client.meet(Introduction::default());
                check_release(&call_with_timeout(RESPONSE_TIMEOUT, meeting).await?)?;
                call_with_timeout(JOIN_TIMEOUT, client.members(request(own_urls))).await
            };
            match response.await {
                Ok(joined) => return receive_or_make_room(opening, first_members, joined).await,
                Err(refusal) => reasons.push(explain_refusal(settings, url, &refusal)),
            }
        }
    }
    reasons.dedup();
    Err(FetchError::transfer(reasons.join("; ")))
}

/// Describes why the member at `url` has refused the join, with a remedy if there is one.
fn explain_refusal(settings: &Settings, url: &str, refusal: &Status) -> String {
    let text = refusal.message();
    if matches!(peer_errors::reason(refusal), Reason::NoLeader | Reason::Unhealthy) {
        let remedy = match settings.pod {
            Some(_) => {
                "a majority must be connected; if most volumes are lost, set the chart's recoverFrom: \
                 docs/operations/recovery.md#when-most-volumes-are-lost"
            }
            None => {
                "start the other members, because a majority must be connected; if their volumes are lost: \
                 docs/operations/recovery.md, \"When a majority is lost\""
            }
        };
        return format!("{text}; {remedy}");
    }
    format!("{text} (at {url})")
}

/// Calls [`receive`]. If the snapshot does not fit, this deletes any data with which the member has
/// left the same cluster, so that the next attempt has more space.
async fn receive_or_make_room(
    opening: &Opening,
    first_members: &FirstMembers,
    joined: MembersResponse,
) -> Result<(), FetchError> {
    let cluster_id = joined.cluster_id;
    let received = receive(opening, &first_members.name, joined).await;
    if received.as_ref().is_err_and(|error| error.lacks_space) {
        let aside = Aside::of(opening.directory.path());
        tokio::task::spawn_blocking(move || aside.delete_if(Rejoin::Left, cluster_id)).await??;
    }
    received
}

/// Creates this member's data from the leader's snapshot. If this fails, or if the process ends,
/// the complete files are kept, and the next attempt fetches only the rest.
async fn receive(opening: &Opening, name: &str, joined: MembersResponse) -> Result<(), FetchError> {
    let Opening { settings, directory, status, .. } = opening;
    let incoming = opening.incoming();
    let MembersResponse { id, cluster_id, leader_urls, is_needed } = joined;
    Failpoint::JoinAccepted.reach();
    directory.begin()?;
    incoming.stage.create()?;

    let share = open::disk_share(settings);
    // The snapshot must leave a reserve of free space, or this member would raise the alarm
    // NOSPACE, which stops the writes of the whole cluster. `is_needed` means that this member is
    // the missing second voter, without which nothing commits, so the reserve is waived.
    //
    // The reserve is only half of what a running member keeps when it fetches a snapshot, because a
    // join must succeed on a volume of the leader's size.
    let reserve_bytes = if is_needed { 0 } else { share.keep_free_bytes() };
    // Opening the snapshot writes further files, such as the log.
    let kept_free_bytes = reserve_bytes + BESIDE_SNAPSHOT;
    let used_bytes = 0;
    let free_bytes = share.usable_bytes(incoming.available_bytes(), used_bytes);
    let request = fetching::build_request(cluster_id, id, free_bytes, kept_free_bytes);

    let on_begin = || {
        tracing::info!(member = format!("{id:x}"), "{JOINING}");
        status.set_waiting(JOINING);
    };
    // If this directory was copied from another cluster, that cluster's URLs must not be dialled.
    // This member has no stored id or member list yet, so it passes 0 and an empty list.
    let former_urls = relocation::former_urls_at_start(settings, 0, &[]);
    let source = SnapshotSource::choose(settings, &former_urls, &leader_urls);
    let never_give_up = std::future::pending();
    let applied_and_members =
        source.fetch_snapshot(settings, request, on_begin, never_give_up).await?;
    let identity = Identity { format: FORMAT, cluster_id, member_id: id, name: name.to_owned() };
    Ok(create_from_snapshot(opening, applied_and_members, &identity)?)
}
