//! Plain HTTP on the client port: health, probes, metrics, version and the JSON gateway, on etcd's
//! paths. docs/concepts/compatibility.md lists them.

mod access;
pub mod gateway;
mod probes;
mod response;
mod serve;

pub(super) use access::is_call_of_foreign_page;
pub(super) use response::dated;
pub(super) use serve::{refusal, serve};
