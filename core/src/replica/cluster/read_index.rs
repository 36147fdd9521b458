//! When linearizable reads may read. Consensus names an index (raft's read index): once that is applied, the
//! newest rows have everything that was acknowledged before the read began.
//!
//! A *question* is a request for the read index. One is under way at a time. It covers all reads
//! that began before it, on the leader also the reads of other members. So a quorum is asked once
//! per round trip, however many clients read. With up to three voters the leader answers a voter at
//! once, because the two are a quorum (`replica/step/packets.rs`, `hear_follower`).

use metastore_proto::peer::ReadIndex;

/// What waits for the answer to a question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A round of reads of this member.
    Read(u64),
    /// The question of another member.
    Member { id: u64, question: u64 },
    /// This member does not know whether it still leads.
    LeadershipCheck,
}

#[derive(Debug)]
struct Asked {
    term: u64,
    at_ms: i64,
    /// Each with the number of the first question that was asked after it came.
    requesters: Vec<(u64, Requester)>,
}

#[derive(Debug)]
pub(crate) struct ReadIndexQueue {
    /// The askers that came after the question that is under way. The next question is for them.
    waiting: Vec<Requester>,
    asked: Option<Asked>,
    /// Rounds of reads, each with its read index, that wait for that index to be applied.
    known: Vec<(u64, u64)>,
    /// All questions of this process have numbers above `first`.
    first: u64,
    issued: u64,
    /// The number of [`Requester::LeadershipCheck`] that have no answer yet.
    leadership_checks: usize,
    /// After this time without an answer, the question is asked again, under a new number: with the
    /// same number, the raft library would count late answers to the first request for the retry.
    timeout_ms: i64,
}

impl ReadIndexQueue {
    /// `first` must differ from start to start: an answer to an earlier process of this member may still
    /// arrive.
    pub(crate) fn new(first: u64, timeout_ms: i64) -> Self {
        let (waiting, known) = (Vec::new(), Vec::new());
        Self { waiting, asked: None, known, first, issued: first, leadership_checks: 0, timeout_ms }
    }

    /// Adds a read, or another member. A member asks one question at a time, so its new question
    /// replaces any that still waits.
    pub(crate) fn add(&mut self, requester: Requester) {
        if let Requester::Member { id: new, .. } = requester {
            self.waiting.retain(|it| !matches!(it, Requester::Member { id, .. } if *id == new));
        }
        self.waiting.push(requester);
    }

    /// Requests a confirmation of the leadership, because another member may lead by now. This
    /// member renews no lease until a question from after this call has its answer.
    pub(crate) fn confirm_leadership(&mut self) {
        self.leadership_checks += 1;
        self.add(Requester::LeadershipCheck);
    }

    pub(crate) fn is_confirming(&self) -> bool {
        self.leadership_checks > 0
    }

    /// The number of the question to ask now; `None`: nothing waits, or a question is under way.
    pub(crate) fn next(&mut self, term: u64, now_ms: i64) -> Option<u64> {
        let is_lost = |asked: &mut Asked| {
            asked.term != term || now_ms.saturating_sub(asked.at_ms) > self.timeout_ms
        };
        let mut requesters =
            self.asked.take_if(is_lost).map_or_else(Vec::new, |lost| lost.requesters);
        if self.asked.is_some() || requesters.is_empty() && self.waiting.is_empty() {
            return None;
        }
        self.issued += 1;
        requesters.extend(self.waiting.drain(..).map(|requester| (self.issued, requester)));
        self.asked = Some(Asked { term, at_ms: now_ms, requesters });
        Some(self.issued)
    }

    /// The answer to a question. Returns what to tell other members. A late answer counts, too: on a slow
    /// network all answers may be late.
    pub(crate) fn answered(&mut self, number: u64, index: u64) -> Vec<(u64, ReadIndex)> {
        let mut members = Vec::new();
        // Ignores answers to questions from before a restart: their index may be too old.
        let is_own = self.first < number && number <= self.issued;
        let Some(asked) = self.asked.as_mut().filter(|_| is_own) else { return members };
        let answered: Vec<_> =
            asked.requesters.extract_if(.., |(first, _)| *first <= number).collect();
        if asked.requesters.is_empty() {
            self.asked = None;
        }
        for (_, requester) in answered {
            match requester {
                Requester::Read(read) => self.known.push((read, index)),
                Requester::Member { id, question } => {
                    members.push((id, ReadIndex { question, index }))
                }
                Requester::LeadershipCheck => self.leadership_checks -= 1,
            }
        }
        members
    }

    /// Keeps only this member's reads, because it does not lead. Other members ask the new leader.
    pub(crate) fn forget_members(&mut self) {
        self.leadership_checks = 0;
        let is_own = |requester: &Requester| matches!(requester, Requester::Read(_));
        self.waiting.retain(is_own);
        if let Some(asked) = &mut self.asked {
            asked.requesters.retain(|(_, requester)| is_own(requester));
        }
    }

    /// Moves the reads whose index is applied to `ready`.
    pub(crate) fn take_ready(&mut self, applied: u64, ready: &mut Vec<u64>) {
        self.known.retain(|(read, index)| {
            let is_ready = *index <= applied;
            if is_ready {
                ready.push(*read);
            }
            !is_ready
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_stands_for_all_reads_before_it_and_for_none_after_it() {
        let mut read_index = ReadIndexQueue::new(100, 50);
        assert_eq!(read_index.next(1, 0), None);
        read_index.add(Requester::Read(1));
        read_index.add(Requester::Member { id: 7, question: 33 });
        assert_eq!(read_index.next(1, 0), Some(101));
        read_index.add(Requester::Read(2));
        assert_eq!(read_index.next(1, 10), None, "one is under way");
        let told = read_index.answered(101, 9);
        assert_eq!(told, [(7, ReadIndex { question: 33, index: 9 })]);
        let mut ready = Vec::new();
        read_index.take_ready(8, &mut ready);
        assert!(ready.is_empty(), "entry 9 is not applied");
        read_index.take_ready(9, &mut ready);
        assert_eq!(ready, [1]);
        assert_eq!(read_index.next(1, 20), Some(102));
    }

    #[test]
    fn an_answer_to_an_earlier_process_counts_for_nothing() {
        let mut read_index = ReadIndexQueue::new(100, 50);
        read_index.add(Requester::Read(1));
        assert_eq!(read_index.next(1, 0), Some(101));
        for earlier in [7, 100, 102, 5000] {
            read_index.answered(earlier, 3);
        }
        let mut ready = Vec::new();
        read_index.take_ready(9, &mut ready);
        assert!(ready.is_empty(), "{ready:?}");
    }

    #[test]
    fn a_question_without_an_answer_is_asked_again_and_a_late_answer_counts() {
        let mut read_index = ReadIndexQueue::new(0, 50);
        let ready = |read_index: &mut ReadIndexQueue| {
            let mut ready = Vec::new();
            read_index.take_ready(9, &mut ready);
            ready
        };
        read_index.add(Requester::Read(1));
        assert_eq!(read_index.next(1, 0), Some(1));
        assert_eq!(read_index.next(2, 0), Some(2), "another leader");
        read_index.add(Requester::Read(2));
        assert_eq!(read_index.next(2, 51), Some(3), "no answer for long");
        read_index.answered(2, 7);
        assert_eq!(ready(&mut read_index), [1], "read 2 came after question 2");
        read_index.answered(3, 8);
        assert_eq!(ready(&mut read_index), [2]);
        read_index.add(Requester::Read(3));
        read_index.answered(3, 8);
        assert!(ready(&mut read_index).is_empty(), "read 3 came after question 3");
    }

    #[test]
    fn an_answer_from_before_a_second_pause_does_not_end_the_doubt() {
        let mut read_index = ReadIndexQueue::new(100, 50);
        read_index.confirm_leadership();
        assert_eq!(read_index.next(1, 0), Some(101));
        read_index.confirm_leadership();
        read_index.answered(101, 9);
        assert!(read_index.is_confirming());
        assert_eq!(read_index.next(1, 10), Some(102));
        read_index.answered(102, 9);
        assert!(!read_index.is_confirming());
    }
}
