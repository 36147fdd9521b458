//! The programs as commands, and what a store contains.

use std::path::{Path, PathBuf};

use age::secrecy::ExposeSecret;
use metastore_messages::authpb;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::KeyValue;
pub(crate) use metastore_tests::backups::commands::{
    CHEAP_LOGINS, Ran, restore, run, temporary, text,
};
pub(crate) use metastore_tests::bucket::{Bucket, LIMIT, files_below};
use metastore_tests::client::requests::{bytes, everything};
use metastore_tests::client::{Client, revision};
use metastore_tests::member::{Core, Sidecar, core_binary, sidecar_binary};
use metastore_tests::operator;
use pb::auth_client::AuthClient;

/// The log keeps no entries for followers, so that only backups need old ones.
pub(crate) const NO_CATCHUP: (&str, &str) = ("METASTORE_SNAPSHOT_CATCHUP_ENTRIES", "1");

/// A new public key, and the file in `directory` that has its private key.
pub(crate) fn identity(directory: &Path, name: &str) -> (String, String) {
    let identity = age::pq::Identity::generate();
    let file = directory.join(name);
    std::fs::write(&file, identity.to_string().expose_secret()).unwrap();
    (identity.to_public().to_string(), text(&file).to_owned())
}

pub(crate) fn bytes_of<'p>(files: impl IntoIterator<Item = &'p PathBuf>) -> u64 {
    files.into_iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// A restore that has to fail. It must leave nothing.
pub(crate) async fn refused_restore(source: &str, more: &[&str]) -> Ran {
    let directory = temporary();
    let arguments = ["restore", source, "--data-dir", text(directory.path())];
    let ran = run(&core_binary(), &[&arguments, more].concat(), &[]).await;
    assert!(files_below(directory.path()).is_empty(), "{ran:?}");
    ran
}

pub(crate) async fn verify(source: &str, more: &[&str]) -> Ran {
    let scratch = temporary();
    let arguments = ["verify", source, "--scratch", text(scratch.path())];
    let ran = run(&core_binary(), &[&arguments, more].concat(), &[]).await;
    assert!(files_below(scratch.path()).is_empty(), "{ran:?}");
    ran
}

/// `metastore-sidecar backup`, as in the container of `sidecar`.
pub(crate) async fn back_up(
    bucket: &Bucket,
    core: &Core,
    sidecar: &Sidecar,
    more: &[(&str, &str)],
) {
    let own = [
        ("METASTORE_BACKUP_URL", &*bucket.url),
        ("METASTORE_DATA_DIR", text(core.data())),
        ("METASTORE_SIDECAR_LISTEN", &sidecar.address()),
    ];
    run(&sidecar_binary(), &["backup"], &[&own, more].concat()).await.succeeded();
}

/// What clients can read of a store.
#[derive(Debug, PartialEq)]
pub(crate) struct Contents {
    pub revision: i64,
    pub keys: Vec<KeyValue>,
    pub hash: u32,
    /// Ids, and the granted seconds.
    pub leases: Vec<(i64, i64)>,
    /// Names, and their roles.
    pub users: Vec<(String, Vec<String>)>,
}

impl Contents {
    pub(crate) async fn of(client: &Client) -> Self {
        let all = client.range(everything()).await.unwrap();
        let revision = revision(&all.header);
        let hash = client.hash_kv(pb::HashKvRequest { revision }).await.unwrap().hash;
        let mut leases = Vec::new();
        for pb::LeaseStatus { id } in client.leases(pb::LeaseLeasesRequest {}).await.unwrap().leases
        {
            let lease = client.time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await;
            leases.push((id, lease.unwrap().granted_ttl));
        }
        leases.sort_unstable();
        let mut auth = AuthClient::new(client.channel());
        let mut users = Vec::new();
        for name in auth.user_list(pb::AuthUserListRequest {}).await.unwrap().into_inner().users {
            let user = auth.user_get(pb::AuthUserGetRequest { name: name.clone() }).await.unwrap();
            users.push((name, user.into_inner().roles));
        }
        Self { revision, keys: all.kvs, hash, leases, users }
    }
}

/// Adds a user with a role of the same name, which may read the key of that name. The password is
/// the name, too.
pub(crate) async fn add_user(client: &Client, name: &str) {
    let permission = authpb::Permission { key: bytes(name), ..Default::default() };
    operator::add_user(client, name, permission).await;
}
