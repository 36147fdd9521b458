//! The calls with which a take-over examines and fences etcd.

use std::time::Duration;

use metastore_domain::take_over::{Source, SourceMember};
use metastore_messages::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use pb::cluster_client::ClusterClient;
use pb::maintenance_client::MaintenanceClient;

use super::client::{SourceClient, TIMEOUT};
use super::error::{SourceError, Unchanged};
use super::hand_over::Described;

/// The peer URL of a standby's voter has the standby's cluster id between these. etcd dials only
/// its own loopback address, at a privileged port that no service uses.
const VOTER_URL: [&str; 2] = ["http://metastore-", "@127.0.0.1:1"];
/// etcd may drop a change of members that follows another one closely, and then never responds. The
/// take-over repeats it after this time, if the members show that it is still missing.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(1);

/// What one member reports. No member counts as responding yet.
#[derive(Debug)]
pub struct Report {
    pub source: Source,
    pub term: u64,
    pub members: Vec<pb::Member>,
}

/// The peer URL of the voter that the standby `cluster_id` adds.
pub fn voter_url(cluster_id: u64) -> String {
    format!("{}{cluster_id:x}{}", VOTER_URL[0], VOTER_URL[1])
}

impl SourceClient {
    /// Works without a quorum.
    pub async fn report(&self) -> Result<Report, SourceError> {
        // The members first: if they show the fence, the status must not be older.
        let send = async |channel, it| ClusterClient::new(channel).member_list(it).await;
        let request = pb::MemberListRequest { linearizable: false };
        let members = self.call(TIMEOUT, request, send).await?.members;
        let status = self.status().await?;
        let member = |it: &pb::Member| SourceMember {
            id: it.id,
            is_learner: it.is_learner,
            responds: false,
            added_by: it.peer_ur_ls.iter().find_map(|url| added_by(url)),
        };
        let header = status.header.unwrap_or_default();
        let source = Source {
            reporter: header.member_id,
            leader: status.leader,
            members: members.iter().map(member).collect(),
            alarms: status.errors.iter().filter_map(|it| corrupt_member(it)).collect(),
            revision: header.revision,
            is_applied: status.raft_applied_index >= status.raft_index,
        };
        Ok(Report { source, term: status.raft_term, members })
    }

    /// Fails unless the source accepts writes. If it is fenced, another cluster has newer data.
    /// Returns the bump that is part of its hash, if its snapshot lacks that.
    pub async fn check_primary(&self) -> Result<Option<i64>, SourceError> {
        let (url, Report { source, .. }) = (&self.url, self.report().await?);
        if let Some(id) = source.members.iter().find_map(|it| it.added_by) {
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
        let bump = match self.describe().await? {
            Described::Metastore(it) if it.standby_of != 0 => {
                return Err(SourceError::Refused(format!(
                    "{url} is a standby itself; use the URLs of its source, the cluster {:x}, or \
                 promote it if that is lost",
                    it.standby_of
                )));
            }
            Described::Metastore(it) => Some(it.source_bump).filter(|bump| *bump > 0),
            Described::Etcd | Described::Older => None,
        };
        self.revision().await.map(|_revision| bump)
    }

    /// Raises or clears CORRUPT. etcd accepts any id, so the alarm names the standby.
    pub async fn set_alarm(&self, cluster_id: u64, action: AlarmAction) -> Result<(), Unchanged> {
        let (action, alarm) = (action.into(), pb::AlarmType::Corrupt.into());
        let send = async |channel, it| MaintenanceClient::new(channel).alarm(it).await;
        let request = pb::AlarmRequest { action, member_id: cluster_id, alarm };
        self.change(TIMEOUT, request, send).await.map(drop)
    }

    pub async fn remove_member(&self, id: u64) -> Result<(), Unchanged> {
        let send = async |channel, it| ClusterClient::new(channel).member_remove(it).await;
        self.change(MEMBERS_TIMEOUT, pb::MemberRemoveRequest { id }, send).await.map(drop)
    }

    pub async fn add_voter(&self, cluster_id: u64) -> Result<(), Unchanged> {
        let request =
            pb::MemberAddRequest { peer_ur_ls: vec![voter_url(cluster_id)], is_learner: false };
        let send = async |channel, it| ClusterClient::new(channel).member_add(it).await;
        self.change(MEMBERS_TIMEOUT, request, send).await.map(drop)
    }
}

fn added_by(peer_url: &str) -> Option<u64> {
    let id = peer_url.strip_prefix(VOTER_URL[0])?.strip_suffix(VOTER_URL[1])?;
    u64::from_str_radix(id, 16).ok()
}

/// The member of an alarm CORRUPT, which Status lists in protobuf's text format.
fn corrupt_member(error: &str) -> Option<u64> {
    let id = error.split_once("memberID:").map_or("", |(_, rest)| rest.trim_start());
    let id = id.split(|it: char| !it.is_ascii_digit()).next().and_then(|it| it.parse().ok());
    error.contains("CORRUPT").then_some(id.unwrap_or(0))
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
