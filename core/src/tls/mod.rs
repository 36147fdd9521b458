//! TLS on both ports: the files, who is trusted, and the connection that results.
//! docs/design/security.md#tls has the reasons, and `server/net/` accepts the connections.
//!
//! `files.rs` reads what `credentials.rs` turns into the configurations of rustls. Their verifier
//! (`verifier.rs`) asks `x509/`. A [`Port`] has the credentials in use, replaces them when the
//! files change, and ends each [`Connection`] that the new ones refuse. `check.rs` checks the
//! files without starting a port.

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

pub use check::check;
pub use connection::{Connection, Socket};
pub use credentials::Expiry;
pub use outgoing::Outgoing;
pub use port::ConnectError;
pub use port::{Port, Side};
pub use port::{install, port};
pub use reasons::reason;
pub use reload::Reloader;
pub use server_name::{Hellos, unmasked};
pub use x509::{Certificate, Refusal, Role, Trust};

#[cfg(test)]
mod tests;
