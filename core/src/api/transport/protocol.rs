//! Constants that both ends of a connection between members share.

/// The version of the protocol. A member refuses a caller with a different version.
pub(crate) const PROTOCOL: u32 = 1;
/// The HTTP/2 flow-control window of one connection, in bytes.
pub const WINDOW: u32 = 16 << 20;
/// Why a member without a configured peer URL has no connections.
pub const UNCONFIRMED: &str = "the member has no configured peer URL and may be a copy, so it waits for \
     another member to call it at its stored URL; start the other members, and check that they list it; \
     in a copy, set METASTORE_INITIAL_CLUSTER to the URLs of the copies";
