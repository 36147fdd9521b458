//! Serves a client whose TLS ClientHello has a server name (SNI) that is not a DNS name, such as
//! `host:2379`.
//!
//! Core ignores the name, and so does etcd, but rustls aborts such a handshake and has no setting
//! to allow it. [`HelloFilter`] therefore *masks* the extension: it changes the extension's type to
//! one that rustls skips. Both sides must still hash the same handshake bytes, so the cipher
//! suites of such a connection restore the type when they hash the hello. All other connections use
//! the unchanged hello and cipher suites.

use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};

use rustls::crypto::hash::{self, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};
use tokio::io::{AsyncRead, ReadBuf};

const CHANGE_CIPHER_SPEC: u8 = 20;
const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
/// The header of a record consists of its type, two bytes of version, and two bytes of length.
const HEADER_BYTES: usize = 5;
const RECORD_BYTES_MAX: u16 = 1 << 14;
/// The header of a handshake message consists of its type, and three bytes of length.
const MESSAGE_HEADER_BYTES: usize = 4;
/// A hello begins with two bytes of version, and 32 random bytes.
const VERSION_AND_RANDOM_BYTES: usize = 34;
/// The extension type of the server name.
const SERVER_NAME: [u8; 2] = [0, 0];
/// An extension type from the range for private use.
const MASKED: [u8; 2] = [0xff, 0x5a];

/// Splits off a field that is prefixed with its length in `width` bytes. Returns the field's
/// content and the remaining bytes.
fn split_length_prefixed(bytes: &[u8], width: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(width)?;
    rest.split_at_checked(length.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)))
}

/// Finds the extension of the type `wanted`, if `messages` begins with a whole ClientHello. Returns
/// the extension's offset in `messages`, and its content.
fn extension(messages: &[u8], wanted: [u8; 2]) -> Option<(usize, &[u8])> {
    let (hello, _) = split_length_prefixed(messages.strip_prefix(&[CLIENT_HELLO])?, 3)?;
    // Skip the version and the random bytes, and then the session id, the cipher suites and the
    // compression methods.
    let mut rest = hello.get(VERSION_AND_RANDOM_BYTES..)?;
    for width in [1, 2, 1] {
        let (_skipped, after) = split_length_prefixed(rest, width)?;
        rest = after;
    }
    // Skip the total length of the extensions.
    rest = rest.get(2..)?;
    loop {
        let (content, after) = split_length_prefixed(rest.get(2..)?, 2)?;
        if rest.starts_with(&wanted) {
            return Some((MESSAGE_HEADER_BYTES + hello.len() - rest.len(), content));
        }
        rest = after;
    }
}

/// Masks the server name if rustls would refuse it. Returns whether the hello was changed.
fn mask_invalid_name(hello: &mut [u8]) -> bool {
    let Some((at, content)) = extension(hello, SERVER_NAME) else { return false };
    // Skip the length of the list, and the type and the length of its only name.
    let Some(name) = content.get(5..) else { return false };
    // If the client itself has sent the type `MASKED`, the masking could not be undone reliably.
    if ServerName::try_from(name).is_ok() || extension(hello, MASKED).is_some() {
        return false;
    }
    let Some(extension_type) = hello.get_mut(at..at + 2) else { return false };
    extension_type.copy_from_slice(&MASKED);
    true
}

/// Returns the handshake messages as the client has sent them, with the masking undone.
pub fn unmasked(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut sent = Cow::Borrowed(messages);
    if let Some((at, _)) = extension(messages, MASKED)
        && let Some(extension_type) = sent.to_mut().get_mut(at..at + 2)
    {
        extension_type.copy_from_slice(&SERVER_NAME);
    }
    sent
}

/// A filter on the first bytes from a client. It buffers the first TLS record, and masks its hello
/// if necessary. If it has masked that hello, it also filters the next handshake record, which is a
/// second hello after a HelloRetryRequest.
#[derive(Debug, Default)]
pub struct HelloFilter {
    record: Vec<u8>,
    /// The record is whole, and is being passed on.
    is_passing_on: bool,
    /// No further record has to be filtered after this one.
    is_last_record: bool,
    /// The first hello was masked.
    pub has_masked: bool,
}

impl HelloFilter {
    /// Whether all further bytes can bypass this filter.
    pub fn is_done(&self) -> bool {
        self.is_last_record && !self.is_passing_on
    }

    /// The number of bytes that the record still lacks. A record of another type, or an oversized
    /// record, counts as complete after its header, and is left to rustls.
    fn missing_bytes(&self) -> usize {
        let length = match self.record.first_chunk::<HEADER_BYTES>() {
            Some(&[HANDSHAKE | CHANGE_CIPHER_SPEC, _, _, high, low]) => {
                Some(u16::from_be_bytes([high, low])).filter(|it| *it <= RECORD_BYTES_MAX)
            }
            _ => None,
        };
        HEADER_BYTES + usize::from(length.unwrap_or(0)) - self.record.len()
    }

    /// Reads from `source` until a record is whole or the stream ends, and then passes on as much
    /// of the record as fits into `buffer`.
    pub fn poll_read(
        &mut self,
        mut source: Pin<&mut (impl AsyncRead + ?Sized)>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_passing_on {
            let mut bytes = [0; 2048];
            let wanted = self.missing_bytes().min(bytes.len());
            let mut part = ReadBuf::new(bytes.split_at_mut(wanted).0);
            ready!(source.as_mut().poll_read(context, &mut part))?;
            self.record.extend_from_slice(part.filled());
            if part.filled().is_empty() || self.missing_bytes() == 0 {
                self.finish_record();
            }
        }
        let count = self.record.len().min(buffer.remaining());
        buffer.put_slice(self.record.drain(..count).as_slice());
        if self.record.is_empty() {
            // Free the allocation, which `drain` has kept.
            self.record = Vec::new();
            self.is_passing_on = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Masks the buffered record if necessary, and decides whether to filter the next record too.
    /// That is necessary after a first hello that was masked, and after a ChangeCipherSpec, which
    /// may precede the second hello.
    fn finish_record(&mut self) {
        // The filter sees further records only if it has masked the first one.
        let is_first_record = !self.has_masked;
        let filters_next = match self.record.as_mut_slice() {
            [HANDSHAKE, _, _, _, _, hello @ ..] => {
                let is_masked = mask_invalid_name(hello);
                self.has_masked |= is_masked;
                is_masked && is_first_record
            }
            // A valid ChangeCipherSpec has the length 1.
            [CHANGE_CIPHER_SPEC, _, _, 0, 1, _] => !is_first_record,
            _ => false,
        };
        self.is_passing_on = true;
        self.is_last_record = !filters_next;
    }
}

/// The cipher suites for a connection with a masked hello. rustls requires them to be static.
pub(super) static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let with_unmasking_hash = |usual: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(Unmasking(usual.hash_provider))),
        ..*usual
    };
    let unmasking_suite = |suite| match suite {
        SupportedCipherSuite::Tls12(usual) => {
            let suite = Tls12CipherSuite { common: with_unmasking_hash(&usual.common), ..*usual };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(usual) => {
            let suite = Tls13CipherSuite { common: with_unmasking_hash(&usual.common), ..*usual };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    };
    aws_lc_rs::default_provider().cipher_suites.into_iter().map(unmasking_suite).collect()
});

/// Wraps a hash function so that it hashes a masked hello as the client has sent it. This relies on
/// rustls passing each hello in one piece.
struct Unmasking<T>(T);

impl Hash for Unmasking<&'static dyn Hash> {
    fn start(&self) -> Box<dyn hash::Context> {
        Box::new(Unmasking(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&unmasked(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl hash::Context for Unmasking<Box<dyn hash::Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn hash::Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&unmasked(data));
    }
}
