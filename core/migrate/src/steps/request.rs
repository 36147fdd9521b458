//! A migration step, with the options that the operator has given on the command line.

use std::path::PathBuf;

use crate::rules::{Route, Step};

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub step: Step,
    /// Where metastore will run. Only the first step of a migration from etcd chooses this.
    pub route: Option<Route>,
    /// The image of metastore's server, for kubeadm's static Pod.
    pub image: Option<String>,
    /// The members of the new etcd cluster when moving back to etcd, in the format of
    /// `--initial-cluster`.
    pub etcd_members: Option<String>,
    /// The directory of patches that kubeadm applies when it writes etcd's manifest.
    pub patches: Option<PathBuf>,
    /// The members that count as stopped if they cannot be checked.
    pub assumed_stopped: Vec<String>,
    /// An undo or a cancellation continues even though the new server has served clients, whose
    /// writes the old one will then lack.
    pub discards_writes: bool,
}
