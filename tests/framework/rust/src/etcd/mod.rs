//! The real etcd and its files.

pub mod files;
pub mod observed;
pub mod programs;
pub mod site;
pub mod workload;
