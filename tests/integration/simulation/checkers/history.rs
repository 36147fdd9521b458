//! The model replays the committed log: the store must be equal to the result.
//!
//! Nothing committed is ever lost: an entry that was applied once, so that a client may have seen
//! it, is in the log after every crash, at the same index.

use std::collections::BTreeMap;

use metastore_core::raft::{LogEntry, Proposal, ProposalId, members, payload};
use metastore_core::replica::FIRST_BASE;
use metastore_domain::auth::Caller;
use metastore_domain::rejection::AuthError;
use metastore_domain::{Command, Rejection};
use metastore_tests::client::response::ClientResponse;
use metastore_tests::model::{Auth, Model, ROOT};

use crate::disk::Ledger;
use crate::finding::{Finding, Verdict, require, same};

/// A time mark is written with the first change that is at least this long after the last mark.
const MARK_INTERVAL_MS: i64 = 10_000;

/// A proposal with the model's outcome.
#[derive(Debug, Clone)]
pub(crate) struct Decided {
    pub(crate) index: u64,
    pub(crate) proposal: Proposal,
    pub(crate) result: Result<ClientResponse, Rejection>,
    /// The newest revision after it.
    pub(crate) revision: i64,
}

/// How often rights have mattered in a run.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    /// Writes of users without the role root, while auth was on.
    pub(crate) allowed: usize,
    /// Entries with "permission denied".
    pub(crate) denied: usize,
    /// Entries whose token was too old.
    pub(crate) outdated: usize,
    /// Watchers that the hub has ended.
    pub(crate) revoked: usize,
}

pub(crate) struct History {
    ledger: Ledger,
    pub(crate) model: Model,
    /// The model has done the entries up to here.
    pub(crate) applied: u64,
    decided: BTreeMap<(u64, u64), Decided>,
    /// The revision after each index.
    revisions: BTreeMap<u64, i64>,
    /// Users, roles and tokens after each index that may have changed them.
    auths: BTreeMap<u64, Auth>,
    pub(crate) marks: Vec<(i64, i64)>,
    pub(crate) tally: Tally,
}

impl History {
    pub(crate) fn new(ledger: Ledger) -> Self {
        let model = Model::default();
        let applied = FIRST_BASE.index;
        Self {
            ledger,
            revisions: BTreeMap::from([(applied, model.revision())]),
            model,
            applied,
            decided: BTreeMap::new(),
            auths: BTreeMap::from([(0, Auth::default())]),
            marks: Vec::new(),
            tally: Tally::default(),
        }
    }

    /// The member has applied the entries up to `index`. Returns those that are new.
    pub(crate) fn advance(&mut self, index: u64) -> Verdict<Vec<Decided>> {
        let mut news = Vec::new();
        while self.applied < index {
            let next = self.applied + 1;
            let entry = self.ledger.lock().get(&next).cloned();
            let entry = entry.ok_or_else(|| Finding(format!("{next} applied, never logged")))?;
            self.applied = next;
            if !entry.data.is_empty() {
                let data = match entry.kind {
                    0 => Ok(entry.data),
                    _ => members::payload(next, &entry.data),
                };
                let proposal = data.and_then(payload::decode);
                let proposal = proposal.map_err(|it| Finding(it.to_string()))?;
                // A no-op may have the id of a proposal that is made again.
                if !proposal.command.is_no_op() {
                    news.push(self.decide(next, proposal)?);
                }
            }
            self.revisions.insert(next, self.model.revision());
        }
        Ok(news)
    }

    /// What became of a proposal, if it is committed.
    pub(crate) fn decided(&self, id: ProposalId) -> Option<&Decided> {
        self.decided.get(&(id.boot, id.counter))
    }

    /// The newest revision after the entry at `index`.
    pub(crate) fn revision_at(&self, index: u64) -> Option<i64> {
        self.revisions.get(&index).copied()
    }

    /// The index of the entry that has written `revision`.
    pub(crate) fn index_of(&self, revision: i64) -> u64 {
        *self.revisions.iter().find(|(_, after)| **after == revision).unwrap().0
    }

    /// Users, roles and tokens after the entry at `index`.
    pub(crate) fn auth_at(&self, index: u64) -> &Auth {
        self.auths.range(..=index).next_back().unwrap().1
    }

    /// Checks what a crash has left of the log, which ends at `last`. From now on that is the log.
    pub(crate) fn crashed(&mut self, last: u64, left: &[LogEntry]) -> Verdict {
        let applied = self.applied;
        require(last >= applied, || {
            format!("a committed write is lost: {applied} was applied, the log ends at {last}")
        })?;
        let mut ledger = self.ledger.lock();
        ledger.split_off(&(last + 1));
        for entry in left {
            same("an entry of the log after a crash", &Some(entry), &ledger.get(&entry.index))?;
        }
        Ok(())
    }

    fn decide(&mut self, index: u64, proposal: Proposal) -> Verdict<Decided> {
        let before = self.model.revision();
        let result = self.model.apply_as(&proposal.caller, &proposal.command);
        if matches!(proposal.command, Command::Auth(_) | Command::Tokens(_)) {
            self.auths.insert(index, self.model.auth.clone());
        }
        self.count(&proposal.caller, &result);
        let revision = self.model.revision();
        let compacted = self.model.compacted;
        self.marks.retain(|(_, revision)| *revision >= compacted);
        let marked_at = self.marks.last().map_or(0, |(time, _)| *time);
        if revision > before && proposal.proposed_at >= marked_at + MARK_INTERVAL_MS {
            self.marks.push((proposal.proposed_at, revision));
        }
        let id = proposal.id;
        let decided = Decided { index, proposal, result, revision };
        let twice = self.decided.insert((id.boot, id.counter), decided.clone());
        require(twice.is_none(), || format!("proposal {id:?} is in the log twice"))?;
        Ok(decided)
    }

    fn count(&mut self, caller: &Caller, result: &Result<ClientResponse, Rejection>) {
        let (Caller::User { name, .. }, auth) = (caller, &self.model.auth) else { return };
        match result {
            Ok(response) if auth.is_enabled && !auth.has_role(name, ROOT) => {
                self.tally.allowed += usize::from(response.has_written());
            }
            Err(Rejection::Auth(AuthError::Denied)) => self.tally.denied += 1,
            Err(Rejection::Auth(AuthError::OldRevision)) => self.tally.outdated += 1,
            _ => {}
        }
    }
}
