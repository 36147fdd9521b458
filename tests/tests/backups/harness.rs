//! A directory as an object store, the programs as commands, and what a store contains.

use std::path::{Path, PathBuf};
use std::time::Duration;

use age::secrecy::ExposeSecret;
use metastore_backups::{Location, Repository};
use metastore_messages::authpb;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::KeyValue;
use metastore_tests::client::requests::{bytes, everything};
use metastore_tests::client::{Client, revision};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, Sidecar, core_binary, sidecar_binary};
use pb::auth_client::AuthClient;
use tempfile::TempDir;

/// The longest wait for the sidecar, which may have to take over from another one.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// Passwords are hashed quickly.
pub(crate) const CHEAP_LOGINS: (&str, &str) = ("METASTORE_BCRYPT_COST", "4");

/// The log keeps no entries for followers, so that only backups need old ones.
pub(crate) const NO_CATCHUP: (&str, &str) = ("METASTORE_SNAPSHOT_CATCHUP_ENTRIES", "1");

pub(crate) fn temporary() -> TempDir {
    tempfile::Builder::new().prefix("ms-").tempdir().unwrap()
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A new public key, and the file in `directory` that has its private key.
pub(crate) fn identity(directory: &Path, name: &str) -> (String, String) {
    let (identity, file) = (age::pq::Identity::generate(), directory.join(name));
    std::fs::write(&file, identity.to_string().expose_secret()).unwrap();
    (identity.to_public().to_string(), text(&file).to_owned())
}

/// All files below a directory, in the order of their paths. Files may come and go meanwhile.
pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    let below = |path: PathBuf| if path.is_dir() { files_below(&path) } else { vec![path] };
    let mut files: Vec<_> = entries.flat_map(below).collect();
    files.sort();
    files
}

pub(crate) fn bytes_of<'p>(files: impl IntoIterator<Item = &'p PathBuf>) -> u64 {
    files.into_iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// How a command has ended.
#[derive(Debug)]
pub(crate) struct Ran {
    pub code: i32,
    /// Standard output and standard error.
    pub output: String,
}

impl Ran {
    #[track_caller]
    pub(crate) fn succeeded(self) -> String {
        assert_eq!(self.code, 0, "{}", self.output);
        self.output
    }

    #[track_caller]
    pub(crate) fn assert_refused(&self, code: i32, parts: &[&str]) {
        let has_all = parts.iter().all(|part| self.output.contains(part));
        assert!(self.code == code && has_all, "not {code} with {parts:?}: {self:?}");
    }
}

/// Runs a program to its end.
pub(crate) async fn run(program: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Ran {
    let dir = temporary();
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let variables: Vec<_> = variables.iter().map(owned).collect();
    let mut process = Process::start_with(program, arguments, &dir.path().join("out"), &variables);
    let status = eventually("the command ends", LIMIT, async || process.has_ended()).await;
    Ran { code: status.code().expect("no signal has ended it"), output: process.output() }
}

/// A member that serves what a restore has made.
pub(crate) struct Restored {
    pub core: Core,
    /// What the command has printed.
    pub output: String,
    _directory: TempDir,
}

/// Restores without a bump of the revision, and starts the member.
pub(crate) async fn restore(source: &str, more: &[&str], variables: &[(&str, &str)]) -> Restored {
    let directory = temporary();
    let data = directory.path().join("data");
    let arguments = ["restore", source, "--data-dir", text(&data), "--bump-revision", "0"];
    let output = run(&core_binary(), &[&arguments, more].concat(), variables).await.succeeded();
    let mut core = Core::launch_on(&data, &[CHEAP_LOGINS]);
    core.ready().await;
    Restored { core, output, _directory: directory }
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

/// An object store in a directory.
pub(crate) struct Bucket {
    pub url: String,
    parent: TempDir,
}

impl Bucket {
    /// It is `backups` in a directory of its own.
    pub(crate) fn new() -> Self {
        let parent = temporary();
        let bucket = Self { url: format!("file://{}/backups", text(parent.path())), parent };
        std::fs::create_dir(bucket.path()).unwrap();
        bucket
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.parent.path().join("backups")
    }

    pub(crate) fn files(&self) -> Vec<PathBuf> {
        files_below(&self.path())
    }

    /// The files in the folders of this name.
    pub(crate) fn files_in(&self, folder: &str) -> Vec<PathBuf> {
        let is_in = |file: &PathBuf| {
            file.strip_prefix(self.path()).unwrap().iter().any(|part| part == folder)
        };
        // An upload has a `#` in its name until it is complete.
        self.files().into_iter().filter(is_in).filter(|file| !text(file).contains('#')).collect()
    }

    /// A sidecar that stores the log each second. It makes the first backup at once.
    pub(crate) async fn sidecar(&self, core: &Core, more: &[(&str, &str)]) -> Sidecar {
        let own = [("METASTORE_BACKUP_URL", &*self.url), ("METASTORE_BACKUP_LOG_INTERVAL", "1s")];
        Sidecar::start(core, &[&own, more].concat()).await
    }

    /// `metastore-sidecar backup`, as in the container of `sidecar`.
    pub(crate) async fn back_up(&self, core: &Core, sidecar: &Sidecar, more: &[(&str, &str)]) {
        let own = [
            ("METASTORE_BACKUP_URL", &*self.url),
            ("METASTORE_DATA_DIR", text(core.data())),
            ("METASTORE_SIDECAR_LISTEN", &sidecar.address()),
        ];
        run(&sidecar_binary(), &["backup"], &[&own, more].concat()).await.succeeded();
    }

    /// The newest revision that the only cluster has stored; `None` before its first backup.
    async fn newest_revision(&self) -> Option<i64> {
        let location = Location::parse(&self.url).unwrap();
        let read = move || Repository::open(&location)?.only_archive()?.catalog();
        let catalog = tokio::task::spawn_blocking(read).await.unwrap().ok()?;
        catalog.spans().iter().map(|span| span.last_revision).max()
    }

    /// Waits until a backup or the stored log has this revision.
    pub(crate) async fn has(&self, revision: i64) {
        eventually(&format!("revision {revision} is stored"), LIMIT, async || {
            tokio::time::sleep(Duration::from_millis(50)).await;
            self.newest_revision().await.filter(|newest| *newest >= revision)
        })
        .await;
    }

    /// Every call fails from now on: a file is where the directory was.
    pub(crate) fn go_away(&self) {
        let (away, stray) = (self.parent.path().join("away"), self.path());
        std::fs::rename(self.path(), away).unwrap();
        // An upload may create the directory again.
        while std::fs::write(&stray, "").is_err() {
            std::fs::remove_dir_all(&stray).ok();
        }
    }

    pub(crate) fn come_back(&self) {
        std::fs::remove_file(self.path()).unwrap();
        while std::fs::rename(self.parent.path().join("away"), self.path()).is_err() {
            std::fs::remove_dir_all(self.path()).ok();
        }
    }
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
        let (mut auth, mut users) = (AuthClient::new(client.channel()), Vec::new());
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
    let (mut auth, owned) = (AuthClient::new(client.channel()), || name.to_owned());
    let user = pb::AuthUserAddRequest { name: owned(), password: owned(), ..Default::default() };
    // Users wait until the leader knows that every member supports them.
    eventually("the user is added", LIMIT, async || auth.user_add(user.clone()).await.ok()).await;
    auth.role_add(pb::AuthRoleAddRequest { name: owned() }).await.unwrap();
    let perm = Some(authpb::Permission { key: bytes(name), ..Default::default() });
    let permission = pb::AuthRoleGrantPermissionRequest { name: owned(), perm };
    auth.role_grant_permission(permission).await.unwrap();
    let role = pb::AuthUserGrantRoleRequest { user: owned(), role: owned() };
    auth.user_grant_role(role).await.unwrap();
}
