//! Clients that work all the time at every member. Their requests and responses go to the checkers
//! of the simulation ([`crate::checkers`]).

mod errors;
mod impatient;
mod leases;
mod locks;
mod mix;
mod renewals;
mod run;
mod session;
mod shared;
mod watches;

pub use impatient::Impatient;
pub use run::{Chaos, Load, Totals};
