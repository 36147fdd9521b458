//! What both ends of a connection between members share.

use metastore_messages::peer::Introduction;
use tonic::Status;

/// The version of the protocol. A member refuses a caller with a different version.
pub(crate) const PROTOCOL: u32 = 1;
/// The HTTP/2 flow-control window of one connection, in bytes.
pub const WINDOW: u32 = 16 << 20;
/// Why a member without a configured peer URL has no connections.
pub const UNCONFIRMED: &str = "the member has no configured peer URL and may be a copy, so it waits for \
     another member to call it at its stored URL; start the other members, and check that they list it; \
     in a copy, set METASTORE_INITIAL_CLUSTER to the URLs of the copies";

/// Refuses a member of a release before 0.4.0. Both sides log the text, and a status report keeps
/// only its first 200 characters.
pub(crate) fn unsupported_release() -> Status {
    Status::failed_precondition(
        "a member of a release before 0.4.0 is refused; upgrade all members to 0.4.0 first, or stop \
         all and start them with the new release: \
         docs/operations/upgrade-notes.md#from-an-earlier-release",
    )
}

/// Checks the release of the process that has sent `response`. That must precede a link, a
/// bootstrap and a join, because an unsupported release may fail to apply the cluster's log.
pub(crate) fn check_release(response: &Introduction) -> Result<(), Status> {
    if response.has_facts { Ok(()) } else { Err(unsupported_release()) }
}
