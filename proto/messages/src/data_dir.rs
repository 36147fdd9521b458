//! The names in METASTORE_DATA_DIR, and whose data is there. Core writes nothing into the directory
//! of another store, and the sidecar reports such a directory before core starts. Other files are
//! left alone.

use std::fmt;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

/// What an entry of the data directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The member. The entry moves when a pod sets its data aside.
    Member,
    /// The directory, whichever member it contains.
    Directory,
    /// An operator or etcd may have an entry of this name, too.
    Shared,
    /// The entry is inside one of core's subdirectories.
    Inner,
}

macro_rules! names {
    ($($name:ident $text:literal $scope:ident,)*) => {
        /// Every name that core gives to a file or a directory in the data directory, except those
        /// of RocksDB's and the raft log's files. `docs/reference/storage-format.md` describes
        /// them, and a test compares its table with this one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Name {
            $($name,)*
        }

        impl Name {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The name as the manual writes it: that of a directory ends with a slash.
            pub const fn written(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            pub const fn scope(self) -> Scope {
                match self {
                    $(Self::$name => Scope::$scope,)*
                }
            }
        }
    };
}

// The member's entries are set aside in this order. `REJOIN` is last, because it has the reason.
names! {
    Lock "LOCK" Directory,
    Identity "IDENTITY" Member,
    Creating "CREATING" Member,
    Volume "VOLUME" Member,
    Duplicate "DUPLICATE" Member,
    Forced "FORCED" Member,
    State "state/" Member,
    Log "log/" Member,
    Rejoin "REJOIN" Member,
    Joining "JOINING" Directory,
    Recover "RECOVER" Directory,
    Recovered "RECOVERED" Directory,
    RestoreToken "RESTORE-TOKEN" Directory,
    Quota "QUOTA" Directory,
    Addresses "ADDRESSES" Directory,
    Probe "PROBE" Directory,
    Ballast "ballast/" Directory,
    Checkpoints "checkpoint/" Directory,
    SelfSigned "fixtures/" Directory,
    Incoming "incoming/" Directory,
    Restoring "restoring/" Directory,
    SetAside "set-aside/" Directory,
    SettingAside "set-aside.part/" Directory,
    Migration "migration/" Shared,
    EtcdMember "member" Shared,
    AdminSocket "admin.sock" Shared,
    Origin "ORIGIN" Inner,
    Sender "SENDER" Inner,
    Restored "RESTORED" Inner,
    Differs "DIFFERS" Inner,
    Diverged "DIVERGED" Inner,
    Damaged "DAMAGED" Inner,
    Complete "COMPLETE" Inner,
    Downloaded "downloaded" Inner,
    Unpacked "unpacked" Inner,
}

impl Name {
    pub fn as_str(self) -> &'static str {
        self.written().trim_end_matches('/')
    }

    pub fn is_directory(self) -> bool {
        self.written().ends_with('/')
    }

    /// The entries at the top of the directory that only core makes, replaces and removes.
    pub fn own() -> impl Iterator<Item = Self> {
        Self::ALL
            .iter()
            .copied()
            .filter(|it| matches!(it.scope(), Scope::Member | Scope::Directory))
    }

    /// The entries that move when the data is set aside.
    pub fn of_member() -> impl Iterator<Item = Self> {
        Self::own().filter(|it| it.scope() == Scope::Member)
    }

    /// What core writes into a directory in which it stages data, in the order of removal. Markers
    /// go first, so that a crash cannot leave half-deleted data marked. `COMPLETE` is the last of
    /// them: any other marker without it requests a snapshot.
    pub fn staged(self) -> Vec<Self> {
        match self {
            Self::Incoming => {
                vec![Self::Differs, Self::Diverged, Self::Damaged, Self::Complete, Self::State]
            }
            Self::Migration => vec![Self::Complete, Self::State, Self::Log],
            Self::Restoring => {
                vec![Self::State, Self::Log, Self::Checkpoints, Self::Downloaded, Self::Unpacked]
            }
            // An operator may have started core on it.
            Self::SetAside | Self::SettingAside => {
                Self::own().chain([Self::EtcdMember, Self::AdminSocket]).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl AsRef<Path> for Name {
    fn as_ref(&self) -> &Path {
        Path::new(self.as_str())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Entries by which the data of other stores is known: of etcd's directory `member` and its proxy,
/// RocksDB and LevelDB, PostgreSQL, MySQL, MongoDB, Redis, ZooKeeper, Consul and Kafka.
const OF_STORES: [&str; 14] = [
    "snap",
    "wal",
    "proxy",
    "CURRENT",
    "PG_VERSION",
    "base",
    "ibdata1",
    "WiredTiger",
    "dump.rdb",
    "appendonly.aof",
    "appendonlydir",
    "version-2",
    "raft",
    "meta.properties",
];

/// Data of another program: what it is, and what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    pub reason: String,
    pub remedy: String,
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.reason, self.remedy)
    }
}

/// The data of another program in this directory; `None` if core may use the directory. It is an
/// error if the directory does not exist, or if this user may not read it.
pub fn foreign(directory: &Path) -> io::Result<Option<Foreign>> {
    for own in [Name::Creating, Name::Identity] {
        if directory.join(own).try_exists()? {
            return Ok(None);
        }
    }
    if directory.join(Name::EtcdMember).is_dir() {
        let reason = "this is the data of etcd".to_owned();
        let remedy = format!(
            "to move it, stop etcd, run `metastore-core restore {} --data-dir NEW --bump-revision 0`, \
             and make NEW the data directory: docs/deploy/migrate.md",
            directory.display()
        );
        return Ok(Some(Foreign { reason, remedy }));
    }
    let mut names = Vec::new();
    for entry in directory.read_dir()? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| !name.starts_with('.') && name != "lost+found");
    names.sort();
    let is_own = |name: &&String| Name::own().any(|own| own.as_str() == *name);
    let (own, others): (Vec<_>, Vec<_>) = names.iter().partition(is_own);
    let has_store = |name: &str| {
        [Name::Identity.as_str(), "member/snap"]
            .iter()
            .any(|it| directory.join(name).join(it).exists())
            || unconverted(&directory.join(name)).is_some()
    };
    if let Some(name) = others.iter().find(|name| has_store(name)) {
        let reason = format!("the directory {name} in it has the data of a member");
        let remedy = "set METASTORE_DATA_DIR to that directory, or to a new one".to_owned();
        return Ok(Some(Foreign { reason, remedy }));
    }
    // Core makes `LOCK` first. Without it, a `checkpoint` among other files is not core's to
    // remove.
    let is_shared = !own.iter().any(|name| *name == Name::Lock.as_str())
        && others.iter().any(|name| !is_socket(&directory.join(name)));
    let of_store = others.iter().find(|name| OF_STORES.contains(&name.as_str()));
    let in_the_way =
        own.iter().find(|name| is_shared && name.as_str() != Name::SelfSigned.as_str());
    Ok(of_store.or(in_the_way).map(|name| Foreign {
        reason: format!("{name} belongs to another program"),
        remedy: "METASTORE_DATA_DIR must be a directory of metastore, or a new one".to_owned(),
    }))
}

/// etcd's directory `member` under another name, as a swap leaves it.
pub fn renamed_member(directory: &Path) -> Option<PathBuf> {
    let entries = directory.read_dir().ok()?.flatten().map(|entry| entry.path());
    entries.filter(|it| !it.ends_with(Name::EtcdMember) && it.join("snap/db").is_file()).min()
}

/// A member may join a cluster beside a [`renamed_member`]. It must not bootstrap one: the restore
/// has failed, or was left out.
pub fn unconverted(directory: &Path) -> Option<Foreign> {
    let found = renamed_member(directory)?;
    let (found, directory) = (found.display(), directory.display());
    Some(Foreign {
        reason: format!("{found} has the data of etcd, and a new cluster would be empty"),
        remedy: format!(
            "on one member, with core stopped, run `metastore-core restore {found} --data-dir \
             {directory} --bump-revision 0`; to begin with an empty store, move it away"
        ),
    })
}

/// etcd's directory `member` beside the data of core: etcd was started here by mistake.
pub fn of_etcd_beside(directory: &Path) -> Option<Foreign> {
    let found = directory.join(Name::EtcdMember);
    (found.is_dir() && directory.join(Name::Identity).exists()).then(|| Foreign {
        reason: format!(
            "etcd has run on this data directory: {} may contain writes that core does not serve",
            found.display()
        ),
        remedy: "move that directory out of the data directory and restart core, which then keeps \
                 etcd from starting here; `metastore-core export` makes a snapshot file of it"
            .to_owned(),
    })
}

/// The admin socket may have any name.
fn is_socket(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|it| it.file_type().is_socket())
}
