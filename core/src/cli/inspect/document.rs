//! The result of `inspect`. `--json` prints it, so the names of the fields must not change. Ids are
//! hexadecimal strings, as in the sidecar's report.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use metastore_backups::shown_time;
use metastore_core::api::usage::report;
use metastore_core::restore::{Answer, Inspected, OriginKind};
use metastore_core::store::read::key_history::KeyChange;
use metastore_domain::alarm::AlarmKind;
use metastore_domain::cluster::member;
use metastore_domain::usage::names::escaped;
use metastore_messages::admin::UsageReport;
use metastore_messages::words::id;
use serde::{Serialize, Serializer};

#[derive(Debug, Serialize)]
pub(super) struct Document {
    /// The kind of the source, such as "backup".
    pub source: &'static str,
    pub cluster_id: Option<String>,
    pub member_id: Option<String>,
    /// The time of a backup, in RFC 3339 format.
    pub time: Option<String>,
    pub etcd: Option<EtcdFile>,
    pub members: Vec<Member>,
    pub standby: Option<Standby>,
    pub revision: i64,
    /// 0 before the first compaction.
    pub compacted_revision: i64,
    pub keys: u64,
    pub leases: usize,
    pub users: usize,
    pub auth_enabled: bool,
    pub alarms: Vec<&'static str>,
    /// Either `usage` or, if the history of a key was requested, `history` is present.
    pub usage: Option<UsageReport>,
    pub history: Option<History>,
    pub warnings: Vec<String>,
}

/// The facts about etcd's database file that `etcdutl snapshot status` also prints.
#[derive(Debug, Serialize)]
pub(super) struct EtcdFile {
    pub hash: u32,
    pub total_size: u64,
    pub version: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Member {
    pub id: String,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// The state of a standby, which is a live copy of another cluster, its source.
#[derive(Debug, Serialize)]
pub(super) struct Standby {
    pub source_cluster_id: String,
    pub has_stopped: bool,
    /// Whether the standby's data had the same hash as the source's data at the last comparison. It
    /// is `None` if they were never compared.
    pub hashes_agree: Option<bool>,
}

#[derive(Debug, Serialize)]
pub(super) struct History {
    pub key: String,
    /// Newest first.
    pub changes: Vec<Change>,
    pub has_more: bool,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(super) enum Change {
    Put {
        revision: i64,
        create_revision: i64,
        version: i64,
        lease: Option<String>,
        value_bytes: usize,
        #[serde(skip_serializing_if = "Option::is_none", serialize_with = "base64")]
        value: Option<Bytes>,
    },
    Delete {
        revision: i64,
    },
}

fn base64<S: Serializer>(value: &Option<Bytes>, out: S) -> Result<S::Ok, S::Error> {
    value.as_ref().map(|it| BASE64_STANDARD.encode(it)).serialize(out)
}

impl Document {
    pub(super) fn new(inspected: &Inspected, depth: u32, with_values: bool) -> Self {
        let Inspected { origin, machine, answer, warnings } = inspected;
        let members = match &origin.etcd {
            Some(etcd) => etcd.members.iter().map(Member::from).collect(),
            None => machine.membership.members.values().map(Member::from).collect(),
        };
        let is_raised = |kind: &AlarmKind| {
            machine.alarms.is_raised(*kind)
                || origin.etcd.as_ref().is_some_and(|it| it.alarms.contains(kind))
        };
        let names = [(AlarmKind::NoSpace, "NOSPACE"), (AlarmKind::Corrupt, "CORRUPT")];
        let alarms = names.into_iter().filter(|(kind, _)| is_raised(kind)).map(|(_, name)| name);
        let (usage, history) = match answer {
            Answer::Usage(scanned) => (Some(report(scanned, None).to_depth(depth)), None),
            Answer::History { key, changes, has_more } => {
                let changes = changes.iter().map(|it| change(it, with_values)).collect();
                (None, Some(History { key: escaped(key), changes, has_more: *has_more }))
            }
        };
        Self {
            source: match origin.kind {
                OriginKind::Directory => "metastore directory",
                OriginKind::Backup => "backup",
                OriginKind::EtcdDirectory => "etcd directory",
                OriginKind::EtcdSnapshot => "etcd snapshot",
            },
            cluster_id: origin.cluster_id.map(id),
            member_id: origin.member_id.map(id),
            time: origin.unix_ms.map(shown_time),
            etcd: origin.etcd.as_ref().map(|etcd| EtcdFile {
                hash: etcd.hash,
                total_size: etcd.bytes,
                version: etcd.storage_version.clone(),
            }),
            members,
            standby: machine.standby.map(|standby| Standby {
                source_cluster_id: id(standby.source_cluster_id),
                has_stopped: standby.stopped.is_some(),
                hashes_agree: standby.comparison.map(|it| it.is_equal),
            }),
            revision: machine.revision,
            compacted_revision: machine.compacted.max(0),
            keys: machine.totals.live_rows.unsigned_abs(),
            leases: machine.leases.iter().count(),
            users: machine.auth.tables.users().count(),
            auth_enabled: machine.auth.tables.is_enabled(),
            alarms: alarms.collect(),
            usage,
            history,
            warnings: warnings.clone(),
        }
    }
}

impl From<&member::Member> for Member {
    fn from(member: &member::Member) -> Self {
        let member::Member { name, peer_urls, client_urls, is_learner, .. } = member.clone();
        Self { id: id(member.id), name, peer_urls, client_urls, is_learner }
    }
}

fn change(change: &KeyChange, with_value: bool) -> Change {
    match change {
        KeyChange::Delete { revision } => Change::Delete { revision: *revision },
        KeyChange::Put(version) => {
            let fields = version.fields();
            Change::Put {
                revision: fields.modified,
                create_revision: fields.create,
                version: fields.version,
                lease: (fields.lease != 0).then(|| id(fields.lease.cast_unsigned())),
                // A value that is stored apart from its row has its length recorded in the row.
                value_bytes: fields.apart.map_or(fields.value.len(), |it| it.len),
                value: with_value.then(|| version.value()),
            }
        }
    }
}
