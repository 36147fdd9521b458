//! The operator of the model, who does only what the program's messages say.

use super::{Cluster, Host, index};
use crate::rules::*;

impl Cluster {
    /// What `metastore-migrate status` advises. The operator wants to move in `direction`.
    fn status(&mut self, host: usize, direction: Direction) -> Vec<Advice> {
        let begin = vec![Advice::run(Step::Prepare(direction), Hosts::All)];
        // Only the record is needed, so a step is chosen that makes no linearizable read.
        let Some(record) = self.facts(host, Step::UndoStop).record else { return begin };
        match advice(&record, &self.facts(host, pending_step(&record))) {
            Ok(next) if next.is_empty() && !self.is_complete(direction) => begin,
            Ok(next) => next,
            Err(refusal) => self.advice_of(refusal),
        }
    }

    /// What the operator does after a refusal. Asserts that the refusal names a next step.
    fn advice_of(&self, refusal: Refusal) -> Vec<Advice> {
        // An undo on a host without etcd's data is refused without a next step, because the host
        // may have been added after the move in. The model adds no hosts, so its operator runs the
        // command that the text offers for the other case.
        if refusal.reason.contains("without it, run `metastore-migrate move-out cancel`") {
            return vec![Advice::run(Step::Cancel, Hosts::This)];
        }
        assert!(!refusal.next.is_empty(), "{refusal:?}:\n{}", self.history.join("\n"));
        refusal.next
    }

    pub(crate) fn is_complete(&self, direction: Direction) -> bool {
        let has_finished = |host: &Host| host.runs_api_server || self.route != Route::Kubeadm;
        self.running(direction.target()).len() == self.size() && self.hosts.iter().all(has_finished)
    }

    /// Acts as an operator who runs `status` on `host`, and then always follows the advice in the
    /// program's last message. Asserts that this completes the move in `direction`.
    pub(crate) fn follow_messages(&mut self, mut host: usize, direction: Direction) {
        /// After this many messages, the advice is assumed to lead in a circle.
        const MESSAGES_MAX: usize = 80;

        let mut next = self.status(host, direction);
        for _message in 0..MESSAGES_MAX {
            if next.is_empty() {
                assert!(self.is_complete(direction), "{}", self.history.join("\n"));
                return self.let_clients_write();
            }
            next = match self.follow(&next, &mut host) {
                Ok(()) => self.status(host, direction),
                Err(refusal) => self.advice_of(refusal),
            };
        }
        unreachable!("the messages lead in a circle:\n{}", self.history.join("\n"));
    }

    /// Carries out the advice, and sets `host` to the host on which the last command ran.
    fn follow(&mut self, next: &[Advice], host: &mut usize) -> Result<(), Refusal> {
        let here = *host;
        for Advice { hosts, task } in next {
            let chosen = match hosts {
                Hosts::This => vec![here],
                Hosts::All => (0..self.size()).collect(),
                Hosts::Named(names) => names.iter().map(|name| index(name)).collect(),
            };
            for each in chosen {
                *host = each;
                match task {
                    Task::Run(step) => drop(self.run(each, *step, usize::MAX)?),
                    Task::CopyExport(from) => self.copy_export(index(from), each),
                }
            }
        }
        Ok(())
    }
}
