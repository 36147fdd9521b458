//! TLS on the client port and the peer port: the files, the decision whom to trust, and the
//! resulting connections. `docs/design/security.md#tls` explains the design, and `server/net/`
//! accepts the connections.
//!
//! `files.rs` reads certificates and keys, and `credentials.rs` builds the rustls configurations
//! from them. rustls calls `verifier.rs`, which verifies certificates with `x509/`. A [`Port`]
//! holds the credentials in use. When the files change, the port gets new credentials, and ends
//! each [`Connection`] whose certificate is no longer trusted. `check.rs` checks the files without
//! starting a port.

mod address;
mod check;
mod connection;
mod credentials;
mod files;
mod outgoing;
mod port;
mod reasons;
mod reload;
mod self_signed;
mod server_name;
mod verifier;
mod x509;

pub use check::{Findings, check};
pub use connection::{Connection, Socket};
pub use credentials::Expiry;
pub use outgoing::Outgoing;
pub use port::ConnectError;
pub use port::{Port, Side};
pub use port::{install, port};
pub use reasons::reason;
pub use reload::Reloader;
pub use server_name::{HelloFilter, unmasked};
pub use x509::{Certificate, Refusal, Role, Trust};

#[cfg(test)]
mod tests;
