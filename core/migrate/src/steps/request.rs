//! A step, with the options that the operator has given it.

use std::path::PathBuf;

use crate::rules::{Route, Step};

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub step: Step,
    /// Only the first step of a move in chooses the route.
    pub route: Option<Route>,
    pub image: Option<String>,
    /// In the format of `--initial-cluster`.
    pub etcd_members: Option<String>,
    pub patches: Option<PathBuf>,
    pub assumed_stopped: Vec<String>,
    pub discards_writes: bool,
}
