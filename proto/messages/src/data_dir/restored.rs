//! The file `state/RESTORED`, which marks restored data until its first start.

use std::fs;
use std::path::Path;

use super::names::Name;

/// The number of members of the etcd cluster from whose data directory this directory was restored.
/// It is 1 for every other source, for the restores of older releases, and after the first start.
pub fn etcd_members(directory: &Path) -> usize {
    let text = fs::read_to_string(directory.join(Name::State).join(Name::Restored));
    match text.unwrap_or_default().trim() {
        "" => 1,
        // The file is empty unless there were several.
        number => number.parse().unwrap_or(2),
    }
}
