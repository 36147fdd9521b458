//! The rewriter of `:authority` gives the same bytes however its input is cut, and stays within its
//! limit (`core/src/server/net/authority/rewriter.rs`).
//!
//! Input: the size of a read (1 byte), then what a client sends after HTTP/2's preface.

#![no_main]

use libfuzzer_sys::fuzz_target;
use metastore_core::server::Rewriter;

const LIMIT: usize = 2000;
const FRAME_HEADER: usize = 9;

fuzz_target!(|data: &[u8]| {
    let Some((size, frames)) = data.split_first() else { return };
    let input = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", frames].concat();
    let (output, is_done) = run(&input, usize::from(*size) + 1);
    assert_eq!(run(&input, input.len()), (output.clone(), is_done));
    assert!(!is_done || output == input, "it changed a connection that needs no rewriting");
    assert_eq!(run(&output, output.len()).0, output, "a bad authority is left");
});

fn run(input: &[u8], size: usize) -> (Vec<u8>, bool) {
    let mut rewriter = Rewriter::new(LIMIT);
    let mut output = Vec::new();
    for part in input.chunks(size) {
        rewriter.push(part);
        while let Some(bytes) = rewriter.pull() {
            assert!(!bytes.is_empty() && bytes.len() <= LIMIT + FRAME_HEADER + size);
            output.extend_from_slice(&bytes);
        }
    }
    (output, rewriter.is_done())
}
