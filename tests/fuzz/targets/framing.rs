//! gRPC messages come out the same, however the bytes are cut into frames
//! (`core/src/api/wire/framing.rs`).
//!
//! Input: the limit (2 bytes), then frames: length (1), bytes.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use metastore_core::api::wire::framing::Framing;
use metastore_fuzz::Input;

fuzz_target!(|data: &[u8]| {
    let mut input = Input::new(data);
    let (Some(high), Some(low)) = (input.byte(), input.byte()) else { return };
    let limit = usize::from(u16::from_be_bytes([high, low]));
    let mut cut = Framing::new(limit);
    let mut whole = Framing::new(limit);
    let mut messages = Vec::new();
    let mut len = 0;
    let mut is_refused = false;
    while let Some(frame) = input.short_bytes() {
        whole.push(frame);
        len += frame.len();
        if !is_refused {
            cut.push(frame);
            is_refused = take_all(&mut cut, &mut messages);
        }
    }
    let taken: usize = messages.iter().map(|message| 5 + message.len()).sum();
    assert!(messages.iter().all(|message| message.len() <= limit));
    assert!(is_refused || taken + cut.held() == len, "bytes were lost");
    let mut at_once = Vec::new();
    assert_eq!(take_all(&mut whole, &mut at_once), is_refused);
    assert_eq!(at_once, messages);
});

/// Whether one was refused.
fn take_all(framing: &mut Framing, messages: &mut Vec<Bytes>) -> bool {
    loop {
        match framing.take_message() {
            Ok(Some(message)) => messages.push(message),
            Ok(None) => return false,
            Err(_refused) => return true,
        }
    }
}
