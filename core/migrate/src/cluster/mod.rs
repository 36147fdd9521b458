//! Calls over the network: `client.rs` reaches this host's member, and `probe.rs` the others.

mod client;
mod probe;
mod runtime;

pub(crate) use client::Client;
pub(crate) use probe::{
    etcd_cluster_ids, look_at_client_ports, look_at_members, look_at_port, look_at_self,
};
