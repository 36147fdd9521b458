//! [`Replica`](replica::Replica), which the consensus thread drives. `replica.rs` defines its
//! fields, and `iteration.rs` the order of its work. Each of the other files contains the replica's
//! methods for one subject, except `packet_fields.rs`, which has the types for `packets.rs`.

mod apply;
mod consistency;
mod full_disk;
mod iteration;
pub(super) mod job;
mod outcomes;
mod packet_fields;
mod packets;
mod publishing;
pub(super) mod replica;
mod stored_log;
mod submit;
mod ticks;
mod truncation;
