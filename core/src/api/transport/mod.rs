//! How this member reaches the other members: addresses, connections and outgoing queues.

pub(crate) mod backoff;
mod claims;
pub(crate) mod dial;
pub(super) mod known;
pub(super) mod outbox;
pub(super) mod peer;
pub mod peer_errors;
pub(crate) mod peer_facts;
pub(super) mod peers;
pub(super) mod pending;
pub(super) mod protocol;
pub(super) mod reach;
pub(super) mod stall;

pub(crate) use dial::with_cause;
pub use dial::{RESPONSE_TIMEOUT, call_with_timeout, dial, handshake};
pub use known::{may_lead_to_original_cluster, member_list};
pub use peer::Peer;
pub use peers::Peers;
pub use pending::{CallerStream, PendingConnections};
pub(crate) use protocol::check_release;
pub use protocol::{UNCONFIRMED, WINDOW};
