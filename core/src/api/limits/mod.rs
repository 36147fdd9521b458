//! Limits what each client takes from core: by rate limits that an operator configures, and by fair
//! shares of the queue and of memory. The shares also apply without any rate limit.
//!
//! | question | file |
//! |---|---|
//! | which client is it, and how much does it ask for | `clients.rs`, `busiest.rs` |
//! | how fast may calls come under one rule | `limiter.rs` |
//! | which rules hold for a call, and what do they decide together | `rules.rs` |
//! | what does a call get: its turn, now or later, or a refusal | `admission.rs` |
//! | how does a call wait for its turn | `rates.rs` |
//! | how much of the queue to consensus may one client fill | `permits.rs` |
//! | how much memory may requests and answers take | `budget.rs` |

mod admission;
mod budget;
mod busiest;
mod clients;
mod limiter;
mod permits;
mod rates;
mod rules;

pub use admission::{Admission, Reservation, TooMany};
pub use budget::{Budget, Share};
pub use busiest::{Busiest, ClientUse};
pub use clients::{Address, Client, Clients, Connection, Held};
pub use permits::{Permit, Permits};
pub use rates::{Asked, Rates};
pub use rules::{READING_TXN, RuleUse};
