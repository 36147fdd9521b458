//! Builds a store from a backup and the log that was uploaded after it (`fetch.rs`), and verifies
//! that backups can be restored (`verify.rs`). `new_store.rs` writes and checks the backup's files,
//! and `log_replay.rs` applies the log.
//!
//! The crate `metastore_backups` defines the objects, and chooses those that are needed for the
//! requested time or revision. All functions of this module block.

mod command;
mod fetch;
mod log_replay;
mod new_store;
mod source;
mod verify;

pub use command::{Command, command_line};
pub use fetch::{Fetched, Mode, fetch};
pub use metastore_backups::Until;
pub use new_store::Observer;
pub use source::{BackupSource, download, fault, highest_revision, is_object, is_timeline};
pub use verify::{VerificationReport, VerifiedCluster, verify};
