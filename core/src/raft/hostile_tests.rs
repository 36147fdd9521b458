//! A member whose peer sends anything: the process must not panic.

use metastore_messages::peer as pb;
use proptest::prelude::*;

use super::log::memory::MemoryLog;
use super::members::{self, Members};
use super::{Driver, DriverConfig, EntryData, Stored};

/// The index and the term of the entry before the first one.
const BASE: u64 = 5;

fn driver() -> Driver {
    let members = Members { voters: vec![1, 2, 3], learners: vec![4] };
    let config = DriverConfig { member: 1, election_ticks: 4 };
    let log = Box::new(MemoryLog::starting_at(BASE, 1));
    let configuration = &members::encode(&members);
    Driver::open(config, log, Stored { applied: BASE, configuration, lineage: &[] }).unwrap()
}

#[derive(Debug, Clone)]
enum Attack {
    Message(u64, pb::Message),
    Tick,
    Propose,
    Iteration,
}

fn message() -> impl Strategy<Value = pb::Message> {
    let entry = (0..8u64, prop_oneof![Just(0u32), Just(2), 0..4u32])
        .prop_map(|(term, kind)| pb::Entry { term, kind, data: bytes::Bytes::new() });
    let context = prop_oneof![
        6 => Just(&b""[..]),
        1 => Just(&b"CampaignTransfer"[..]),
        1 => Just(&b"12345678"[..]),
        1 => Just(&b"x"[..]),
    ];
    // Numbers near those that the member has.
    let number = || prop_oneof![20 => 0..12u64, 1 => any::<u64>()];
    let numbers = (0..20u32, number(), number(), number(), number(), number(), number());
    (numbers, proptest::collection::vec(entry, 0..4), any::<bool>(), context).prop_map(
        |(
            (kind, term, index, log_term, commit, commit_term, reject_hint),
            entries,
            reject,
            context,
        )| {
            let entries = if kind == 3 { entries } else { Vec::new() };
            let context = bytes::Bytes::from_static(context);
            let tenures = vec![pb::Tenure { term: log_term, first: reject_hint, checksum: kind }];
            let lineage = reject.then_some(pb::Lineage { tenures, commit });
            pb::Message {
                kind,
                term,
                index,
                log_term,
                commit,
                commit_term,
                entries,
                reject,
                reject_hint,
                context,
                lineage,
                leader_clock: None,
            }
        },
    )
}

fn step() -> impl Strategy<Value = Attack> {
    prop_oneof![
        10 => (2..6u64, message()).prop_map(|(from, message)| Attack::Message(from, message)),
        4 => Just(Attack::Tick),
        1 => Just(Attack::Propose),
        4 => Just(Attack::Iteration),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, ..ProptestConfig::default() })]

    #[test]
    fn no_message_of_a_peer_causes_a_panic(steps in proptest::collection::vec(step(), 1..60)) {
        let mut driver = driver();
        for step in steps {
            match step {
                Attack::Message(from, message) => _ = driver.step(from, message),
                Attack::Tick => _ = driver.tick(),
                Attack::Propose => {
                    let data = EntryData { changes_members: false, payload: bytes::Bytes::new() };
                    _ = driver.propose(vec![data]);
                }
                Attack::Iteration => {
                    let iteration = driver.begin().unwrap().unwrap_or_default();
                    driver.start_sync().unwrap();
                    driver.finish(false, &mut |_| {}).unwrap();
                    if let Some(last) = iteration.committed.last() {
                        driver.applied_to(last.index);
                    }
                }
            }
        }
    }
}
