//! Admission control. Limits what each client takes from core: by rate limits that an operator
//! configures (`rates.rs`), and by fair shares of the proposal queue (`permits.rs`) and of memory
//! (`memory/`). The shares also apply without any rate limit. Callers without a user have a
//! small part of that memory (`unauthenticated.rs`).

mod admission;
mod busiest;
mod capacity;
mod clients;
mod eviction;
mod lanes;
mod limiter;
mod memory;
mod names;
mod permits;
mod rates;
mod rules;
mod unauthenticated;

pub use admission::{Admission, Reservation, TooMany};
pub use busiest::{Busiest, ClientUse};
pub use clients::{Client, Clients, Connection};
pub use lanes::Lane;
pub use memory::{
    Budget, CALL_BYTES, Held, Holdings, Overcommit, RECEIVE_BUFFER_BYTES, SMALL_MESSAGE_BYTES,
    STALL_TIMEOUT, Share, StallTimer, Supply, Turn, connection_bytes, guarded,
};
pub use names::{Address, ClientName};
pub use permits::{Permit, Permits, Priority};
pub use rates::{AdmissionRequest, Rates};
pub use rules::{READING_TXN, RuleUse};
pub use unauthenticated::{Charge, ConnectionMemory, UnauthenticatedBudget};
