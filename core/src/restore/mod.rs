//! Makes a data directory of a snapshot, a backup, or the directory of a stopped etcd.

pub mod backup;
