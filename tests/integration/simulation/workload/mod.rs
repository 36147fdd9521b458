//! Makes the requests of clients: [`requests`] about keys, and in some runs those of [`users`].

mod requests;
pub(crate) mod users;

pub(crate) use requests::{Known, TTL_MAX, command, glance, key, query, revision, spec};
