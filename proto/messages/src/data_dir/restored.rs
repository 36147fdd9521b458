//! The file `state/RESTORED`, which marks restored data until its first start.

use std::fs;
use std::path::Path;

use super::names::Name;

/// If the data was restored from the data directory of etcd, returns the number of members in that
/// etcd cluster. Returns 1 for any other source, for a restore by an older release, and after the
/// first start, when the file no longer exists.
pub fn etcd_members(directory: &Path) -> usize {
    let text = fs::read_to_string(directory.join(Name::State).join(Name::Restored));
    match text.unwrap_or_default().trim() {
        "" => 1,
        // A number is written only if there were several members, so unparsable text counts as 2.
        number => number.parse().unwrap_or(2),
    }
}
