//! Calls over the network. `client.rs` calls the etcd API of this host's member, and `probe.rs`
//! finds out which server runs at a member's ports.

mod client;
mod probe;
mod runtime;

pub(crate) use client::Client;
pub(crate) use probe::{
    etcd_cluster_ids, has_http_proxy, look_at_client_ports, look_at_members, look_at_port,
    look_at_self,
};
