//! The members of a cluster: its bootstrap, and which changes of membership are allowed.

pub mod admission;
pub mod bootstrap;
pub mod member;
pub mod membership;
pub mod siblings;
