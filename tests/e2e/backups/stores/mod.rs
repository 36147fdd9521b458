//! Backups to object stores over HTTP: to a mock that fails on request, and to other projects'
//! servers. All listen on loopback, and every program gets credentials.

mod buckets;
mod clocks;
mod faults;
mod histories;
mod identities;
mod listings;
mod sample;
mod servers;
mod waits;

use metastore_tests::backups::{mock, remote};
