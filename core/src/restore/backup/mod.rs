//! Makes a store of a backup and of the log after it, and proves that this works.
//!
//! `metastore_backups` knows the objects, and chooses those that a moment needs. Everything
//! here blocks.

mod fetch;
mod source;
mod verify;

pub use fetch::Observer;
pub use fetch::{Fetched, Mode, fetch};
pub use metastore_backups::Until;
pub use source::{
    BackupSource, Command, command_line, download, fault, highest_revision, is_object, is_timeline,
};
pub use verify::{Proof, Verified, verify};
