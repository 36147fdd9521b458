//! Deletes of any size: they take a bounded part of memory and of the disk, and a kill in their
//! middle does not keep them from being done. For clients each stays one revision.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it measured"
)]

mod compacted;
mod crowd;
mod full_volume;
mod vanished;
mod watched;
