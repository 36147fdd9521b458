//! The service Auth: the login, the RPCs that change users and roles, and those that read them.

pub mod changes;
pub mod login;
pub mod reads;
