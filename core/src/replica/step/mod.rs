//! [`Replica`](replica::Replica), which the consensus thread steps. `replica.rs` has its fields and
//! the order of an iteration. Each other file has its methods for one subject.

mod apply;
mod consistency;
mod full_disk;
pub(super) mod job;
mod packets;
mod publishing;
pub(super) mod replica;
mod stored_log;
mod submit;
mod ticks;
mod truncation;
