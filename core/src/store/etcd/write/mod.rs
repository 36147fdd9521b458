//! Writes a snapshot file of etcd.
