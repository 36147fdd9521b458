//! The file IDENTITY (`core/src/store/directory/identity_file.rs`).

#![no_main]

use std::path::Path;

use libfuzzer_sys::fuzz_target;
use metastore_core::store::columns::{FORMAT, FORMAT_COMPRESSED_LOG};
use metastore_core::store::directory::{Directory, Identity};

fuzz_target!(|data: &[u8]| {
    // In memory if possible: each run writes the file again.
    let base = Path::new("/dev/shm");
    let dir = if base.is_dir() { tempfile::tempdir_in(base) } else { tempfile::tempdir() };
    let dir = dir.expect("a temporary directory");
    read(dir.path(), data);
    // Random input never has a right checksum, so it is computed here.
    if let Ok(identity) = serde_json::from_slice::<Identity>(data) {
        let checksum = crc32c::crc32c(&serde_json::to_vec(&identity).expect("it is JSON"));
        let sealed = serde_json::json!({ "identity": identity, "checksum": checksum });
        let found = read(dir.path(), sealed.to_string().as_bytes());
        let is_known = [FORMAT, FORMAT_COMPRESSED_LOG].contains(&identity.format);
        assert_eq!(found.is_some(), is_known, "{identity:?}");
    }
});

/// What is read can be written and read again.
fn read(dir: &Path, text: &[u8]) -> Option<Identity> {
    std::fs::write(dir.join("IDENTITY"), text).expect("a file is written");
    let directory = Directory::take(dir).expect("no other process has it");
    let identity = directory.identity().ok()??;
    directory.begin().expect("a mark is made");
    directory.finish(&identity).expect("it is written");
    assert_eq!(directory.identity().expect("it is valid"), Some(identity.clone()));
    Some(identity)
}
