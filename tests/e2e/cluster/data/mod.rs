//! Data that is restored or has no space, and the metrics of its replication.

mod clones;
mod copies;
mod disks;
mod lagging;
mod metrics;
mod moves;
mod quotas;
mod recoveries;
mod restores;
mod stale;
mod stored_urls;
