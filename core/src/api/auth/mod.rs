//! Who calls: passwords, tokens and certificates, and the audit log. What a caller may do is
//! decided in `domain/src/auth`.
//!
//! [`Authenticator`] holds what all workers share, and a [`Remote`] what one connection has shown.
//! `api/worker/call.rs` asks both for each call, and `api/etcd/auth/` has the service Auth.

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

pub use authenticator::Authenticator;
pub use passwords::new_hash;
pub(crate) use remote::FROM_GATEWAY;
pub use remote::{Credentials, Remote, Serves};
pub use secrets::Secrets;
