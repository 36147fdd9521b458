//! Headers and records of the raft log's files (`core/src/raft/log/files/record.rs`).
//!
//! Checksums and lengths are corrected first, so that the decoder reads what follows them.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use metastore_core::raft::log::files::record::{Head, Header, Record};

fuzz_target!(|data: &[u8]| {
    if let Some(bytes) = data.first_chunk() {
        header(*bytes);
    }
    if let Some((head, content)) = data.split_first_chunk() {
        record(*head, content);
    }
});

fn header(mut bytes: [u8; Header::BYTES]) {
    if let Some((content, checksum)) = bytes.split_last_chunk_mut() {
        *checksum = crc32c::crc32c(content).to_be_bytes();
    }
    if let Some(header) = Header::decode(&bytes) {
        assert_eq!(header.encode(), bytes);
    }
}

fn record(mut head: [u8; Head::BYTES], content: &[u8]) {
    if let Some(length) = head.last_chunk_mut() {
        *length = (content.len() as u64).to_be_bytes();
    }
    if let Some((checksum, rest)) = head.split_first_chunk_mut() {
        *checksum = crc32c::crc32c_append(crc32c::crc32c(rest), content).to_be_bytes();
    }
    let Some(record) = Record::decode(&head, Bytes::copy_from_slice(content)) else { return };
    let link = Head::decode(&head).expect("a head has every number").link;
    let (_, mut bytes) = record.encode(link);
    let padding = bytes.split_off(head.len() + content.len());
    assert_eq!(bytes, [&head, content].concat());
    assert!(padding.len() < 8 && padding.iter().all(|byte| *byte == 0));
}
