//! Reads what the command `inspect` shows of an etcd database besides its keys: the hash, the size,
//! the storage version, the members and the alarms.

use metastore_domain::Fault;
use metastore_domain::alarm::AlarmKind;
use metastore_domain::cluster::member::Member;
use metastore_messages::etcdserverpb::{AlarmMember, AlarmType};
use prost::Message;
use serde::Deserialize;

use super::bolt::{Bolt, Row};
use crate::store::etcd::layout::{BUCKET_ALARM, BUCKET_MEMBERS, BUCKET_META, STORAGE_VERSION};

/// Members beyond this number are not shown. No real cluster has that many.
const MEMBERS_MAX: usize = 100;

/// The summary of an etcd database. The hash, the size and the version are the same as
/// `etcdutl snapshot status` prints.
#[derive(Debug, Clone, Default)]
pub struct Description {
    /// CRC-32C of the name, the keys and the values of each bucket.
    pub hash: u32,
    pub bytes: u64,
    /// etcd 3.4 and 3.5 store none.
    pub storage_version: Option<String>,
    pub members: Vec<Member>,
    pub alarms: Vec<AlarmKind>,
}

/// A row of the bucket `members`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MemberRow {
    id: u64,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner")]
    is_learner: bool,
}

impl Description {
    /// Builds the description. This reads every row of the database, because the hash covers all.
    pub fn read(bolt: &Bolt<'_>) -> Result<Self, Fault> {
        let mut description = Self { bytes: bolt.bytes(), ..Self::default() };
        bolt.buckets(&mut |bucket| description.add_bucket(bolt, bucket))?;
        Ok(description)
    }

    fn add_bucket(&mut self, bolt: &Bolt<'_>, bucket: Row) -> Result<(), Fault> {
        self.hash = crc32c::crc32c_append(self.hash, &bucket.key);
        let bucket_name = bucket.key.clone();
        bolt.rows_of(bucket, &mut |row| self.add_row(bolt, &bucket_name, &row))
    }

    fn add_row(&mut self, bolt: &Bolt<'_>, bucket_name: &[u8], row: &Row) -> Result<(), Fault> {
        self.hash = crc32c::crc32c_append(self.hash, &row.key);
        self.hash = crc32c::crc32c_append(self.hash, &row.value);
        match bucket_name {
            BUCKET_META if row.key == STORAGE_VERSION => {
                self.storage_version = Some(String::from_utf8_lossy(&row.value).into_owned());
            }
            BUCKET_ALARM => {
                if let Some(kind) = decode_alarm(&row.key)
                    && !self.alarms.contains(&kind)
                {
                    self.alarms.push(kind);
                }
            }
            BUCKET_MEMBERS if self.members.len() < MEMBERS_MAX => {
                let damaged = || bolt.damaged_at(row.page, "a member does not decode");
                self.members.push(decode_member(&row.value).ok_or_else(damaged)?);
            }
            _ => {}
        }
        Ok(())
    }
}

/// etcd stores an alarm in the key of its row.
fn decode_alarm(key: &[u8]) -> Option<AlarmKind> {
    match AlarmMember::decode(key).ok()?.alarm() {
        AlarmType::None => None,
        AlarmType::Nospace => Some(AlarmKind::NoSpace),
        AlarmType::Corrupt => Some(AlarmKind::Corrupt),
    }
}

fn decode_member(json: &[u8]) -> Option<Member> {
    let MemberRow { id, name, peer_urls, client_urls, is_learner } =
        serde_json::from_slice(json).ok()?;
    let peer_urls = peer_urls.unwrap_or_default();
    let client_urls = client_urls.unwrap_or_default();
    Some(Member { id, name, peer_urls, client_urls, is_learner, is_joining: false, incarnation: 0 })
}
