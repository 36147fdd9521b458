//! Serves a client whose hello has a server name that is not a DNS name, such as `host:2379`.
//!
//! Core ignores the name, and so does etcd, but rustls ends such a handshake and has no setting for
//! it. [`Hellos`] therefore masks the extension: it changes its type to one that rustls skips. Both
//! sides must still hash the same bytes, so the cipher suites of such a connection restore the type
//! when they hash the hello. All other connections use the unchanged hello and cipher suites.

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
const HEADER_BYTES: usize = 5;
const RECORD_BYTES_MAX: u16 = 1 << 14;
const SERVER_NAME: [u8; 2] = [0, 0];
/// An extension type from the range for private use.
const MASKED: [u8; 2] = [0xff, 0x5a];

/// Splits off a field that begins with its length in `width` bytes.
fn counted(bytes: &[u8], width: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(width)?;
    rest.split_at_checked(length.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)))
}

/// The offset and the content of an extension, if `messages` begins with a whole ClientHello.
fn extension(messages: &[u8], wanted: [u8; 2]) -> Option<(usize, &[u8])> {
    let (hello, _) = counted(messages.strip_prefix(&[CLIENT_HELLO])?, 3)?;
    // The version and the random bytes; then the session, the suites and the compression methods.
    let mut rest = hello.get(34..)?;
    for width in [1, 2, 1] {
        let (_skipped, after) = counted(rest, width)?;
        rest = after;
    }
    rest = rest.get(2..)?;
    loop {
        let (content, after) = counted(rest.get(2..)?, 2)?;
        if rest.starts_with(&wanted) {
            return Some((4 + hello.len() - rest.len(), content));
        }
        rest = after;
    }
}

/// Masks a server name that rustls would refuse. `None`: the hello is unchanged.
fn mask(hello: &mut [u8]) -> Option<()> {
    let (at, content) = extension(hello, SERVER_NAME)?;
    // The length of the list, and the type and the length of its only name.
    let name = content.get(5..)?;
    if ServerName::try_from(name).is_ok() || extension(hello, MASKED).is_some() {
        return None;
    }
    hello.get_mut(at..at + 2)?.copy_from_slice(&MASKED);
    Some(())
}

/// Handshake messages as the client has sent them.
pub fn unmasked(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut sent = Cow::Borrowed(messages);
    if let Some((at, _)) = extension(messages, MASKED)
        && let Some(kind) = sent.to_mut().get_mut(at..at + 2)
    {
        kind.copy_from_slice(&SERVER_NAME);
    }
    sent
}

/// Reads the first record of a caller, and masks its hello if necessary. It then also reads the
/// next handshake record, which is a second hello after a HelloRetryRequest.
#[derive(Debug, Default)]
pub struct Hellos {
    record: Vec<u8>,
    /// The record is whole, and is being passed on.
    is_ready: bool,
    is_last: bool,
    pub has_masked: bool,
}

impl Hellos {
    pub fn is_done(&self) -> bool {
        self.is_last && !self.is_ready
    }

    /// Bytes that the record still lacks. A record that cannot contain a hello is left to rustls.
    fn missing(&self) -> usize {
        let length = match self.record.first_chunk::<HEADER_BYTES>() {
            Some(&[HANDSHAKE | CHANGE_CIPHER_SPEC, _, _, high, low]) => {
                Some(u16::from_be_bytes([high, low])).filter(|it| *it <= RECORD_BYTES_MAX)
            }
            _ => None,
        };
        HEADER_BYTES + usize::from(length.unwrap_or(0)) - self.record.len()
    }

    pub fn poll_read(
        &mut self,
        mut source: Pin<&mut (impl AsyncRead + ?Sized)>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_ready {
            let mut bytes = [0; 2048];
            let wanted = self.missing().min(bytes.len());
            let mut part = ReadBuf::new(bytes.split_at_mut(wanted).0);
            ready!(source.as_mut().poll_read(context, &mut part))?;
            self.record.extend_from_slice(part.filled());
            if part.filled().is_empty() || self.missing() == 0 {
                self.finish_record();
            }
        }
        let count = self.record.len().min(buffer.remaining());
        buffer.put_slice(self.record.drain(..count).as_slice());
        if self.record.is_empty() {
            self.record = Vec::new();
            self.is_ready = false;
        }
        Poll::Ready(Ok(()))
    }

    fn finish_record(&mut self) {
        let is_first = !self.has_masked;
        let goes_on = match self.record.as_mut_slice() {
            [HANDSHAKE, _, _, _, _, hello @ ..] => mask(hello).is_some() && is_first,
            [CHANGE_CIPHER_SPEC, _, _, 0, 1, _] => !is_first,
            _ => false,
        };
        self.has_masked |= goes_on;
        self.is_ready = true;
        self.is_last = !goes_on;
    }
}

/// The cipher suites for a connection with a masked hello. rustls requires them to be static.
pub(super) static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let common = |usual: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(Unmasking(usual.hash_provider))),
        ..*usual
    };
    let changed = |suite| match suite {
        SupportedCipherSuite::Tls12(usual) => {
            let own = Tls12CipherSuite { common: common(&usual.common), ..*usual };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(own)))
        }
        SupportedCipherSuite::Tls13(usual) => {
            let own = Tls13CipherSuite { common: common(&usual.common), ..*usual };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(own)))
        }
    };
    aws_lc_rs::default_provider().cipher_suites.into_iter().map(changed).collect()
});

/// A hash of the handshake. rustls passes each hello to it in one piece.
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
