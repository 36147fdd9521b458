//! Admission control: limits the resources that each client can use.
//!
//! An operator can configure rate limits (`rates.rs`). Independently of those, each client gets a
//! fair share of the proposal queue (`permits.rs`) and of the memory (`memory/`). While auth is on,
//! callers without a user are confined to a small part of that memory (`unauthenticated.rs`).

mod admission;
mod busiest;
mod capacity;
mod claims;
mod clients;
mod eviction;
mod lanes;
mod ledger;
mod limiter;
mod memory;
mod names;
mod permits;
mod rates;
mod rules;
mod unauthenticated;
mod wait_list;

pub use admission::{Admission, Reservation, TooMany};
pub use busiest::{Busiest, ClientUse};
pub use claims::{Claim, Claimed, Claims};
pub use clients::{Client, Clients, Connection};
pub use lanes::Lane;
pub use memory::{
    Budget, CALL_BYTES, Holdings, MemoryKind, Overcommit, RECEIVE_BUFFER_BYTES,
    SMALL_MESSAGE_BYTES, STALL_TIMEOUT, Share, StallTimer, Supply, Turn, connection_bytes, guarded,
};
pub use names::{Address, ClientName};
pub use permits::{Permit, Permits};
pub use rates::{AdmissionRequest, Rates};
pub use rules::{READING_TXN, RuleUse};
pub use unauthenticated::{Charge, ConnectionMemory, UnauthenticatedBudget};
pub use wait_list::Priority;
