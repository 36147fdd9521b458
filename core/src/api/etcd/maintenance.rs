//! The service Maintenance: status, alarms, leadership transfer, defragmentation, hashes, and a
//! downgrade that does nothing. Its RPC Snapshot is in `snapshot.rs`.

use metastore_domain::Command;
use metastore_domain::alarm::{Alarm, AlarmCause, AlarmKind, Alarms};
use metastore_domain::auth::Need;
use metastore_domain::effects::Response;
use metastore_messages::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use pb::downgrade_request::DowngradeAction;
use tonic::Status;

use super::convert;
use super::convert::WireAlarm;
use crate::api::leader::transfers;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;
use crate::api::worker::context::{Context, ReplicaHandles};
use crate::api::worker::header;
use crate::api::{status, version};
use crate::replica::{Role, Unfit};
use crate::store::read::hash::HashRule;

pub async fn status(call: Call, _request: pb::StatusRequest) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let member_status = &context.replica.status;
    let header = header::now(context);
    // A leader whose disk hangs would not learn that another member has taken over, so it reports
    // no leader.
    let is_stale =
        member_status.role() == Role::Leader && member_status.unfit() == Some(Unfit::DiskHangs);
    let leader = if is_stale { 0 } else { member_status.leader() };
    let errors = status_errors(context, leader);
    let bytes = member_status.size_bytes();
    Ok(EncodedResponse::of(&pb::StatusResponse {
        header: Some(header),
        version: version::SERVER.to_owned(),
        db_size: bytes,
        leader,
        raft_index: member_status.commit_index(),
        raft_term: header.raft_term,
        raft_applied_index: member_status.applied_index(),
        errors,
        db_size_in_use: bytes,
        is_learner: member_status.role() == Role::Learner,
        storage_version: version::STORAGE.to_owned(),
        db_size_quota: member_status.quota_bytes(),
        downgrade_info: Some(pb::DowngradeInfo::default()),
    }))
}

/// Lists the problems of this member, and all alarms. `leader` is 0 if there is no leader.
fn status_errors(context: &Context, leader: u64) -> Vec<String> {
    let member_status = &context.replica.status;
    let mut errors = Vec::new();
    if leader == 0 {
        errors.push(status::NO_LEADER.text.to_owned());
    } else if member_status.unfit().is_none()
        && let Some(why) = context.read_failure()
    {
        // A member that is *unfit* turns its clients away. Its reason for that is reported below,
        // instead of the failure to read.
        errors.push(format!("metastore: {why}"));
    }
    if let Some(why) = member_status.unfit() {
        errors.push(format!("metastore: {why}"));
    } else if member_status.disk_hangs() {
        errors.push(format!("metastore: {}", Unfit::DiskHangs));
    }
    if let Some(why) = member_status.withholds_data() {
        errors.push(format!("metastore: {why}"));
    }
    for alarm in member_status.alarms() {
        let kind = match alarm.kind {
            AlarmKind::NoSpace => "NOSPACE",
            AlarmKind::Corrupt => "CORRUPT",
        };
        // This is the text that etcd reports, including the space at its end.
        errors.push(format!("memberID:{} alarm:{kind} ", alarm.member));
    }
    errors
}

pub async fn alarm(call: Call, request: pb::AlarmRequest) -> Result<EncodedResponse, Status> {
    let worker = &call.worker;
    let kind = convert::alarm_kind(request.alarm);
    let member = request.member_id;
    let cause = AlarmCause::Operator;
    let alarms = match (AlarmAction::try_from(request.action), kind) {
        (Ok(AlarmAction::Get), kind) => {
            // The list must be current, because `etcdctl alarm disarm` clears only the alarms that
            // it finds here.
            call.linearize().await?;
            listed(&worker.context.replica, kind)
        }
        (Ok(AlarmAction::Activate), WireAlarm::One(kind)) => {
            propose(&call, Command::RaiseAlarm { member, kind, cause }).await?
        }
        (Ok(AlarmAction::Deactivate), WireAlarm::One(kind)) => {
            propose(&call, Command::ClearAlarm { member, kind, cause }).await?
        }
        // As in etcd, an unknown action or alarm does nothing.
        _ => {
            call.authorize(&Need::Root).await?;
            Vec::new()
        }
    };
    Ok(EncodedResponse::of(&pb::AlarmResponse {
        header: Some(header::now(&worker.context)),
        alarms: alarms.into_iter().map(convert::alarm).collect(),
    }))
}

fn listed(replica: &ReplicaHandles, kind: WireAlarm) -> Vec<Alarm> {
    let mut alarms = Alarms::new(replica.status.alarms()).listed();
    if let WireAlarm::One(kind) = kind {
        alarms.retain(|alarm| alarm.kind == kind);
    }
    alarms
}

async fn propose(call: &Call, command: Command) -> Result<Vec<Alarm>, Status> {
    match call.propose(command).await?.response {
        Response::Alarms(alarms) => Ok(alarms),
        _ => Err(status::unexpected()),
    }
}

/// Transfers leadership to another member. Only the leader can do this.
pub async fn move_leader(
    call: Call,
    request: pb::MoveLeaderRequest,
) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    if context.replica.status.role() != Role::Leader {
        return Err(status::NOT_LEADER.into());
    }
    let to = request.target_id;
    let members = context.replica.status.members();
    if !members.iter().any(|member| member.id == to && !member.is_learner) {
        return Err(status::BAD_TRANSFEREE.into());
    }
    transfers::transfer_on_request(context, to).await?;
    Ok(EncodedResponse::of(&pb::MoveLeaderResponse { header: Some(header::now(context)) }))
}

/// Frees the disk space that compacted history still occupies on this member. Reads and writes
/// continue meanwhile.
pub async fn defragment(
    call: Call,
    _request: pb::DefragmentRequest,
) -> Result<EncodedResponse, Status> {
    let replica = &call.worker.context.replica;
    if replica.status.disk_hangs() {
        return Err(status::unfit(Unfit::DiskHangs));
    }
    if !replica.reclaim.defragment().await {
        return Err(status::STOPPED.into());
    }
    Ok(EncodedResponse::of(&pb::DefragmentResponse { header: None }))
}

/// Refuses every target version, because the etcd version that metastore reports describes only its
/// API, and not a format on disk. Cancelling always succeeds, since no downgrade is ever in
/// progress.
pub async fn downgrade(
    call: Call,
    request: pb::DowngradeRequest,
) -> Result<EncodedResponse, Status> {
    match DowngradeAction::try_from(request.action).map_err(|_unknown| status::UNKNOWN_METHOD)? {
        DowngradeAction::Cancel => Ok(EncodedResponse::of(&pb::DowngradeResponse {
            header: Some(header::now(&call.worker.context)),
            version: version::CLUSTER.to_owned(),
        })),
        _ if version::is_well_formed(&request.version) => Err(status::DOWNGRADE_TARGET.into()),
        _ => Err(status::DOWNGRADE_FORMAT.into()),
    }
}

pub async fn hash(call: Call, _request: pb::HashRequest) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let reader = context.replica.reader.clone();
    let pool = &context.admission.read_pools.hashes;
    let header_for_revision = header::before_read(context);
    // The revision 0 stands for the newest one.
    let hashing = pool.read(call.record.deadline, move || reader.hash_kv(0, HashRule::Etcd));
    let (hashed, revision) = hashing.await?;
    let header = Some(header_for_revision(revision));
    Ok(EncodedResponse::of(&pb::HashResponse { header, hash: hashed.hash }))
}

pub async fn hash_kv(call: Call, request: pb::HashKvRequest) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    let reader = context.replica.reader.clone();
    let requested_revision = request.revision;
    let pool = &context.admission.read_pools.hashes;
    let header_for_revision = header::before_read(context);
    let hashing =
        pool.read(call.record.deadline, move || reader.hash_kv(requested_revision, HashRule::Etcd));
    let (hashed, revision) = hashing.await?;
    Ok(EncodedResponse::of(&pb::HashKvResponse {
        header: Some(header_for_revision(revision)),
        hash: hashed.hash,
        compact_revision: hashed.compacted,
        hash_revision: hashed.revision,
    }))
}
