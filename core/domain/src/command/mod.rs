//! The commands that are replicated: one for each kind of request that changes the store.
//!
//! A new command also needs an encoding for the Raft log, in
//! `proto/metastore/raft/v1/command.proto` and `raft/commands.rs`. Compiler errors point to most
//! other places that must handle it.

mod auth;
mod follow;
mod grouping;
mod kinds;
mod sizes;
mod work;

pub use auth::{Access, AuthChange, ENDED_USER, PasswordHash, Permission, TokenChange, TokenHash};
pub use follow::{Follow, KeyChange, SourcePut, SourceRevision, SourceUser, SourceUsers};
pub use kinds::{
    Command, Compare, DeleteRange, Operand, Operation, Put, Range, Relation, Sort, SortTarget,
    TXN_DEPTH_MAX, Txn,
};
pub use work::LONG_WORK;
