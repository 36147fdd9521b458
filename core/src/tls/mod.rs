//! TLS on both ports: the files, who is trusted, and the connection that results.
//! docs/design/tls.md has the reasons, and `server/net/` accepts the connections.
//!
//! `files.rs` reads what `credentials.rs` turns into the configurations of rustls. Their verifier
//! (`verifier.rs`) asks `trust.rs`. A [`Port`] has the credentials in use, replaces them when the
//! files change, and ends each [`Connection`] that the new ones refuse.

mod address;
mod certificate;
mod connection;
mod credentials;
mod files;
mod lenient;
mod port;
mod ports;
mod reload;
mod self_signed;
mod trust;
mod verifier;

pub use connection::{Connection, Socket};
pub use credentials::Expiry;
pub use port::{Port, Side};
pub use ports::{install, port};
pub use reload::Reloader;
pub use verifier::reason;

#[cfg(test)]
mod tests;
