//! How this member reaches the other members: addresses, connections and outgoing queues.

mod claims;
pub(super) mod delivery;
pub(crate) mod dial;
pub(super) mod known;
mod names;
pub(super) mod outbox;
pub mod peer_errors;
pub(super) mod peers;
pub(super) mod pending;
pub(super) mod protocol;
pub(super) mod reach;

pub(crate) use dial::with_cause;
pub use dial::{
    RESPONSE_TIMEOUT, call_with_timeout, dial, handshake, is_of_transport, was_never_sent,
};
pub use known::{may_be_of_original, member_list};
pub use names::{DialError, DialFailure};
pub use names::{had_same_address, have_same_address, is_local};
pub use peers::{Peer, Peers};
pub use pending::{CallerStream, PendingConnections};
pub use protocol::{UNCONFIRMED, WINDOW};
