//! What members say to each other, on the port for peers (`proto/metastore/peer/v1/peer.proto`).
//!
//! Each member opens one stream to each other member, and sends its packets only on that stream. So
//! the packets of each direction stay in order.
//!
//! | question | file |
//! |---|---|
//! | which other members are there, and how are they reached | `peers.rs` |
//! | which packets wait for a member, and which are dropped | `outbox.rs` |
//! | how are they sent, also when the connection breaks | `link.rs` |
//! | does the member take them | `delivery.rs` |
//! | how is a connection made, and how long may a call take | `dial.rs`, `names.rs` |
//! | how large may a message be | `sizes.rs` |
//! | how does a member without data get it | `files.rs` |
//! | which files does it have from an earlier transfer | `tables.rs` |
//! | which version do they speak | `protocol.rs` |
//! | which metrics do connections have | `metrics.rs` |
//! | which callers and packets are accepted | `service.rs` |
//! | how much may a caller use before it has greeted | `guests.rs` |

mod delivery;
mod dial;
mod files;
mod guests;
mod link;
mod metrics;
mod names;
mod outbox;
mod peers;
mod protocol;
mod service;
mod sizes;
mod tables;

pub use dial::{ANSWER_TIMEOUT, REFUSED, answered, dial, meet};
pub use files::FILES_KEPT;
pub use guests::{CallerStream, Guests};
pub use link::keep as keep_link;
pub use metrics::PeerMetrics;
pub use peers::{Peer, Peers};
pub use protocol::WINDOW;
pub use service::{PeerService, hash_at};
pub use sizes::LimitedService;
pub use tables::{keep as keep_tables, list as list_tables};
