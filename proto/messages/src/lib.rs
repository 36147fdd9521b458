//! How core, the sidecar and their clients communicate.
//!
//! - The messages and services of the `.proto` files, and the table of etcd's RPCs ([`rpcs`]).
//! - Connections: sockets with long paths ([`socket_path`]), errors of the admin socket
//!   ([`cause`]), and requests to the sidecar ([`http`]).
//! - The volume that both programs use: the names in it ([`data_dir`]), how much of it stays free
//!   ([`free_space`]), who may read the files ([`file_modes`]), and how to read a large file
//!   without delaying the raft log ([`sequential`]).
//! - [`kubernetes`]: recognises the objects that an API server stores.
//! - [`web`]: the conventions of both HTTP servers. [`web_pages`] recognises the requests of pages.
//! - Text for people: numbers ([`words`]), the usage by prefix ([`usage`]), the lines of a log
//!   ([`lines`]), and the reasons of leadership transfers.
//! - [`failpoints`]: how a test crashes or pauses core, and shrinks its limits.
//!
//! The private modules `secrets` and `transfers` only add implementations to generated types.

pub mod cause;
pub mod data_dir;
pub mod failpoints;
pub mod file_modes;
pub mod free_space;
pub mod http;
pub mod kubernetes;
pub mod lines;
pub mod rpcs;
mod secrets;
pub mod sequential;
pub mod socket_path;
mod transfers;
pub mod usage;
pub mod web;
pub mod web_pages;
pub mod words;

/// The release of etcd whose API is served.
pub const ETCD_VERSION: &str = "3.7.5";

/// A gRPC metadata key. A command such as `probe` sends it on the admin socket, so that core does
/// not mistake the command for a sidecar.
pub const FROM_COMMAND: &str = "metastore-command";

pub use generated::{
    admin, authpb, etcdserverpb, health, mvccpb, peer, replicated, source, stored, v3electionpb,
    v3lockpb,
};

/// etcd's messages and services, as an encoded `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/etcd.descriptors"));

// The modules are siblings because generated code names other packages as `super::mvccpb`.
#[allow(
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    unused_qualifications,
    reason = "generated code"
)]
mod generated {
    /// Keys with their versions, and events (`etcd/kv.proto`).
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    /// The services of etcd v3 (`etcd/rpc.proto`).
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    /// Users, roles, permissions (`etcd/auth.proto`).
    pub mod authpb {
        tonic::include_proto!("authpb");
    }
    /// Locks (`etcd/lock.proto`).
    pub mod v3lockpb {
        tonic::include_proto!("v3lockpb");
    }
    /// Elections (`etcd/election.proto`).
    pub mod v3electionpb {
        tonic::include_proto!("v3electionpb");
    }
    /// gRPC's health protocol (`etcd/health.proto`).
    pub mod health {
        tonic::include_proto!("grpc.health.v1");
    }
    /// The API between sidecar and core (`metastore/admin/v1/admin.proto`).
    pub mod admin {
        tonic::include_proto!("metastore.admin.v1");
    }
    /// What members tell each other (`metastore/peer/v1/peer.proto`).
    pub mod peer {
        tonic::include_proto!("metastore.peer.v1");
    }
    /// The API through which a standby cluster takes over from the metastore cluster that it copies
    /// (`metastore/source/v1/source.proto`).
    pub mod source {
        tonic::include_proto!("metastore.source.v1");
    }
    /// What a raft log entry holds (`metastore/raft/v1/command.proto`).
    pub mod replicated {
        tonic::include_proto!("metastore.raft.v1");
    }
    /// The stored rows of users, roles and tokens (`metastore/store/v1/auth.proto`).
    pub mod stored {
        tonic::include_proto!("metastore.store.v1");
    }
}
