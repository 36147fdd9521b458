//! Reads the files of etcd.
