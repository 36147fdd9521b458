//! Lost messages, late writes, slow names, strangers and proxies at the peer port, and hosts of
//! their own.

mod late_writes;
mod lost_messages;
mod namespaces;
mod proxies;
pub(crate) mod strangers;
mod uneven;
mod waits;
