//! The admin, peer and source protocols keep what they had.

use std::collections::BTreeSet;

use metastore_tests::checkout;

use crate::{files, read, releases};

/// Each statement with the blocks that it is in: `message Disk { bool writable = 4;`.
fn statements(proto: &str) -> BTreeSet<String> {
    let code = proto.lines().map(|line| line.split("//").next().unwrap());
    let code = code.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
    let mut blocks = Vec::new();
    let mut found = BTreeSet::new();
    for piece in code.split_inclusive(['{', '}', ';']).map(str::trim) {
        if piece.ends_with('}') {
            blocks.pop();
            continue;
        }
        blocks.push(piece);
        found.insert(blocks.join(" "));
        blocks.pop_if(|it| it.ends_with(';'));
    }
    found
}

#[test]
fn each_rpc_and_field_keeps_its_name_number_and_type() {
    for file in releases().iter().flat_map(|release| files(release, "proto")) {
        let mut released = statements(&read(&file));
        assert!(released.len() > 20, "{released:?}");
        // A definition may move to another file of its package.
        released.retain(|it| !it.starts_with("import "));
        let package = released.iter().find_map(|it| it.strip_prefix("package ")).unwrap();
        let folder = checkout::path("proto").join(package.trim_end_matches(';').replace('.', "/"));
        let today: BTreeSet<_> =
            files(&folder, "proto").iter().flat_map(|it| statements(&read(it))).collect();
        let gone: Vec<_> = released.difference(&today).collect();
        assert!(gone.is_empty(), "{}: {gone:#?}", file.display());
    }
}
