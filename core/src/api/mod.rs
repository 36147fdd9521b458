//! What clients reach: etcd's API and plain HTTP on the client port, and the admin API on a Unix
//! socket.
//!
//! `router.rs` finds the handler of an RPC. The handlers are in `etcd/`, a file for each service: they
//! check a message and convert it to a command. `edge.rs` gives the command to the replica and waits for
//! its outcome. What a command does to the keys is decided in `domain`, not here.
//!
//! | question | file |
//! |---|---|
//! | which RPCs are there, and which handler has each | `proto/src/rpcs.rs`, `router.rs` |
//! | what does a handler know of its call | `call.rs`, `context.rs` |
//! | how do bytes become a message | `rpc.rs`, `request_body.rs`, `framing.rs` |
//! | how does a reply become bytes | `reply.rs`, `reply_body.rs` |
//! | how does a request wait for its outcome | `edge.rs`, `waiting.rs`, `mailbox.rs` |
//! | when may a linearizable read go on | `read_rounds.rs` |
//! | how much of the member may a client take | `limits/`, `arrivals.rs`, `lines.rs` |
//! | which stage of a call took how long | `record.rs`, `slow.rs`, `traces/` |
//! | which settings are in force, and how do they change | `context.rs`, `settings.rs` |
//! | which members may join or leave the cluster, and which one leads | `members.rs` |
//! | how much time has a lease left, and how is it renewed | `leases.rs` |
//! | what is counted | `metrics.rs`, and for each RPC `rpc_metrics.rs`, `counted.rs` |
//! | what is served without gRPC | `http.rs` |
//! | what do members say to each other | `peer/` |

mod abuse;
pub mod admin;
mod arrivals;
mod call;
pub mod context;
mod counted;
pub mod durations;
pub mod edge;
pub mod etcd;
pub mod framing;
pub mod http;
pub mod leases;
pub mod limits;
pub mod lines;
mod log_throttle;
mod mailbox;
pub mod members;
pub mod metrics;
pub mod peer;
mod process_metrics;
mod read_rounds;
pub mod record;
mod register;
pub mod reply;
pub mod reply_body;
pub mod request_body;
pub mod router;
pub mod rpc;
pub mod rpc_metrics;
mod settings;
mod slow;
pub mod traces;
pub mod waiting;

pub use call::Call;
pub use context::{Context, Freed, Identity, Parts, Reclaim};
pub use edge::Edge;
pub use mailbox::Mailbox;
