//! Encodes the identity of the client on whose behalf a member sends a request to the leader, so
//! that the leader can check the client's rights.

use metastore_domain::auth::Caller;
use metastore_messages::peer::Client;

/// Returns `None` if the member itself is the caller.
pub fn to_wire(caller: &Caller) -> Option<Client> {
    caller.as_client().map(|(user, auth_revision)| Client { user: user.to_owned(), auth_revision })
}

/// A request without a client runs with the rights of a member.
pub fn from_wire(client: Option<&Client>) -> Caller {
    client.map_or(Caller::Member, |client| Caller::client(&client.user, client.auth_revision))
}
