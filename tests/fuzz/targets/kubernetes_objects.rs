//! Any stored value can be classified, also one that claims to be compressed
//! (`proto/messages/src/kubernetes.rs`).
//!
//! Input: the value of a key.

#![no_main]

use libfuzzer_sys::fuzz_target;
use metastore_messages::kubernetes::Object;

fuzz_target!(|value: &[u8]| {
    std::hint::black_box(Object::of(value));
});
