//! Serves clients whose `:authority` is no host and port.
//!
//! etcd never reads that header, and some clients put a list of endpoints or a path into it: Go's
//! client 3.5.0, and gRPC's C core. The crate h2 resets each such call. So core looks at the first
//! headers of a connection. If h2 would refuse their authority, all headers of that connection are
//! encoded anew without it. Any other connection goes to h2 unchanged from there on.

mod fields;
pub(super) mod reader;
pub(crate) mod rewriter;
