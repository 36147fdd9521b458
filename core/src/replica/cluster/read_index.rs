//! Batches ReadIndex requests, and decides when linearizable reads may run. Once the index that
//! raft returns is applied, the store contains every write that was acknowledged before the read
//! began.
//!
//! One ReadIndex request is in flight at a time. It covers all reads that began before it was sent,
//! which on the leader includes the reads of other members. So a quorum is asked once per round
//! trip, however many clients read. With up to three voters, the leader answers a voter's request
//! at once, without this queue, because the two form a quorum (`handle_follower_packet` in
//! `replica/step/packets.rs`).

use metastore_messages::peer::ReadIndex;

/// What waits for the response to a ReadIndex request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A round (a batch of reads) of this member, identified by its number.
    Read(u64),
    /// The ReadIndex request of another member.
    Member { id: u64, request: u64 },
}

/// The request that awaits a response, with the term and the time at which it was sent.
#[derive(Debug)]
struct InFlight {
    term: u64,
    at_ms: i64,
    requesters: Vec<Asked>,
}

/// A requester for which a request was sent.
#[derive(Debug)]
struct Asked {
    requester: Requester,
    /// The number of the first request that was sent after the requester arrived. The response to
    /// that request, or to any retry of it, serves the requester.
    first_request: u64,
}

/// A round of reads that waits until its read index is applied.
#[derive(Debug)]
struct IndexedRound {
    round: u64,
    index: u64,
}

#[derive(Debug)]
pub(crate) struct ReadIndexQueue {
    /// The requesters that arrived after the request in flight. The next request is for them.
    waiting: Vec<Requester>,
    in_flight: Option<InFlight>,
    indexed: Vec<IndexedRound>,
    /// All requests of this process have numbers above this one.
    number_base: u64,
    /// The number of the newest request.
    newest_number: u64,
    /// After this time without a response, the request is sent again, under a new number: with the
    /// same number, the raft library would count late responses to the first request for the retry.
    timeout_ms: i64,
}

impl ReadIndexQueue {
    /// Creates an empty queue, whose request numbers begin after `number_base`. That value must
    /// differ at each start, because a response to an earlier process of this member may still
    /// arrive.
    pub(crate) fn new(number_base: u64, timeout_ms: i64) -> Self {
        Self {
            waiting: Vec::new(),
            in_flight: None,
            indexed: Vec::new(),
            number_base,
            newest_number: number_base,
            timeout_ms,
        }
    }

    /// Queues a requester for the next request. Another member sends one request at a time, so its
    /// new request replaces any earlier one that still waits.
    pub(crate) fn add(&mut self, requester: Requester) {
        if let Requester::Member { id: new, .. } = requester {
            self.waiting.retain(|it| !matches!(it, Requester::Member { id, .. } if *id == new));
        }
        self.waiting.push(requester);
    }

    /// Begins a request for all waiting requesters, and returns its number. The caller must send
    /// it. Returns `None` if nothing waits, or if a request is still in flight. A request counts as
    /// lost after the timeout or a change of term.
    pub(crate) fn next(&mut self, term: u64, now_ms: i64) -> Option<u64> {
        if let Some(in_flight) = &self.in_flight {
            let has_timed_out = now_ms.saturating_sub(in_flight.at_ms) > self.timeout_ms;
            let is_lost = in_flight.term != term || has_timed_out;
            if !is_lost {
                return None;
            }
        }
        // The requesters of a lost request are carried over to the new one.
        let mut requesters = match self.in_flight.take() {
            Some(lost) => lost.requesters,
            None => Vec::new(),
        };
        if requesters.is_empty() && self.waiting.is_empty() {
            return None;
        }
        self.newest_number += 1;
        let first_request = self.newest_number;
        let arrived = self.waiting.drain(..);
        requesters.extend(arrived.map(|requester| Asked { requester, first_request }));
        self.in_flight = Some(InFlight { term, at_ms: now_ms, requesters });
        Some(self.newest_number)
    }

    /// Handles the response `index` to the request `number`. Returns the responses to send to other
    /// members, each with the id of its receiver. A response to a request that was considered lost
    /// counts too, because on a slow network every response may be late.
    pub(crate) fn complete(&mut self, number: u64, index: u64) -> Vec<(u64, ReadIndex)> {
        let mut responses = Vec::new();
        // Ignores responses to requests from before a restart, because their index may be too old,
        // and to the requests that only confirm the leadership (`replica/lease/right.rs`).
        let is_of_this_process = self.number_base < number && number <= self.newest_number;
        if !is_of_this_process {
            return responses;
        }
        let Some(in_flight) = &mut self.in_flight else { return responses };
        let served: Vec<_> =
            in_flight.requesters.extract_if(.., |asked| asked.first_request <= number).collect();
        if in_flight.requesters.is_empty() {
            self.in_flight = None;
        }
        for Asked { requester, .. } in served {
            match requester {
                Requester::Read(round) => self.indexed.push(IndexedRound { round, index }),
                Requester::Member { id, request } => {
                    // The peer protocol calls the number of a request `question`.
                    responses.push((id, ReadIndex { question: request, index }));
                }
            }
        }
        responses
    }

    /// Drops all requesters except this member's own reads, because this member is not the leader.
    /// Other members will ask the new leader.
    pub(crate) fn retain_local_reads(&mut self) {
        let is_local_read = |requester: &Requester| matches!(requester, Requester::Read(_));
        self.waiting.retain(is_local_read);
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.requesters.retain(|asked| is_local_read(&asked.requester));
        }
    }

    /// Moves the rounds whose read index is applied to `ready`.
    pub(crate) fn take_ready(&mut self, applied: u64, ready: &mut Vec<u64>) {
        for IndexedRound { round, .. } in self.indexed.extract_if(.., |it| it.index <= applied) {
            ready.push(round);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_covers_all_reads_before_it_and_none_after_it() {
        let mut read_index = ReadIndexQueue::new(100, 50);
        assert_eq!(read_index.next(1, 0), None);
        read_index.add(Requester::Read(1));
        read_index.add(Requester::Member { id: 7, request: 33 });
        assert_eq!(read_index.next(1, 0), Some(101));
        read_index.add(Requester::Read(2));
        assert_eq!(read_index.next(1, 10), None, "one is in flight");
        let responses = read_index.complete(101, 9);
        assert_eq!(responses, [(7, ReadIndex { question: 33, index: 9 })]);
        let mut ready = Vec::new();
        read_index.take_ready(8, &mut ready);
        assert!(ready.is_empty(), "entry 9 is not applied");
        read_index.take_ready(9, &mut ready);
        assert_eq!(ready, [1]);
        assert_eq!(read_index.next(1, 20), Some(102));
    }

    /// The leader may still owe a ReadIndex response to the previous process, and its old index
    /// would let a read miss acknowledged writes.
    #[test]
    fn a_response_to_an_earlier_process_is_ignored() {
        let mut read_index = ReadIndexQueue::new(100, 50);
        read_index.add(Requester::Read(1));
        assert_eq!(read_index.next(1, 0), Some(101));
        for earlier in [7, 100, 102, 5000] {
            read_index.complete(earlier, 3);
        }
        let mut ready = Vec::new();
        read_index.take_ready(9, &mut ready);
        assert!(ready.is_empty(), "{ready:?}");
    }

    #[test]
    fn a_request_without_a_response_is_sent_again_and_a_late_response_counts() {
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
        assert_eq!(read_index.next(2, 51), Some(3), "timed out");
        read_index.complete(2, 7);
        assert_eq!(ready(&mut read_index), [1], "read 2 came after request 2");
        read_index.complete(3, 8);
        assert_eq!(ready(&mut read_index), [2]);
        read_index.add(Requester::Read(3));
        read_index.complete(3, 8);
        assert!(ready(&mut read_index).is_empty(), "read 3 came after request 3");
    }
}
