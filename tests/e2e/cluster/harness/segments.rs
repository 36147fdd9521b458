//! The files of a member's Raft log.

use metastore_tests::member::Core;

/// The names of the segments, without the spare files. A newer segment has a greater name.
pub(crate) fn segments(core: &Core) -> impl Iterator<Item = String> {
    let files = std::fs::read_dir(core.data().join("log")).into_iter().flatten().flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    names.filter(|name| name.ends_with(".log"))
}
