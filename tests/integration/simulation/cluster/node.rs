//! One member of the cluster with its disks and its clock, and what the checkers know of it.

use std::collections::BTreeMap;

use metastore_core::replica::{FIRST_BASE, Input};
use metastore_domain::cluster::membership::MemberChange;

use super::watching::Watching;
use crate::checkers::outcomes::Outcomes;
use crate::checkers::reads::LinearReads;
use crate::member::{Machine, Member};

pub(crate) struct Node {
    /// A new volume at the same URL has another one.
    pub(crate) id: u64,
    pub(crate) url: String,
    pub(crate) machine: Machine,
    /// `None` while it is down.
    pub(crate) member: Option<Member>,
    pub(crate) outcomes: Outcomes,
    pub(crate) linear: LinearReads,
    pub(crate) watching: Watching,
    /// The speed of its clock.
    percent: i64,
    /// It does not run before this time.
    pub(crate) paused_until: i64,
    /// On its own clock.
    pub(crate) next_tick: i64,
    /// Its applied entries up to this index were compared with those of the others.
    pub(crate) compared: u64,
    /// Its volume is lost, or it was removed from the cluster: it never starts again.
    pub(crate) is_gone: bool,
    /// Its state is gone, or known to be wrong: it starts when it has a snapshot.
    pub(crate) lacks_state: bool,
    /// A fault has damaged its data, whether it knows that or not.
    pub(crate) is_damaged: bool,
    pub(crate) is_full: bool,
    /// It runs from an old copy, whose history may be another one.
    pub(crate) is_returning: bool,
    pub(crate) has_diverged: bool,
    /// The changes of members that wait for their outcomes here, by the number of the proposal.
    pub(crate) changing: BTreeMap<u64, MemberChange>,
    /// For a planted bug: the newest index that the leader has named to it.
    pub(crate) newest_read_index: u64,
}

impl Node {
    pub(crate) fn new(id: u64, url: String, machine: Machine, percent: i64) -> Self {
        Self {
            id,
            url,
            machine,
            member: None,
            outcomes: Outcomes::default(),
            linear: LinearReads::default(),
            watching: Watching::default(),
            percent,
            paused_until: 0,
            next_tick: 0,
            compared: FIRST_BASE.index,
            is_gone: false,
            lacks_state: false,
            is_damaged: false,
            is_full: false,
            is_returning: false,
            has_diverged: false,
            changing: BTreeMap::new(),
            newest_read_index: 0,
        }
    }

    /// What its clock shows at this time.
    pub(crate) fn clock(&self, now_ms: i64) -> i64 {
        now_ms * self.percent / 100
    }

    /// Gives an input to the member, if it is up. Its queue holds all inputs of a run.
    pub(crate) fn give(&self, input: Input) {
        if let Some(member) = &self.member {
            member.inbox.put(input).unwrap();
        }
    }

    pub(crate) fn runs_at(&self, now_ms: i64) -> bool {
        self.member.is_some() && self.paused_until <= now_ms
    }

    /// The leader has removed log entries that it lacks.
    pub(crate) fn is_behind(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.status.state().is_behind)
    }

    /// It never starts again.
    pub(crate) fn leave(&mut self) {
        self.member = None;
        self.is_gone = true;
        self.lacks_state = false;
        self.is_damaged = false;
        self.changing.clear();
    }
}
