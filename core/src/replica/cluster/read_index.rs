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
pub(crate) enum Asker {
    /// A round of reads of this member.
    Read(u64),
    /// The question of another member.
    Member { id: u64, question: u64 },
    /// This member does not know whether it still leads.
    Doubt,
}

#[derive(Debug)]
struct Asked {
    term: u64,
    at_ms: i64,
    /// Each with the number of the first question that was asked after it came.
    askers: Vec<(u64, Asker)>,
}

#[derive(Debug)]
pub(crate) struct Questions {
    /// The askers that came after the question that is under way. The next question is for them.
    waiting: Vec<Asker>,
    asked: Option<Asked>,
    /// Rounds of reads, each with its read index, that wait for that index to be applied.
    known: Vec<(u64, u64)>,
    /// All questions of this process have numbers above `first`.
    first: u64,
    issued: u64,
    /// The number of [`Asker::Doubt`] that have no answer yet.
    doubts: usize,
    /// After this time without an answer, the question is asked again, under a new number: with the
    /// same number, the raft library would count late answers to the first request for the retry.
    patience_ms: i64,
}

impl Questions {
    /// `first` must differ from start to start: an answer to an earlier process of this member may still
    /// arrive.
    pub(crate) fn new(first: u64, patience_ms: i64) -> Self {
        let (waiting, known) = (Vec::new(), Vec::new());
        Self { waiting, asked: None, known, first, issued: first, doubts: 0, patience_ms }
    }

    /// Adds a read, or another member. A member asks one question at a time, so its new question
    /// replaces any that still waits.
    pub(crate) fn add(&mut self, asker: Asker) {
        if let Asker::Member { id: new, .. } = asker {
            self.waiting.retain(|it| !matches!(it, Asker::Member { id, .. } if *id == new));
        }
        self.waiting.push(asker);
    }

    /// Requests a confirmation of the leadership, because another member may lead by now. This
    /// member renews no lease until a question from after this call has its answer.
    pub(crate) fn doubt(&mut self) {
        self.doubts += 1;
        self.add(Asker::Doubt);
    }

    pub(crate) fn has_doubt(&self) -> bool {
        self.doubts > 0
    }

    /// The number of the question to ask now; `None`: nothing waits, or a question is under way.
    pub(crate) fn next(&mut self, term: u64, now_ms: i64) -> Option<u64> {
        let is_lost = |asked: &mut Asked| {
            asked.term != term || now_ms.saturating_sub(asked.at_ms) > self.patience_ms
        };
        let mut askers = self.asked.take_if(is_lost).map_or_else(Vec::new, |lost| lost.askers);
        if self.asked.is_some() || askers.is_empty() && self.waiting.is_empty() {
            return None;
        }
        self.issued += 1;
        askers.extend(self.waiting.drain(..).map(|asker| (self.issued, asker)));
        self.asked = Some(Asked { term, at_ms: now_ms, askers });
        Some(self.issued)
    }

    /// The answer to a question. Returns what to tell other members. A late answer counts, too: on a slow
    /// network all answers may be late.
    pub(crate) fn answered(&mut self, number: u64, index: u64) -> Vec<(u64, ReadIndex)> {
        let mut members = Vec::new();
        // Ignores answers to questions from before a restart: their index may be too old.
        let is_own = self.first < number && number <= self.issued;
        let Some(asked) = self.asked.as_mut().filter(|_| is_own) else { return members };
        let answered: Vec<_> = asked.askers.extract_if(.., |(first, _)| *first <= number).collect();
        if asked.askers.is_empty() {
            self.asked = None;
        }
        for (_, asker) in answered {
            match asker {
                Asker::Read(read) => self.known.push((read, index)),
                Asker::Member { id, question } => members.push((id, ReadIndex { question, index })),
                Asker::Doubt => self.doubts -= 1,
            }
        }
        members
    }

    /// Keeps only this member's reads, because it does not lead. Other members ask the new leader.
    pub(crate) fn forget_members(&mut self) {
        self.doubts = 0;
        let is_own = |asker: &Asker| matches!(asker, Asker::Read(_));
        self.waiting.retain(is_own);
        if let Some(asked) = &mut self.asked {
            asked.askers.retain(|(_, asker)| is_own(asker));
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
        let mut questions = Questions::new(100, 50);
        assert_eq!(questions.next(1, 0), None);
        questions.add(Asker::Read(1));
        questions.add(Asker::Member { id: 7, question: 33 });
        assert_eq!(questions.next(1, 0), Some(101));
        questions.add(Asker::Read(2));
        assert_eq!(questions.next(1, 10), None, "one is under way");
        let told = questions.answered(101, 9);
        assert_eq!(told, [(7, ReadIndex { question: 33, index: 9 })]);
        let mut ready = Vec::new();
        questions.take_ready(8, &mut ready);
        assert!(ready.is_empty(), "entry 9 is not applied");
        questions.take_ready(9, &mut ready);
        assert_eq!(ready, [1]);
        assert_eq!(questions.next(1, 20), Some(102));
    }

    #[test]
    fn an_answer_to_an_earlier_process_counts_for_nothing() {
        let mut questions = Questions::new(100, 50);
        questions.add(Asker::Read(1));
        assert_eq!(questions.next(1, 0), Some(101));
        for earlier in [7, 100, 102, 5000] {
            questions.answered(earlier, 3);
        }
        let mut ready = Vec::new();
        questions.take_ready(9, &mut ready);
        assert!(ready.is_empty(), "{ready:?}");
    }

    #[test]
    fn a_question_without_an_answer_is_asked_again_and_a_late_answer_counts() {
        let mut questions = Questions::new(0, 50);
        let ready = |questions: &mut Questions| {
            let mut ready = Vec::new();
            questions.take_ready(9, &mut ready);
            ready
        };
        questions.add(Asker::Read(1));
        assert_eq!(questions.next(1, 0), Some(1));
        assert_eq!(questions.next(2, 0), Some(2), "another leader");
        questions.add(Asker::Read(2));
        assert_eq!(questions.next(2, 51), Some(3), "no answer for long");
        questions.answered(2, 7);
        assert_eq!(ready(&mut questions), [1], "read 2 came after question 2");
        questions.answered(3, 8);
        assert_eq!(ready(&mut questions), [2]);
        questions.add(Asker::Read(3));
        questions.answered(3, 8);
        assert!(ready(&mut questions).is_empty(), "read 3 came after question 3");
    }

    #[test]
    fn an_answer_from_before_a_second_pause_does_not_end_the_doubt() {
        let mut questions = Questions::new(100, 50);
        questions.doubt();
        assert_eq!(questions.next(1, 0), Some(101));
        questions.doubt();
        questions.answered(101, 9);
        assert!(questions.has_doubt());
        assert_eq!(questions.next(1, 10), Some(102));
        questions.answered(102, 9);
        assert!(!questions.has_doubt());
    }
}
