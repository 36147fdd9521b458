//! What a host observes before a migration step. These facts are the only input of the rules.
//!
//! A *move in* replaces etcd with metastore, and a *move out* does the opposite. An *undo* returns
//! to etcd's data from before the move in.

use super::record::{Member, Record, Route, Server};

#[derive(Clone, Debug)]
pub(crate) struct Facts {
    /// Where metastore runs.
    pub route: Route,
    /// The progress of the migration that earlier commands have stored on this host.
    pub record: Option<Record>,
    pub etcd: Local,
    pub metastore: Local,
    /// metastore's data may contain writes that etcd's data lacks.
    pub has_metastore_served: bool,
    /// metastore has run on this host, but has not yet received the data from another member.
    pub has_unfinished_join: bool,
    /// etcd has stored an entry since a move out restored its data.
    pub has_etcd_served: bool,
    /// The old server's data has changed since the move has stopped it: the server has run all the
    /// same, or the data was replaced.
    pub has_source_changed: bool,
    /// Whether another host has already undone the move. The evidence is that its etcd runs with
    /// the cluster id of this host's etcd data. It is `None` unless both cluster ids were read.
    pub is_undone_elsewhere: Option<bool>,
    /// The exported snapshot is on this host.
    pub has_export: bool,
    /// The other members of the cluster that is being replaced.
    pub sources: Vec<Other>,
    /// The other members of the cluster that replaces it.
    pub targets: Vec<Other>,
    /// The members that etcd has gained since a move out. They are read only to discard its writes.
    pub added: Vec<Other>,
    /// The API servers of all control plane nodes. A running one is seen as [`Seen::Open`].
    pub api_servers: Vec<Other>,
    /// What this host's member reports, or why it cannot. It is read after `sources`, and only if
    /// [`reads_cluster`](super::reads_cluster) asks for it.
    pub view: Option<Result<View, String>>,
    /// The operator has confirmed that going back drops the new server's writes.
    pub discards_writes: bool,
    /// The members that the operator has named with `--assume-stopped`.
    pub assumed_stopped: Vec<String>,
}

/// The state of etcd or of metastore on this host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Local {
    pub runs: bool,
    /// A reboot, a dependency or `systemctl start` could start it.
    pub may_start: bool,
    pub has_data: bool,
}

/// Another member, and what was seen at its port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Other {
    pub name: String,
    pub seen: Seen,
}

/// What responds at a port of another host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    /// The host refuses the connection, or the operator has confirmed that it is stopped.
    Stopped,
    Runs(Server),
    /// The port accepts connections. The server behind it was not identified.
    Open,
    /// The probe has failed for this reason, such as a timeout or a TLS error. A server may be
    /// running.
    Unknown(String),
}

/// The member list after a linearizable read. The read also proves that this member has applied all
/// entries that were committed before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct View {
    /// Sorted by name.
    pub members: Vec<Member>,
    /// The members that are learners, or have never started.
    pub not_voting: Vec<String>,
}

impl Facts {
    pub(crate) fn others_with_etcd(&self) -> Vec<String> {
        let mut names = running(&[self.sources.as_slice(), &self.targets].concat(), Server::Etcd);
        names.sort();
        names.dedup();
        names
    }

    pub(super) fn local(&self, server: Server) -> Local {
        match server {
            Server::Etcd => self.etcd,
            Server::Metastore => self.metastore,
        }
    }
}

/// The names of the members in `others` that run `server`.
pub(super) fn running(others: &[Other], server: Server) -> Vec<String> {
    names(others, |seen| *seen == Seen::Runs(server))
}

pub(super) fn not_running(others: &[Other], server: Server) -> Vec<String> {
    names(others, |seen| *seen != Seen::Runs(server))
}

pub(super) fn names(others: &[Other], is_selected: impl Fn(&Seen) -> bool) -> Vec<String> {
    others.iter().filter(|other| is_selected(&other.seen)).map(|other| other.name.clone()).collect()
}
