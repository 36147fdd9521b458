//! What clients reach: etcd's API and plain HTTP on the client port, and the admin API on a Unix
//! socket.
//!
//! `router.rs` finds the handler of an RPC. The handlers are in `etcd/`, a file for each service: they
//! check a message and convert it to a command. `worker/state.rs` gives the command to the replica and waits for
//! its outcome. What a command does to the keys is decided in `domain`, not here.
//!
//! | question | file |
//! |---|---|
//! | which RPCs are there, and which handler has each | `proto/src/rpcs.rs`, `router.rs` |
//! | what does a handler know of its call | `worker/call.rs`, `worker/context.rs` |
//! | how do bytes become a message | `grpc/rpc.rs`, `grpc/request_body.rs`, `wire/framing.rs` |
//! | how does a reply become bytes | `wire/response.rs`, `wire/response_body.rs` |
//! | how does a request wait for its outcome | `worker/state.rs`, `worker/waiting.rs`, `worker/mailbox.rs` |
//! | when may a linearizable read go on | `worker/read_rounds.rs` |
//! | how much of the member may a client take | `limits/`, `wire/partial_requests.rs`, `worker/read_pools.rs` |
//! | which stage of a call took how long | `telemetry/record.rs`, `telemetry/slow.rs`, `telemetry/traces/` |
//! | which settings are in force, and how do they change | `worker/context.rs`, `worker/settings.rs` |
//! | which members may join or leave the cluster, and which one leads | `leader/members.rs` |
//! | how much time has a lease left, and how is it renewed | `leader/leases.rs` |
//! | what is counted | `telemetry/metrics.rs`, and for each RPC `telemetry/rpc_metrics.rs`, `grpc/counted.rs` |
//! | what is served without gRPC | `http.rs` |
//! | what do members say to each other | `peer/` |

pub mod admin;
pub mod etcd;
pub mod grpc;
pub mod http;
pub mod leader;
pub mod limits;
pub mod peer;
pub mod router;
pub mod status;
pub mod telemetry;
pub mod transport;
pub mod version;
pub mod wire;
pub mod worker;

pub use worker::call::Call;
pub use worker::context::{Context, Freed, Identity, Parts, Reclaim, ReplicaHandles, Telemetry};
pub use worker::mailbox::Mailbox;
pub use worker::read_rounds::ReadRounds;
pub use worker::state::Worker;
