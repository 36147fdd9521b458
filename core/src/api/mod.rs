//! The servers of a member: etcd's API and plain HTTP on the client port, the peer port, and the
//! admin API on a Unix socket.
//!
//! `router.rs` finds the handler of an RPC in `etcd/`. The handler checks the request and converts
//! it to a command, and `worker/proposals.rs` proposes the command and waits for its outcome. What
//! a command does to the keys is decided in `domain`, not here.

pub mod admin;
pub mod auth;
mod error;
pub mod etcd;
pub mod facts;
pub mod forward;
pub mod grpc;
mod hand_over;
pub mod http;
pub mod leader;
pub mod limits;
mod member_refusal;
pub mod peer;
pub mod read_pool;
pub mod router;
pub mod standby;
mod standby_metrics;
pub mod status;
pub mod take_over_calls;
pub mod telemetry;
pub mod transport;
pub mod usage;
pub mod version;
pub mod wire;
pub mod worker;

pub use error::RequestError;
pub use worker::call::Call;
pub use worker::context::{Context, Identity, Parts, ReplicaHandles, Telemetry};
pub use worker::mailbox::NewEvents;
pub use worker::proposals::AS_MEMBER;
pub use worker::read_rounds::ReadRounds;
pub use worker::reclaim::{Freed, Reclaim};
pub use worker::state::Worker;
