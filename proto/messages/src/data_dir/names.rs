//! Every name that core uses in its data directory.

use std::fmt;
use std::path::Path;

/// What an entry of the data directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The entry belongs to the member. When a pod sets its data aside to join the cluster again,
    /// the entry moves to `set-aside/`.
    Member,
    /// The entry belongs to the directory, and stays when the member's data is set aside.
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

// docs/reference/storage-format.md explains each name. The entries of the scope `Member` are set
// aside in this order. `REJOIN` is the last of them, because it records why the data is set aside.
names! {
    Lock "LOCK" Directory,
    Identity "IDENTITY" Member,
    Creating "CREATING" Member,
    Volume "VOLUME" Member,
    Duplicate "DUPLICATE" Member,
    BeganEmpty "BEGAN-EMPTY" Member,
    Forced "FORCED" Member,
    State "state/" Member,
    Log "log/" Member,
    Rejoin "REJOIN" Member,
    Guard "GUARD" Directory,
    Joining "JOINING" Directory,
    Recover "RECOVER" Directory,
    Recovered "RECOVERED" Directory,
    RestoreToken "RESTORE-TOKEN" Directory,
    Quota "QUOTA" Directory,
    UsersMissing "USERS-MISSING" Directory,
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

    /// For a directory in which core stages data, returns the entries that core may write there, in
    /// the order in which they must be removed. For any other name, the result is empty.
    ///
    /// Marker files are removed before the data, so that a crash cannot leave half-deleted data
    /// marked as complete. `COMPLETE` is the last marker to go, because any other marker without it
    /// makes core request a snapshot.
    pub fn staged(self) -> Vec<Self> {
        match self {
            Self::Incoming => {
                vec![Self::Differs, Self::Diverged, Self::Damaged, Self::Complete, Self::State]
            }
            Self::Migration => vec![Self::Complete, Self::State, Self::Log],
            Self::Restoring => {
                vec![Self::State, Self::Log, Self::Checkpoints, Self::Downloaded, Self::Unpacked]
            }
            // An operator may have started core on the data that was set aside, so any of core's
            // names may be there.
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
