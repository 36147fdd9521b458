//! Clients that work all the time at every member. All that they ask and see goes to the judges of the simulation
//! ([`metastore_tests::checkers`]).

mod leases;
mod mix;
mod run;
mod session;
mod watches;

pub(crate) use run::{Load, Totals};
