//! Limits what each client takes from core: by rate limits that an operator configures, and by fair
//! shares of the queue and of memory. The shares also apply without any rate limit.
//!
//! | question | file |
//! |---|---|
//! | which client is it, and how much does it ask for | `clients.rs`, `busiest.rs` |
//! | how fast may calls come under one rule | `rate.rs` |
//! | which rules hold for a call, and what do they decide together | `rules.rs` |
//! | what does a call get: its turn, now or later, or a refusal | `turn.rs` |
//! | how does a call wait for its turn | `rates.rs` |
//! | how much of the queue to consensus may one client fill | `places.rs` |
//! | how much memory may requests and answers take | `budget.rs` |

mod budget;
mod busiest;
mod clients;
mod places;
mod rate;
mod rates;
mod rules;
mod turn;

pub use budget::{Budget, Share};
pub use busiest::{Busiest, ClientUse};
pub use clients::{Address, Client, Clients, Connection, Held};
pub use places::{Place, Places};
pub use rates::{Asked, Rates};
pub use rules::{READING_TXN, RuleUse};
pub use turn::{Reservation, TooMany, Turn};
