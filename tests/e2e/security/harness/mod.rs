//! Servers with certificates and users, and clients with an identity.

pub(crate) mod caller;
pub(crate) mod chains;
pub(crate) mod cluster;
pub(crate) mod dial;
pub(crate) mod files;
pub(crate) mod hello;
pub(crate) mod jwt;
pub(crate) mod refusals;
pub(crate) mod server;
pub(crate) mod users;
