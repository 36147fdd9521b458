//! The versions of etcd that clients are told. Clients choose by them which parts of the API they
//! use.

/// The release whose API is served.
pub const SERVER: &str = "3.7.1";
/// Major and minor version of the cluster.
pub const CLUSTER: &str = "3.7";
/// The storage format that etcd would have.
pub const STORAGE: &str = "3.7.0";
