//! Each write gets one outcome, in the order of the log and equal to the model's, and a restart
//! does not undo it.

use std::collections::BTreeMap;

use metastore_core::raft::{Proposal, ProposalId};
use metastore_core::replica::{Outcome, ProposalOutcome, Reader};
use metastore_domain::Command;
use metastore_domain::auth::Caller;
use metastore_tests::client::response::ClientResponse;

use super::history::{Decided, History};
use crate::finding::{Finding, Verdict, require, same};
use crate::responses::client_response;

#[derive(Default)]
pub(crate) struct Outcomes {
    member: u64,
    boot: u64,
    waiting: BTreeMap<u64, (Caller, Command)>,
    /// Index and revision of every acknowledged write of every boot.
    acknowledged: BTreeMap<(u64, u64), (u64, i64)>,
    /// The proposal whose outcome named the revision as its own.
    authors: BTreeMap<i64, ProposalId>,
    newest: i64,
    last_index: u64,
}

impl Outcomes {
    /// Proposals that waited for an outcome will not get one any more.
    pub(crate) fn restarted(&mut self, member: u64, boot: u64) {
        self.member = member;
        self.boot = boot;
        self.waiting.clear();
    }

    pub(crate) fn proposed(&mut self, proposal: &Proposal) {
        let Proposal { id, caller, command, .. } = proposal.clone();
        self.waiting.insert(id.counter, (caller, command));
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The highest revision that a client was told.
    pub(crate) fn newest(&self) -> i64 {
        self.newest
    }

    pub(crate) fn completed(
        &mut self,
        completion: &ProposalOutcome,
        history: &History,
        reader: &Reader,
    ) -> Verdict {
        let counter = completion.counter;
        let asked = self.waiting.remove(&counter);
        let (caller, command) =
            asked.ok_or_else(|| Finding(format!("{counter} is answered and does not wait")))?;
        let id = ProposalId { member: self.member, boot: self.boot, counter };
        let decided = history.decided(id);
        match (&completion.outcome, decided) {
            (Outcome::Unavailable(_), None) => Ok(()),
            (Outcome::Unavailable(why), Some(_)) => {
                Err(Finding(format!("{id:?} is refused ({why}) and committed")))
            }
            (Outcome::Decided { .. }, None) => {
                Err(Finding(format!("{id:?} is answered and not in the log")))
            }
            (Outcome::Decided { result, revision, .. }, Some(decided)) => {
                same("the caller in the log", &decided.proposal.caller, &caller)?;
                same("the command in the log", &decided.proposal.command, &command)?;
                let received =
                    match result {
                        Ok(response) => Ok(client_response(response, reader)
                            .map_err(|it| Finding(it.to_string()))?),
                        Err(rejection) => Err(*rejection),
                    };
                same(
                    format_args!(
                        "the answer to {command:?} of {caller:?}, and the revision after it"
                    ),
                    &(&received, *revision),
                    &(&decided.result, decided.revision),
                )?;
                self.acknowledge(id, decided)
            }
        }
    }

    /// After a restart everything acknowledged is where it was.
    pub(crate) fn check_kept(&self, history: &History) -> Verdict {
        for (&(boot, counter), &(index, revision)) in &self.acknowledged {
            let kept = history.decided(ProposalId { member: self.member, boot, counter });
            let kept = kept.map(|decided| (decided.index, decided.revision));
            same("an acknowledged write", &kept, &Some((index, revision)))?;
        }
        Ok(())
    }

    fn acknowledge(&mut self, id: ProposalId, decided: &Decided) -> Verdict {
        require(decided.index > self.last_index, || format!("{id:?} is answered out of order"))?;
        self.last_index = decided.index;
        self.newest = self.newest.max(decided.revision);
        self.acknowledged.insert((id.boot, id.counter), (decided.index, decided.revision));
        if decided.result.as_ref().is_ok_and(ClientResponse::has_written) {
            let other = self.authors.insert(decided.revision, id);
            let revision = decided.revision;
            require(other.is_none(), || format!("{id:?} and {other:?} share revision {revision}"))?;
        }
        Ok(())
    }
}
