//! A member without data joins a cluster: the leader gives it an id and all rows.

use std::sync::Arc;

use metastore_proto::environment::Settings;
use metastore_proto::peer::members_request::Kind;
use metastore_proto::peer::{MembersRequest, MembersResponse};

use super::open;
use super::refetch::{BESIDE_ROWS, Incoming, Space};
use crate::api::peer::connect;
use crate::disk::ballast::Ballast;
use crate::replica::Board;
use crate::store::columns::FORMAT;
use crate::store::directory::{Directory, Identity};

/// What the log and the page say while this member copies the data.
const COPIES: &str = "this member joins the cluster, and gets its data from the leader";

/// Tries to join at one of `urls`. `Err` says what is missing; the caller tries again.
pub(super) async fn join(
    settings: &Settings,
    directory: &Arc<Directory>,
    volume: u64,
    urls: &[String],
    board: &Board,
    ballast: &Arc<Ballast>,
) -> Result<(), String> {
    let request = MembersRequest {
        kind: Kind::Join.into(),
        peer_urls: settings.member.advertise_peer_urls.clone(),
        volume,
        ..MembersRequest::default()
    };
    let mut why = "no member of the cluster answers".to_owned();
    for url in urls {
        let Some(mut client) = connect(url).await else { continue };
        match client.members(request.clone()).await {
            Ok(joined) => {
                return receive(settings, directory, joined.into_inner(), board, ballast).await;
            }
            Err(status) => status.message().clone_into(&mut why),
        }
    }
    Err(why)
}

/// Makes the data of this member from that of the leader. If this fails, or if the process ends, complete files stay,
/// and the next attempt gets the rest.
async fn receive(
    settings: &Settings,
    directory: &Arc<Directory>,
    joined: MembersResponse,
    board: &Board,
    ballast: &Arc<Ballast>,
) -> Result<(), String> {
    let MembersResponse { id, cluster_id, leader_urls, is_needed } = joined;
    directory.restart().map_err(|fault| fault.to_string())?;
    let incoming = Incoming::of(directory.path());
    incoming.make().map_err(|fault| fault.to_string())?;
    let share = open::disk_share(settings);
    // Keeps enough free space to avoid the alarm NOSPACE, which stops the writes of the whole
    // cluster. A running member keeps twice that reserve, but here a volume of the leader's size
    // must suffice. A missing second voter (`is_needed`) skips the reserve: without it nothing
    // commits.
    let kept = if is_needed { BESIDE_ROWS } else { share.keep_free_bytes() + BESIDE_ROWS };
    let space = Space { free: share.left(incoming.free_bytes(), 0), kept };
    let begins = || {
        tracing::info!(member = format!("{id:x}"), "{COPIES}");
        board.show_waiting(COPIES);
    };
    incoming.get(&leader_urls, (cluster_id, id), space, begins).await?;
    let peeked = incoming.open(settings).await?;
    let name = settings.member.name.clone();
    let identity = Identity { format: FORMAT, cluster_id, member_id: id, name };
    let adopted = open::adopt(directory, &incoming.state(), peeked, &identity, ballast);
    adopted.map_err(|fault| fault.to_string())
}
