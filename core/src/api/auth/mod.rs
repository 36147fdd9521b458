//! Authentication by passwords, tokens and certificates, and the audit log. Authorization is
//! decided in `domain/src/auth`.
//!
//! [`Authenticator`] holds the state that all worker threads share, and a [`Remote`] holds the
//! credentials that one connection has presented. `api/worker/call.rs` uses both to identify each
//! call. The gRPC service Auth is in `api/etcd/auth/`.

pub mod audit;
mod authenticator;
mod hashers;
pub mod jwt;
mod jwt_keys;
pub mod passwords;
mod remote;
mod secrets;
pub mod simple;
mod throttle;
mod turns;

pub use authenticator::Authenticator;
pub use passwords::new_hash;
pub(crate) use remote::FROM_GATEWAY;
pub use remote::{Credentials, Remote, Serves};
pub use secrets::Secrets;
