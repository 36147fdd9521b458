//! Lost messages, late writes, slow names, strangers at the peer port, and hosts of their own.

mod late_writes;
mod lost_messages;
mod namespaces;
pub(crate) mod strangers;
mod uneven;
mod waits;
