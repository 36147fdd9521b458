//! The JSON gateway: etcd's RPCs as POST requests below `/v3/` (docs/reference/gateway.md).
//!
//! The gateway only translates between JSON and gRPC calls, so rights, limits, metrics and traces
//! need no code here. `api/wire/json/` converts the messages.
//!
//! ```text
//!  POST or websocket ──► JsonRequests ──► handler ──► gRPC's frames ──► Answers ──► client
//! ```

mod answers;
mod call;
mod errors;
pub mod frames;
mod routes;
mod serve;
mod websocket;

pub(in crate::api) use call::Exchange;
pub(super) use errors::{ErrorForm, response as error};
pub use routes::is_gateway_path;
pub(super) use serve::serve;
