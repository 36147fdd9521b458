//! Consensus over a log and a configuration that any bytes may have come from: it opens and runs,
//! or says what is damaged (`core/src/raft/driver.rs`, `core/src/raft/log/cached.rs`).
//!
//! Input: applied index, term, vote, commit, base index and base term (8 bytes each); the
//! configuration's length (1) and bytes; then entries: kind (1), term (8), length (1), data.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use metastore_core::raft::log::memory::MemoryLog;
use metastore_core::raft::{
    Driver, DriverConfig, HardState, LogEntry, LogStore, LogWrite, Stored, payload,
};
use metastore_fuzz::Input;

const MEMBER: u64 = 1;
const ITERATIONS_MAX: usize = 50;

fuzz_target!(|data: &[u8]| {
    let mut input = Input::new(data);
    let Some([applied, term, vote, commit, base_index, base_term]) = input.numbers() else {
        return;
    };
    let Some(configuration) = input.short_bytes() else { return };
    // Half of the inputs have a stored lineage: their last bytes.
    let lineage = data.rchunks(40).next().filter(|_| vote % 2 == 0).unwrap_or_default();
    // Entries come without gaps: `Contents::add` sees to that.
    let mut entries = Vec::new();
    while let (Some(kind), Some([term]), Some(data)) =
        (input.byte(), input.numbers(), input.short_bytes())
    {
        let Some(index) = base_index.checked_add(entries.len() as u64 + 1) else { return };
        entries.push(LogEntry { index, term, kind, data: Bytes::copy_from_slice(data) });
    }
    let mut log = MemoryLog::starting_at(base_index, base_term);
    let hard_state = HardState { term, vote, commit };
    log.append(&LogWrite { entries, hard_state }).expect("memory takes it");
    let config = DriverConfig { member: MEMBER, election_ticks: 10 };
    let stored = Stored { applied, configuration, lineage };
    let Ok(mut driver) = Driver::open(config, Box::new(log), stored) else {
        return;
    };
    for _ in 0..ITERATIONS_MAX {
        driver.tick();
        let Ok(iteration) = driver.begin() else { return };
        if driver.finish(true, &mut |_| ()).is_err() {
            return;
        }
        for entry in iteration.into_iter().flat_map(|iteration| iteration.committed) {
            if payload::decode(entry.payload).is_err() {
                return;
            }
            driver.applied_to(entry.index);
        }
    }
});
