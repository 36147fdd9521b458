//! `metastore-core restore` and `export`, with files that the real etcd has written.

mod damage;
mod directories;
mod export;
mod files;
mod peers;
mod scripts;
mod starts;
mod targets;
