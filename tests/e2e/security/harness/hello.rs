//! A TLS ClientHello with versions and cipher suites that the TLS library does not offer.

use metastore_tests::client::TIMEOUT;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::harness::dial::Dial;

pub(crate) const TLS_1_2: u16 = 0x0303;
/// TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256.
pub(crate) const AES_128_GCM: u16 = 0xc02b;
const HANDSHAKE: u8 = 22;

fn numbers(values: &[u16]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_be_bytes()).collect()
}

fn counted(bytes: &[u8]) -> Vec<u8> {
    [&u16::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

pub(crate) fn client_hello(version: u16, suites: &[u16]) -> Vec<u8> {
    let extension = |kind: u16, body: &[u8]| [numbers(&[kind]), counted(body)].concat();
    let extensions = [
        // Groups, point formats, signature algorithms, and the extended master secret.
        extension(10, &counted(&numbers(&[29, 23]))),
        extension(11, &[1, 0]),
        extension(13, &counted(&numbers(&[0x0403, 0x0804, 0x0401]))),
        extension(23, &[]),
    ];
    let random = vec![7; 32];
    let no_session = vec![0];
    let no_compression = vec![1, 0];
    let suites = counted(&numbers(suites));
    let extensions = counted(&extensions.concat());
    let body = [numbers(&[version]), random, no_session, suites, no_compression, extensions];
    let message = [vec![1, 0], counted(&body.concat())].concat();
    [vec![HANDSHAKE, 3, 1], counted(&message)].concat()
}

/// Whether the server goes on with the handshake.
pub(crate) async fn is_accepted(dial: &Dial, version: u16, suites: &[u16]) -> bool {
    let mut stream = dial.tcp().await.unwrap();
    stream.write_all(&client_hello(version, suites)).await.unwrap();
    let first = timeout(TIMEOUT, stream.read_u8()).await.expect("an answer, or the end");
    first.is_ok_and(|kind| kind == HANDSHAKE)
}
