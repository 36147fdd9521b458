//! The rewriter of ClientHello (`core/src/tls/server_name.rs`) gives the same bytes however its
//! input is cut, and the hash of the handshake sees each hello as the client has sent it.
//!
//! Input: the size of a read (1 byte), then what a client sends.

#![no_main]

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use libfuzzer_sys::fuzz_target;
use metastore_core::tls::{HelloFilter, unmasked};
use tokio::io::{AsyncRead, ReadBuf};

const HEADER: usize = 5;

fuzz_target!(|data: &[u8]| {
    let Some((size, input)) = data.split_first() else { return };
    let (output, has_masked) = run(input, usize::from(*size) + 1);
    assert_eq!(run(input, 1 << 15), (output.clone(), has_masked));
    assert_eq!(has_masked, output != input);
    assert_eq!(output.len(), input.len());
    let mut start = 0;
    while let Some(&[.., high, low]) = input[start..].first_chunk::<HEADER>() {
        let body = start + HEADER;
        let end = input.len().min(body + usize::from(u16::from_be_bytes([high, low])));
        assert_eq!(output[start..body], input[start..body]);
        let sent = &input[body..end];
        let passed = &output[body..end];
        assert!(unmasked(passed) == sent || passed == sent, "the hello cannot be restored");
        start = end;
    }
});

/// Gives at most `size` bytes at a time, and is pending before each read.
struct Client<'d> {
    rest: &'d [u8],
    size: usize,
    is_pending: bool,
}

impl AsyncRead for Client<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.is_pending = !self.is_pending;
        if self.is_pending {
            return Poll::Pending;
        }
        let (read, rest) =
            self.rest.split_at(self.size.min(self.rest.len()).min(buffer.remaining()));
        buffer.put_slice(read);
        self.rest = rest;
        Poll::Ready(Ok(()))
    }
}

fn run(input: &[u8], size: usize) -> (Vec<u8>, bool) {
    let mut client = Client { rest: input, size, is_pending: false };
    let mut hellos = HelloFilter::default();
    let mut output = Vec::new();
    let mut bytes = vec![0; size];
    while !hellos.is_done() {
        let mut buffer = ReadBuf::new(&mut bytes);
        let mut context = Context::from_waker(Waker::noop());
        if let Poll::Ready(read) =
            hellos.poll_read(Pin::new(&mut client), &mut context, &mut buffer)
        {
            read.expect("the client does not fail");
            assert!(!buffer.filled().is_empty() || client.rest.is_empty(), "a false end of file");
            output.extend_from_slice(buffer.filled());
        }
    }
    output.extend_from_slice(client.rest);
    (output, hellos.has_masked)
}
