//! Builds the header of etcd's responses.
//!
//! As in etcd, the header contains the term of the last applied entry. Clients recognise a stale
//! member by this term, so the term must not be newer than the data in the response.

use metastore_messages::etcdserverpb::ResponseHeader;

use crate::api::worker::context::Context;

/// Captures the current term, and returns a function that builds the header for a revision. Call
/// this before a read that may be stale, and call the returned function with the revision that was
/// read.
pub fn before_read(context: &Context) -> impl Fn(i64) -> ResponseHeader + Copy + use<> {
    let cluster_id = context.identity.cluster_id;
    let member_id = context.identity.member_id;
    let raft_term = context.replica.status.applied_term();
    move |revision| ResponseHeader { cluster_id, member_id, revision, raft_term }
}

/// A header with the revision to which the response belongs.
pub fn at(context: &Context, revision: i64) -> ResponseHeader {
    before_read(context)(revision)
}

/// A header with the newest revision, for a response that belongs to no particular revision.
pub fn now(context: &Context) -> ResponseHeader {
    let header = before_read(context);
    header(context.replica.status.visible_revision())
}
