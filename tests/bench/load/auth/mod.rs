//! Users: preparing them, and logins with wrong passwords.

pub(crate) mod flood;
pub(crate) mod users;
