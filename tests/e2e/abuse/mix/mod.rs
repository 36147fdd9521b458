//! A random mix of abuse against a member of the default pod's size, to find bugs that no other
//! test names.
//!
//! The seed makes a plan of rounds. Beside them a few quiet clients put and get keys, and after
//! each round core is checked. `make abuse SECONDS=…` runs it for longer than CI does, and
//! `METASTORE_TESTS_SEED=…` runs the same plan again; what core is doing at each moment may differ.

mod checker;
mod plan;
mod quiet;
mod rounds;
mod run;
