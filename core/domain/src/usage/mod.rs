//! Measures which key prefixes occupy the store, in bounded memory (`docs/design/usage.md`).
//!
//! `names.rs` divides a key into prefixes. A [`Census`] adds up the sizes of all rows, and a
//! [`WriteSample`] estimates how often keys are written.

mod census;
pub mod names;
mod writes;

pub use census::{Census, Group, Query, Size, Sizes};
pub use writes::{Rate, WriteSample};
