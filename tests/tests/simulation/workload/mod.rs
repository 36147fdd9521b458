//! Makes the requests of clients.

mod requests;

pub(crate) use requests::{Known, TTL_MAX, command, glance, key, query, revision, spec};
