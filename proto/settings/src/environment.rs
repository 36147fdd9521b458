//! The settings of this process: its flags, its environment and the files that they name.

use std::ffi::OsString;
use std::sync::OnceLock;

use crate::{Input, Review};

static FLAGS: OnceLock<Vec<OsString>> = OnceLock::new();

/// Keeps etcd's flags of the command line, for the start and for each reload.
pub fn keep_flags(flags: Vec<OsString>) {
    FLAGS.get_or_init(|| flags);
}

pub fn flags() -> Vec<OsString> {
    FLAGS.get().cloned().unwrap_or_default()
}

/// `lines` replace the settings file.
pub fn review(lines: Option<Vec<(String, String)>>) -> Review {
    Input { flags: flags(), vars: std::env::vars_os().collect(), lines }.review(crate::read_file)
}
