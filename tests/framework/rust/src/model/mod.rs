//! What a store must return, as simple code: it keeps a map of all keys for every revision.
//!
//! Tests compare the replica and the real binaries with it, on random histories. It shares the
//! types of commands and refusals with core, and none of its rules: it is slow and obvious where
//! core is fast. The behaviour is that of etcd's `server/etcdserver/txn` and `server/storage/mvcc`.

pub mod convert;
mod reads;
mod rights;
mod store;
mod users;

pub use reads::{State, select};
pub use store::{Change, Model};
pub use users::{Auth, ROOT, Role, Token, User, wire};
