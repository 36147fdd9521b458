//! The calls of a take-over, in which a standby becomes writable in place of its source, the
//! cluster that it has followed.
//!
//! A source that is etcd is *fenced*, so that it accepts no more writes. The standby raises the
//! alarm CORRUPT, removes all members but one, and adds a voter that never starts, which costs etcd
//! its quorum. A source that is metastore *hands over* on request; `api/hand_over.rs` serves those
//! calls.

use std::time::Duration;

use metastore_domain::role::{Claim, Standing, Successor};
use metastore_domain::standby::{SourceMember, SourceState};
use metastore_messages::{etcdserverpb as pb, source as wire};
use pb::alarm_request::AlarmAction;
use pb::cluster_client::ClusterClient;
use pb::maintenance_client::MaintenanceClient;
use tonic::{Code, Request, Response, Status};
use wire::source_client::SourceClient as Client;

use super::client::{RESPONSE_BYTES_MAX, SourceClient, TIMEOUT};
use super::error::{FailedChange, SourceError};
use super::failure;

/// The peer URL of the voter that fences etcd is the standby's cluster id between this prefix and
/// this suffix. With such a URL, etcd dials only its own loopback address, at a privileged port
/// that no service uses.
const VOTER_URL_PREFIX: &str = "http://metastore-";
const VOTER_URL_SUFFIX: &str = "@127.0.0.1:1";
/// The timeout of a membership change. etcd may drop a change that closely follows another one, and
/// then never responds. The take-over repeats the change after this time, if the member list shows
/// that it is still missing.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(1);

const UNSUPPORTED_SOURCE: &str = "the source runs a release of metastore before 0.4.0; upgrade it \
    first: docs/operations/upgrade-notes.md#from-an-earlier-release";

/// The kind of server that responds at a URL.
#[derive(Debug)]
pub enum Described {
    Etcd,
    Metastore(wire::Description),
}

/// Derives from the source's description how it relates to the standby `successor`: for example,
/// whether it is still the primary, or has already handed over to that standby.
pub fn standing(description: &wire::Description, successor: Successor) -> Standing {
    let from_wire =
        |wire::Successor { cluster_id, hand_overs }| Successor { cluster_id, hand_overs };
    // On the wire, 0 means that the source is not a standby.
    let standby_of = Some(description.standby_of).filter(|id| *id != 0);
    successor.standing(standby_of, description.successor.map(from_wire))
}

/// A source that was found to accept writes.
#[derive(Debug)]
pub struct PrimarySource {
    /// The revision to which the data has jumped, if the source is metastore and its data comes
    /// from an etcd restored with `--bump-revision`. That revision is an input of HashKV, but
    /// metastore's snapshots do not contain it.
    pub bumped_revision: Option<i64>,
}

/// The state of the source as one of its members reports it.
#[derive(Debug)]
pub struct Report {
    /// [`SourceMember::responds`] is false for all members, because a report does not probe them.
    pub source: SourceState,
    pub term: u64,
    pub members: Vec<pb::Member>,
}

/// The peer URL of the voter that the standby `cluster_id` adds.
pub fn voter_url(cluster_id: u64) -> String {
    format!("{VOTER_URL_PREFIX}{cluster_id:x}{VOTER_URL_SUFFIX}")
}

impl SourceClient {
    /// Finds out whether the source is etcd or metastore, and returns the description of metastore.
    pub async fn describe(&self) -> Result<Described, SourceError> {
        const NO_SUCCESSOR: u64 = 0;
        self.describe_for(NO_SUCCESSOR).await
    }

    /// Like [`Self::describe`], but the description also lists the obstacles to a hand-over to the
    /// cluster whose id is `successor_id`. With 0, nothing is checked.
    pub async fn describe_for(&self, successor_id: u64) -> Result<Described, SourceError> {
        let send = async |channel, request| match Client::new(channel).describe(request).await {
            Ok(response) => Ok(response.map(Described::Metastore)),
            Err(status) if status.code() == Code::Unimplemented => {
                // A take-over would fence such a source as if it were etcd.
                if failure::lacks_only_method(&status) {
                    return Err(Status::failed_precondition(UNSUPPORTED_SOURCE));
                }
                Ok(Response::new(Described::Etcd))
            }
            Err(other) => Err(other),
        };
        self.call(TIMEOUT, wire::DescribeRequest { check_for: successor_id }, send).await
    }

    /// Asks a source that is metastore to hand over. The source withdraws its proposal after
    /// `limit`.
    pub async fn hand_over(
        &self,
        Claim { successor, source_hand_overs, revision, auth_version }: Claim,
        limit: Duration,
    ) -> Result<wire::HandOverResponse, FailedChange> {
        let Successor { cluster_id, hand_overs } = successor;
        let is_auth_enabled = auth_version.is_enabled;
        let auth_revision = auth_version.revision;
        let request = wire::HandOverRequest {
            successor: Some(wire::Successor { cluster_id, hand_overs }),
            revision,
            source_hand_overs,
            is_auth_enabled,
            auth_revision,
        };
        let send = async |channel, mut request: Request<_>| {
            request.set_timeout(limit);
            Client::new(channel)
                .max_decoding_message_size(RESPONSE_BYTES_MAX)
                .hand_over(request)
                .await
        };
        self.call_to_change(limit, request, send).await
    }

    /// Reads the member list and the status of this member. Both calls work without a quorum.
    pub async fn report(&self) -> Result<Report, SourceError> {
        // The member list is read first. If it shows the fencing voter, the status is then certain
        // to be from after the fence.
        let send = async |channel, request| ClusterClient::new(channel).member_list(request).await;
        let request = pb::MemberListRequest { linearizable: false };
        let members = self.call(TIMEOUT, request, send).await?.members;
        let status = self.status().await?;
        let to_source_member = |member: &pb::Member| SourceMember {
            id: member.id,
            is_learner: member.is_learner,
            responds: false,
            added_by: member.peer_ur_ls.iter().find_map(|url| added_by(url)),
        };
        let header = status.header.unwrap_or_default();
        let source = SourceState {
            reporter: header.member_id,
            leader: status.leader,
            members: members.iter().map(to_source_member).collect(),
            alarms: status.errors.iter().filter_map(|error| corrupt_member(error)).collect(),
            revision: header.revision,
            is_applied: status.raft_applied_index >= status.raft_index,
        };
        Ok(Report { source, term: status.raft_term, members })
    }

    /// Fails unless the source accepts writes.
    pub async fn check_primary(&self) -> Result<PrimarySource, SourceError> {
        let url = &self.url;
        let Report { source, .. } = self.report().await?;
        if let Some(id) = source.members.iter().find_map(|member| member.added_by) {
            return Err(SourceError::Refused(format!(
                "the source {url} is fenced, because the cluster {id:x} has taken over from it, so \
                 its data is outdated; follow that cluster, or restore its backup"
            )));
        }
        if !source.alarms.is_empty() {
            return Err(SourceError::Unavailable(format!(
                "the source {url} has the alarm CORRUPT, so it is damaged, or a standby is taking \
                 over; see `etcdctl alarm list` at the source"
            )));
        }
        let bumped_revision = match self.describe().await? {
            Described::Metastore(description) if description.standby_of != 0 => {
                return Err(SourceError::Refused(format!(
                    "{url} is a standby itself; use the URLs of its source, the cluster {:x}, or \
                     promote it if that is lost",
                    description.standby_of
                )));
            }
            Described::Metastore(primary) => Some(primary.source_bump).filter(|bump| *bump > 0),
            Described::Etcd => None,
        };
        // A linearizable read succeeds only if the source has a quorum.
        self.revision().await?;
        Ok(PrimarySource { bumped_revision })
    }

    /// Raises or clears the alarm CORRUPT. etcd accepts any member id for an alarm, so the
    /// standby's cluster id is used, to show who has raised it.
    pub async fn set_alarm(
        &self,
        cluster_id: u64,
        action: AlarmAction,
    ) -> Result<(), FailedChange> {
        let action = action.into();
        let alarm = pb::AlarmType::Corrupt.into();
        let send = async |channel, request| MaintenanceClient::new(channel).alarm(request).await;
        let request = pb::AlarmRequest { action, member_id: cluster_id, alarm };
        self.call_to_change(TIMEOUT, request, send).await.map(drop)
    }

    pub async fn remove_member(&self, id: u64) -> Result<(), FailedChange> {
        let send =
            async |channel, request| ClusterClient::new(channel).member_remove(request).await;
        self.call_to_change(MEMBERS_TIMEOUT, pb::MemberRemoveRequest { id }, send).await.map(drop)
    }

    /// Adds the voter that never starts. `cluster_id` is the standby's id.
    pub async fn add_voter(&self, cluster_id: u64) -> Result<(), FailedChange> {
        let request =
            pb::MemberAddRequest { peer_ur_ls: vec![voter_url(cluster_id)], is_learner: false };
        let send = async |channel, request| ClusterClient::new(channel).member_add(request).await;
        self.call_to_change(MEMBERS_TIMEOUT, request, send).await.map(drop)
    }
}

/// The cluster id of the standby that has added this member, if `peer_url` is a [`voter_url`].
fn added_by(peer_url: &str) -> Option<u64> {
    let id = peer_url.strip_prefix(VOTER_URL_PREFIX)?.strip_suffix(VOTER_URL_SUFFIX)?;
    u64::from_str_radix(id, 16).ok()
}

/// The member id in `error`, if that is an alarm CORRUPT. Status lists alarms in protobuf's text
/// format, such as `memberID:17 alarm:CORRUPT`.
fn corrupt_member(error: &str) -> Option<u64> {
    if !error.contains("CORRUPT") {
        return None;
    }
    // The text format omits an id of 0.
    let Some((_, rest)) = error.split_once("memberID:") else { return Some(0) };
    let digits = rest.trim_start().split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    Some(digits.parse().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_read_with_any_spacing_and_without_a_member() {
        for (error, member) in [
            ("memberID:17 alarm:CORRUPT ", Some(17)),
            ("memberID:18446744073709551615  alarm:CORRUPT", Some(u64::MAX)),
            ("memberID: 17 alarm: CORRUPT", Some(17)),
            ("alarm:CORRUPT ", Some(0)),
            ("memberID:17 alarm:NOSPACE ", None),
            ("etcdserver: no leader", None),
        ] {
            assert_eq!(corrupt_member(error), member, "{error}");
        }
    }

    #[test]
    fn only_the_url_of_a_voter_names_a_standby() {
        assert_eq!(added_by(&voter_url(u64::MAX)), Some(u64::MAX));
        assert_eq!(added_by("http://metastore-0:2380"), None);
    }
}
