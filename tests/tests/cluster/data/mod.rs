//! Data that is restored or has no space, and the metrics of its replication.

mod copies;
mod disks;
mod metrics;
mod quotas;
mod recoveries;
mod restores;
mod stored_urls;
