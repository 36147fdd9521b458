//! Headers and records of the raft log's files (`core/src/raft/log/files/record.rs`).
//!
//! Checksums and lengths are corrected first, so that the decoder reads what follows them.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use metastore_core::raft::log::files::compression::{Compressor, RECORD_BYTES_MAX};
use metastore_core::raft::log::files::record::{Header, Record, RecordHead};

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

fn record(mut head: [u8; RecordHead::BYTES], content: &[u8]) {
    if let Some(length) = head.last_chunk_mut() {
        *length = (content.len() as u64).to_be_bytes();
    }
    if let Some((checksum, rest)) = head.split_first_chunk_mut() {
        *checksum = crc32c::crc32c_append(crc32c::crc32c(rest), content).to_be_bytes();
    }
    let Some(record) = Record::decode(&head, Bytes::copy_from_slice(content)) else { return };
    let link = RecordHead::decode(&head).expect("a head has every number").link;
    assert!(record.plain_length() <= content.len() + RECORD_BYTES_MAX);
    // Different blocks decompress to the same data, so the records are compared, not their bytes.
    for compressor in [None, Some(&mut Compressor::default())] {
        let (written, mut bytes) = record.encode(link, compressor);
        let padding = bytes.split_off(RecordHead::BYTES + written.length as usize);
        assert!(padding.len() < 8 && padding.iter().all(|byte| *byte == 0));
        let (head, content) = bytes.split_first_chunk().expect("a record has a head");
        assert_eq!(Record::decode(head, Bytes::copy_from_slice(content)).as_ref(), Some(&record));
    }
    if !has_compressed_entry(content, &record) {
        assert!(record.encode(link, None).1.starts_with(&[&head, content].concat()));
    }
}

fn has_compressed_entry(content: &[u8], record: &Record<'_>) -> bool {
    // The first kind follows the 33 bytes before the entries, and a term.
    let mut kind_at = 33 + 8;
    record.entries.iter().any(|entry| {
        let is_compressed = content.get(kind_at) != Some(&entry.kind);
        kind_at += 17 + entry.data.len();
        is_compressed
    })
}
