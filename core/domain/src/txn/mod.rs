//! Transactions. The conditions choose a branch (`compare.rs`), and all operations of that branch
//! are executed at one revision (`evaluate.rs`).

pub mod compare;
pub mod evaluate;

pub use evaluate::Context;
