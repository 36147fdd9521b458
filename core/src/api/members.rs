//! Changes of the cluster's members: asked at any member, decided by the leader.
//!
//! The leader checks here what only it knows: which members are connected, and how much of the log
//! they have. What follows from the list of members alone is decided when the command is applied
//! (`domain/membership.rs`).

use std::time::Duration;

use metastore_proto::peer::members_request::Kind;
use metastore_proto::peer::{Introduction, MembersRequest, MembersResponse};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Status};

use super::context::Context;
use super::edge::Edge;
use super::etcd::status;
use super::peer::connect;
use crate::domain::Command;
use crate::domain::member::Member;
use crate::domain::membership::MemberChange;
use crate::replica::{Follower, Input, Role};

/// The pause before the next leader is asked.
const RETRY: Duration = Duration::from_millis(50);
/// A member that asks to join must answer the leader within this time.
const PRESENT_WITHIN: Duration = Duration::from_secs(2);
/// Set in each random member id, so that the id cannot be mistaken for a small number.
const ID_BIT: u64 = 1 << 63;

/// Asks the leader, whichever member that is.
pub async fn change(edge: &Edge, mut request: MembersRequest) -> Result<MembersResponse, Status> {
    let context = &edge.context;
    if request.kind() == Kind::Join
        && waits_for_new_member(context)
        && let Some(announced) = announced(&context.board.members(), &request)
    {
        return Ok(answer(context, announced.id));
    }
    if matches!(request.kind(), Kind::Add | Kind::Join) && request.id == 0 {
        // The id is chosen before the retries, so that they add only one member.
        request.id = rand::random::<u64>() | ID_BIT;
    }
    let until = Instant::now() + context.request_timeout();
    let mut may_be_done = false;
    loop {
        let asked = if context.board.role() == Role::Leader {
            change_as_leader(edge, request.clone()).await
        } else if let Some(mut leader) = context.peers.client(context.board.leader()) {
            let asked = timeout_at(until, leader.members(request.clone())).await;
            asked.map_or_else(
                |_late| Err(status::TIMED_OUT.into()),
                |it| it.map(tonic::Response::into_inner),
            )
        } else {
            Err(status::NO_LEADER.into())
        };
        match asked {
            // An earlier attempt made the change, but its answer was lost.
            Err(refused) if may_be_done && means_already_done(&refused, request.kind()) => {
                return Ok(answer(context, request.id));
            }
            Err(refused) if Instant::now() < until && may_pass_on_retry(&refused) => {
                let is_lost =
                    ![status::NOT_LEADER.text, status::NO_LEADER.text].contains(&refused.message());
                may_be_done |= is_lost;
                sleep(RETRY).await;
            }
            asked => return asked,
        }
    }
}

/// Whether the error says that the change is made already: the member is gone, or is a voter.
fn means_already_done(refused: &Status, kind: Kind) -> bool {
    match kind {
        Kind::Remove => refused.message() == status::MEMBER_NOT_FOUND.text,
        Kind::Promote => refused.message() == status::NOT_LEARNER.text,
        _ => false,
    }
}

/// Whether the error may come from a lost or changed leader, so that a retry may succeed.
fn may_pass_on_retry(refused: &Status) -> bool {
    let is_unhealthy = refused.message() == status::UNHEALTHY.text;
    refused.message() == status::NOT_LEADER.text
        || refused.code() == Code::Unavailable && !is_unhealthy
}

/// Makes the change. This member must lead.
pub async fn change_as_leader(
    edge: &Edge,
    request: MembersRequest,
) -> Result<MembersResponse, Status> {
    let context = &edge.context;
    if context.board.role() != Role::Leader {
        return Err(status::NOT_LEADER.into());
    }
    let id = request.id;
    let change = match request.kind() {
        Kind::Join => return join(edge, request).await,
        Kind::Add => {
            let member = Member {
                id,
                peer_urls: request.peer_urls,
                is_learner: request.is_learner,
                ..Member::default()
            };
            if context.board.members().iter().any(|known| known.id == id) {
                return Ok(answer(context, id));
            }
            if !member.is_learner {
                check_started(context, 1, 0)?;
            }
            // As in etcd, the new member counts as a voter that does not answer, also if it is a
            // learner. A cluster with a single voter skips this check.
            if context.board.members().iter().filter(|it| !it.is_learner).count() > 1 {
                check_connected(context, 1, |it| !it.is_learner)?;
            }
            MemberChange::Add(member)
        }
        Kind::Promote => {
            check_in_step(context, id).await?;
            MemberChange::Promote { id }
        }
        Kind::Remove => {
            check_removal(edge, id).await?;
            MemberChange::Remove { id }
        }
        Kind::Update => MemberChange::Update { id, peer_urls: request.peer_urls },
        Kind::Unspecified => return Err(Status::invalid_argument("unknown change of members")),
    };
    edge.propose(None, Command::ChangeMember(change)).await?;
    Ok(answer(context, id))
}

fn answer(context: &Context, id: u64) -> MembersResponse {
    let own = context.identity.member_id;
    let members = context.board.members();
    let listed = members.iter().find(|member| member.id == own).map(|member| &member.peer_urls);
    // The list of members may still have the old URLs of this member, so its settings come first.
    let mut leader_urls = context.settings().member.advertise_peer_urls.clone();
    leader_urls.extend(listed.into_iter().flatten().cloned());
    let votes = members.iter().any(|member| member.id == id && !member.is_learner);
    MembersResponse {
        id,
        cluster_id: context.identity.cluster_id,
        leader_urls,
        is_needed: votes && lacks_second_voter(&members),
    }
}

/// A majority of the voters that there are after a change must be connected. `votes` selects the
/// present members that vote after the change. `absent` is the number of new voters, which count as
/// not connected.
fn check_connected(
    context: &Context,
    absent: usize,
    votes: impl Fn(&Member) -> bool,
) -> Result<(), Status> {
    let members = context.board.members();
    let voters: Vec<_> = members.iter().filter(|it| votes(it)).collect();
    let is_here =
        |it: &&&Member| it.id == context.identity.member_id || context.is_connected(it.id);
    let connected = voters.iter().filter(is_here).count();
    if connected > (voters.len() + absent) / 2 { Ok(()) } else { Err(status::UNHEALTHY.into()) }
}

/// As in etcd, a quorum of the voters must have started. Counts `added` voters as not started, and `removed` started ones
/// as gone. A second voter may always join the first one.
fn check_started(context: &Context, added: usize, removed: usize) -> Result<(), Status> {
    let members = context.board.members();
    let voters = members.iter().filter(|member| !member.is_learner);
    let started = voters.clone().filter(|member| !member.name.is_empty()).count() - removed;
    let voters = voters.count() + added - removed;
    let is_second = started == 1 && voters == 2;
    if started > voters / 2 || is_second { Ok(()) } else { Err(status::TOO_FEW_STARTED.into()) }
}

/// A learner may vote when it has nine tenths of the entries, as in etcd.
async fn check_in_step(context: &Context, id: u64) -> Result<(), Status> {
    if !context.board.members().iter().any(|member| member.id == id && member.is_learner) {
        // The change is refused when it is applied, with the reason.
        return Ok(());
    }
    // The board has the followers' progress of the last tick, and the learner may have caught up
    // since.
    let until = Instant::now() + 2 * context.settings().raft.heartbeat_interval;
    while !is_in_step(context, id) {
        if context.board.role() != Role::Leader {
            return Err(status::NOT_LEADER.into());
        }
        if Instant::now() > until {
            return Err(status::LEARNER_NOT_READY.into());
        }
        sleep(RETRY).await;
    }
    check_connected(context, 0, |it| !it.is_learner || it.id == id)
}

fn is_in_step(context: &Context, id: u64) -> bool {
    let followers = context.board.followers();
    // A learner that was just added may not be in the list of followers yet.
    let matched = followers.iter().find(|it| it.id == id).map_or(0, |it| it.matched);
    matched.saturating_mul(10) >= context.board.commit_index().saturating_mul(9)
}

async fn check_removal(edge: &Edge, id: u64) -> Result<(), Status> {
    let context = &edge.context;
    let members = context.board.members();
    let Some(member) = members.iter().find(|member| member.id == id) else {
        return Err(status::MEMBER_NOT_FOUND.into());
    };
    if !member.is_learner {
        check_started(context, 0, usize::from(!member.name.is_empty()))?;
        check_connected(context, 0, |it| !it.is_learner && it.id != id)?;
    }
    if id == context.identity.member_id {
        // A leader does not remove itself. It transfers the leadership, and the caller retries at
        // the next leader.
        drop(hand_over(context).await);
        return Err(status::NOT_LEADER.into());
    }
    Ok(())
}

/// Makes the voter that has most entries the leader.
pub async fn hand_over(context: &Context) -> Result<(), Status> {
    let followers = context.board.followers();
    let can_lead = |it: &&Follower| it.votes && context.is_connected(it.id);
    let next = followers.iter().filter(can_lead).max_by_key(|it| it.matched);
    transfer(context, next.ok_or(status::UNHEALTHY)?.id).await
}

/// Asks a member to lead, and waits until it does.
pub async fn transfer(context: &Context, to: u64) -> Result<(), Status> {
    let until = Instant::now() + context.settings().raft.election_timeout;
    context.inbox.put(Input::Transfer { to }).map_err(status::unavailable)?;
    while context.board.leader() != to {
        if Instant::now() > until {
            return Err(status::TRANSFER_TOO_LONG.into());
        }
        sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

/// Gives a new volume the place of the member at its URLs. If that member was announced and has not started, the
/// volume gets its id. If the member had another volume and is silent, the new volume gets another id, because the
/// old one may have acknowledged entries that the new one lacks. The leader removes the old member later
/// (`replica/ticks.rs`).
async fn join(edge: &Edge, request: MembersRequest) -> Result<MembersResponse, Status> {
    let context = &edge.context;
    let members = context.board.members();
    let change = |change| edge.propose(None, Command::ChangeMember(change));
    let id = if let Some(announced) = announced(&members, &request) {
        // Until the second of two voters starts, nothing can be committed, so the volume is not
        // recorded. Another volume may safely get the id later: the first voter is in every quorum.
        if announced.volume == 0 && !lacks_second_voter(&members) {
            change(MemberChange::Take { id: announced.id, volume: request.volume }).await?;
        }
        announced.id
    } else {
        let successor = successor(context, &members, &request)?;
        check_present(&request).await?;
        tracing::warn!(
            urls = request.peer_urls.join(","),
            "a member has lost its data: a new member at the same URL replaces it"
        );
        change(MemberChange::Add(successor)).await?;
        request.id
    };
    // Old learners are removed last: if this call ends early, their URL is still listed, and the volume asks again.
    let is_left = |it: &&Member| it.id != id && it.is_learner && it.is_at(&request.peer_urls);
    for left in members.iter().filter(is_left) {
        change(MemberChange::Remove { id: left.id }).await?;
    }
    Ok(answer(context, id))
}

/// Checks that the joining volume answers at its peer URL. Otherwise any program could ask to join
/// at the URL of a member that is restarting, and so have that member removed.
async fn check_present(request: &MembersRequest) -> Result<(), Status> {
    for url in &request.peer_urls {
        let asking = async { connect(url).await?.meet(Introduction::default()).await.ok() };
        if let Ok(Some(answer)) = timeout(PRESENT_WITHIN, asking).await
            && answer.into_inner().volume == request.volume
        {
            return Ok(());
        }
    }
    let urls = request.peer_urls.join(",");
    Err(Status::failed_precondition(format!(
        "the leader does not reach the new member at {urls}; check its peer URLs and the firewall"
    )))
}

/// The learner that replaces the unreachable member at the peer URLs of the request.
fn successor(
    context: &Context,
    members: &[Member],
    request: &MembersRequest,
) -> Result<Member, Status> {
    let MembersRequest { id, peer_urls, volume, .. } = request;
    let listed: Vec<_> = members.iter().filter(|member| member.is_at(peer_urls)).collect();
    if listed.is_empty() {
        let urls = peer_urls.join(",");
        return Err(Status::failed_precondition(format!(
            "the cluster has no member at {urls}; announce it: etcdctl member add NAME --peer-urls={urls}"
        )));
    }
    let is_alive =
        |it: &&&Member| context.is_connected(it.id) || it.id == context.identity.member_id;
    if let Some(alive) = listed.iter().find(is_alive) {
        return Err(Status::failed_precondition(format!(
            "the member {} at the same URL is alive; give each member a URL of its own",
            alive.name
        )));
    }
    check_connected(context, 0, |it| !it.is_learner)?;
    Ok(Member {
        id: *id,
        peer_urls: peer_urls.clone(),
        is_learner: true,
        // The successor of a learner from `etcdctl member add --learner` stays a learner.
        is_joining: listed.iter().any(|member| !member.is_learner || member.is_joining),
        volume: *volume,
        ..Member::default()
    })
}

/// The member that was added at the request's peer URLs, has not started, and is not assigned to
/// another volume.
fn announced<'m>(members: &'m [Member], request: &MembersRequest) -> Option<&'m Member> {
    let new = |volume| {
        let is_new = |it: &&Member| it.name.is_empty() && it.volume == volume;
        members.iter().filter(|it| it.is_at(&request.peer_urls)).find(is_new)
    };
    new(request.volume).or_else(|| new(0))
}

/// Whether there are two voters, and one of them has not started.
fn lacks_second_voter(members: &[Member]) -> bool {
    let voters = members.iter().filter(|member| !member.is_learner);
    let started = voters.clone().filter(|member| !member.name.is_empty()).count();
    started == 1 && voters.count() == 2
}

/// Whether the cluster has no leader because its second voter has not started. The first voter then has every committed
/// entry, and may give its data to the second one.
fn waits_for_new_member(context: &Context) -> bool {
    context.board.leader() == 0 && lacks_second_voter(&context.board.members())
}
