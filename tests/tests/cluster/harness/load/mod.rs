//! Clients that work all the time at every member. Their requests and responses go to the checkers
//! of the simulation ([`metastore_tests::checkers`]).

mod leases;
mod mix;
mod run;
mod session;
mod watches;

pub(crate) use run::{Load, Totals};
