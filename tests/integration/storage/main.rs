//! Tests that read or write stored rows with core's library, mostly to put a real member into a
//! state that no client can cause.
//!
//! They cover damaged files, differing rows, an unfinished delete, the files that the store
//! rewrites to free space, the import of a damaged database of etcd, and the memory of an entry.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and prints what it has measured"
)]

mod apply_memory;
mod damage;
mod differing;
mod import;
mod reclaim;
mod small_files;
mod unfinished;

use metastore_core::api::status;
use metastore_tests::client::errors;

/// The harness cannot import these texts. With an outdated copy, its checkers would accept more.
#[test]
fn the_harness_knows_the_error_texts_of_core() {
    assert_eq!(errors::TIMED_OUT, status::TIMED_OUT.text);
    assert_eq!(errors::UNEXPECTED_OUTCOME, status::unexpected().message());
}
