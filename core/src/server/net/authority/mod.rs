//! Serves clients whose `:authority` header is not a valid host and port.
//!
//! etcd never reads that header, and some clients put a list of endpoints or a path into it: Go's
//! client 3.5.0, and gRPC's C core. The crate h2 resets every call with an invalid authority, so
//! core inspects the first header block of each connection. If h2 would refuse the authority in
//! that block, core removes invalid authorities from all header blocks of the connection. Otherwise
//! the rest of the connection passes to h2 unchanged.

mod fields;
pub(super) mod reader;
pub(crate) mod rewriter;
