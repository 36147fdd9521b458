//! The settings of this process: its flags, its environment and the files that they name.

use std::ffi::OsString;
use std::sync::OnceLock;

use crate::{Input, Review};

static FLAGS: OnceLock<Vec<OsString>> = OnceLock::new();

/// Stores etcd's flags from the command line, so that every later [`review`] uses them. Only the
/// first call has an effect.
pub fn keep_flags(flags: Vec<OsString>) {
    FLAGS.get_or_init(|| flags);
}

/// Returns the stored flags, or none if [`keep_flags`] was not called.
pub fn flags() -> Vec<OsString> {
    FLAGS.get().cloned().unwrap_or_default()
}

/// Reads and checks the settings of this process, at its start or for a reload. If `lines` is
/// given, its names and values are used instead of the settings file.
pub fn review(lines: Option<Vec<(String, String)>>) -> Review {
    Input { flags: flags(), vars: std::env::vars_os().collect(), lines }.review(crate::read_file)
}
