//! Files of the checkout that tests read or run.

use std::path::{Path, PathBuf};

pub fn root() -> &'static Path {
    let harness = Path::new(env!("CARGO_MANIFEST_DIR"));
    harness.ancestors().nth(3).expect("the harness is in tests/framework/rust")
}

/// The absolute form of a path from the root of the checkout.
pub fn path(relative: &str) -> PathBuf {
    root().join(relative)
}
