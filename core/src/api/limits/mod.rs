//! Admission control. Limits what each client takes from core: by rate limits that an operator
//! configures (`rates.rs`), and by fair shares of the proposal queue (`permits.rs`) and of memory
//! (`budget.rs`). The shares also apply without any rate limit. Callers without a user have a
//! small budget of their own (`unauthenticated.rs`).

mod admission;
mod budget;
mod busiest;
mod capacity;
mod clients;
mod lanes;
mod limiter;
mod names;
mod permits;
mod rates;
mod rules;
mod unauthenticated;

pub use admission::{Admission, Reservation, TooMany};
pub use budget::{Budget, Share};
pub use busiest::{Busiest, ClientUse};
pub use clients::{Client, Clients, Connection, Held};
pub use lanes::Lane;
pub use names::{Address, ClientName};
pub use permits::{Permit, Permits};
pub use rates::{AdmissionRequest, Rates};
pub use rules::{READING_TXN, RuleUse};
pub use unauthenticated::{Charge, ConnectionMemory, UnauthenticatedBudget};
