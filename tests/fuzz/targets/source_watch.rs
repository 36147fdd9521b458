//! The decoder of a source's watch gives the same result however its input is cut
//! (`core/src/source/watch_decoder.rs`). That of a forwarded write's response never panics.
//!
//! Input: the size of a read (1 byte), then the body of the response.

#![no_main]

use libfuzzer_sys::fuzz_target;
use metastore_core::source::{Decoded, WatchDecoder, take_header};

fuzz_target!(|data: &[u8]| {
    let Some((size, body)) = data.split_first() else { return };
    assert_eq!(run(body, usize::from(*size) + 1), run(body, body.len() + 1));
    take_header(&mut body.to_vec().into());
});

/// What is decoded, and whether an error follows.
fn run(body: &[u8], size: usize) -> (Vec<Decoded>, bool) {
    let mut decoder = WatchDecoder::default();
    let mut found = Vec::new();
    for part in body.chunks(size) {
        decoder.push(part);
        while let Some(decoded) = decoder.pop().transpose() {
            let Ok(decoded) = decoded else { return (found, true) };
            found.push(decoded);
        }
    }
    (found, false)
}
