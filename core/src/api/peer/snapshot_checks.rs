//! Decides whether this member sends a snapshot that another member has requested. `snapshot.rs`
//! then sends it.

use metastore_messages::peer as pb;
use tonic::Status;

use crate::api::error::RequestError;
use crate::api::transport::peer_errors;
use crate::api::worker::context::Context;
use crate::replica::Role;

/// Checks that this member may send a snapshot now and that the snapshot fits on the receiver's
/// volume, and then makes space for creating it.
pub(super) fn prepare_to_send(context: &Context, request: &pb::FilesRequest) -> Result<(), Status> {
    let name = &context.settings().member.name;
    let state = context.replica.status.state();
    if state.damage.is_some() || state.is_different {
        return Err(Status::unavailable(format!(
            "the files of {name} are damaged, and a healthy member must send the snapshot; the log of {name} says more"
        )));
    }
    if state.is_check_requested {
        return Err(Status::unavailable(format!("{name} verifies its files before it sends them")));
    }
    // Only the leader sends: a follower's data may be stale or wrong. Without a leader any member
    // sends, because the election may need the caller's vote, and the caller needs data to vote.
    let knows_other_leader = state.role != Role::Leader && state.leader != 0;
    if knows_other_leader && !request.from_any_member {
        return Err(peer_errors::encode(RequestError::NotLeader));
    }
    check_space_of_receiver(context, request)?;
    make_space_for_flush(context)
}

fn check_space_of_receiver(context: &Context, request: &pb::FilesRequest) -> Result<(), Status> {
    let &pb::FilesRequest { room_bytes, kept_bytes, .. } = request;
    let needed_bytes = context.replica.quota.physical_bytes().unsigned_abs();
    // Equality is refused too: a nearly full volume reports 0 bytes of room, which must not be
    // considered enough for an empty store.
    if needed_bytes >= room_bytes {
        let data_mib = needed_bytes.div_ceil(1 << 20);
        let kept_mib = kept_bytes.div_ceil(1 << 20);
        return Err(peer_errors::volume_too_small(&format!(
            "it needs {} MiB of free space, {data_mib} MiB for the data and \
             {kept_mib} MiB that must stay free; expand the volume, or, if it has old data of this member, empty the data \
             directory: then the member starts without data",
            data_mib + kept_mib
        )));
    }
    Ok(())
}

/// Deletes the ballast file if this member's disk is nearly full, and returns an error if that is
/// not enough. Creating a snapshot flushes the memtables, which would stop the member on a full
/// disk.
fn make_space_for_flush(context: &Context) -> Result<(), Status> {
    context.replica.quota.make_space();
    let is_enough = context.replica.status.space.left_for_deletes().is_enough;
    if !is_enough {
        return Err(Status::unavailable("the disk of the leader is nearly full; free space on it"));
    }
    Ok(())
}
