//! What members say to each other, on the port for peers (`proto/metastore/peer/v1/peer.proto`).
//!
//! Each member opens one stream to each other member, and sends its packets only on that stream. So
//! the packets of each direction stay in order.
//!
//! | question | file |
//! |---|---|
//! | which other members are there, and how are they reached | `api/transport/peers.rs` |
//! | which packets wait for a member, and which are dropped | `api/transport/outbox.rs` |
//! | how are they sent, also when the connection breaks | `link.rs` |
//! | does the member take them | `api/transport/delivery.rs` |
//! | how is a connection made, and how long may a call take | `api/transport/dial.rs`, `api/transport/names.rs` |
//! | how large may a message be | `sizes.rs` |
//! | how does a member without data get it | `snapshot.rs` |
//! | which version do they speak | `api/transport/protocol.rs` |
//! | which metrics do connections have | `api/telemetry/peer_metrics.rs` |
//! | which callers and packets are accepted | `service.rs` |
//! | how much may a caller use before it has greeted | `api/transport/pending.rs` |

mod link;
mod service;
mod sizes;
mod snapshot;

pub use link::keep as keep_link;
pub use service::{PeerService, hash_at};
pub use sizes::LimitedService;
pub use snapshot::FILES_KEPT;
