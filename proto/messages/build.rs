//! Generates the types and services of the `.proto` files into `OUT_DIR`, without protoc.
//!
//! Clients are generated for all services, because tests and tools use them. Servers are generated
//! only for the admin API and the peer protocol, because core implements etcd's services with its
//! own handlers.

use std::error::Error;
use std::path::Path;

use prost::Message;
use tonic_prost_build::{Builder, configure};

/// The directory that the names of the `.proto` files are relative to.
const INCLUDE: &str = "..";
const ETCD: [&str; 6] = [
    "etcd/kv.proto",
    "etcd/auth.proto",
    "etcd/rpc.proto",
    "etcd/lock.proto",
    "etcd/election.proto",
    "etcd/health.proto",
];
const RAFT: &str = "metastore/raft/v1/command.proto";
const STORE: &str = "metastore/store/v1/auth.proto";
const SOURCE: &str = "metastore/source/v1/source.proto";
const PEER: &str = "metastore/peer/v1/peer.proto";
const ADMIN: &str = "metastore/admin/v1/admin.proto";
const FIRST_START: &str = "metastore/admin/v1/first_start.proto";
const TAKE_OVER: &str = "metastore/admin/v1/take_over.proto";
const UNDO: &str = "metastore/admin/v1/undo.proto";
/// The messages that contain a password or a token. `src/secrets.rs` implements `Debug` for them.
const WITH_SECRETS: [&str; 4] = [
    ".etcdserverpb.AuthenticateRequest",
    ".etcdserverpb.AuthenticateResponse",
    ".etcdserverpb.AuthUserAddRequest",
    ".etcdserverpb.AuthUserChangePasswordRequest",
];
/// The messages that commands and the status page print as JSON.
const AS_JSON: [&str; 4] = [
    ".metastore.admin.v1.UsageReport",
    ".metastore.admin.v1.KeyGroup",
    ".metastore.admin.v1.HotKey",
    ".metastore.admin.v1.PrefixQuota",
];
const SERDE: &str = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]";

fn main() -> Result<(), Box<dyn Error>> {
    for changed in ["build.rs", "../etcd", "../metastore"] {
        println!("cargo:rerun-if-changed={changed}");
    }
    write_etcd_descriptors()?;
    generate(ETCD.into_iter().chain([RAFT, STORE, SOURCE]), configure().build_server(false))?;
    // The peer protocol uses the messages of `facts.proto`, which it imports. They are generated
    // below, in the module `admin`.
    generate([PEER], configure().extern_path(".metastore.admin.v1", "crate::admin"))?;
    generate([ADMIN, FIRST_START, TAKE_OVER, UNDO], configure())
}

/// Writes the descriptors of etcd's API, without comments. Core converts messages to and from JSON
/// with them.
fn write_etcd_descriptors() -> Result<(), Box<dyn Error>> {
    let descriptors = Path::new(&std::env::var("OUT_DIR")?).join("etcd.descriptors");
    let mut etcd = protox::compile(ETCD, [INCLUDE])?;
    etcd.file.iter_mut().for_each(|file| file.source_code_info = None);
    std::fs::write(descriptors, etcd.encode_to_vec())?;
    Ok(())
}

/// Generates the code for `files`. Every field of the type `bytes` becomes a `Bytes`.
fn generate(
    files: impl IntoIterator<Item = &'static str>,
    builder: Builder,
) -> Result<(), Box<dyn Error>> {
    let as_json = |builder: Builder, name| builder.type_attribute(name, SERDE);
    AS_JSON
        .into_iter()
        .fold(builder, as_json)
        .bytes(".")
        .skip_debug(WITH_SECRETS)
        .compile_fds(protox::compile(files, [INCLUDE])?)?;
    Ok(())
}
