//! Connections that never finish their handshake, or send no request.

use std::time::Duration;

use metastore_tests::client::TIMEOUT;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, free_port, raise_file_limit};
use metastore_tests::seed::seeded;
use metastore_tests::skip::skip;
use rand::Rng;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::dial::{Dial, until_closed};
use crate::harness::hello::{AES_128_GCM, TLS_1_2, client_hello, is_accepted};
use crate::harness::server::{Site, borrowed, urls};

/// Sends these bytes, one a second. Returns how long the server has kept the connection.
async fn trickle(dial: &Dial, bytes: &[u8]) -> Duration {
    let start = Instant::now();
    let (mut reader, mut writer) = dial.tcp().await.unwrap().into_split();
    let send = async {
        for byte in bytes {
            writer.write_all(&[*byte]).await.ok();
            sleep(Duration::from_secs(1)).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        _ = until_closed(&mut reader) => start.elapsed(),
        () = send => unreachable!("it waits for ever"),
    }
}

#[tokio::test]
async fn cve_2026_73500_a_handshake_has_ten_seconds_and_stalls_no_request() {
    let site = Site::new();
    let server = site.start(&site.serving()).await;
    let established = server.caller();
    let hello = client_hello(TLS_1_2, &[AES_128_GCM]);
    established.set("a", "1").await.unwrap();
    let beside = async {
        let start = Instant::now();
        server.caller().set("a", "2").await.unwrap();
        start.elapsed()
    };
    let dial = &server.dial;
    let (silent, begun, slow, beside) =
        tokio::join!(trickle(dial, &[]), trickle(dial, &hello[..1]), trickle(dial, &hello), beside);
    for kept in [silent, begun, slow] {
        assert!(kept > Duration::from_secs(9) && kept > beside, "{kept:?}, beside {beside:?}");
    }
    assert_eq!(established.get("a").await.unwrap(), "2");
}

#[tokio::test]
async fn plain_text_gets_a_sentence_and_no_settings_frame() {
    let site = Site::new();
    let server = site.start(&site.serving()).await;
    for request in
        [&b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n"[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]
    {
        let mut stream = server.plain().tcp().await.unwrap();
        stream.write_all(request).await.unwrap();
        let answer = until_closed(&mut stream).await;
        // The fourth byte of a frame is its type.
        assert_ne!(answer.get(3), Some(&4), "{answer:?}");
        let text = String::from_utf8_lossy(&answer);
        assert!(text.contains("TLS") || text.contains("https"), "{text}");
    }
    server.plain().caller().get("a").await.unwrap_err();
}

#[tokio::test]
async fn old_versions_are_refused() {
    let site = Site::new();
    let server = site.start(&site.serving()).await;
    // With a suite that those versions have.
    let suites = [AES_128_GCM, 0xc009];
    for (version, is_served) in [(0x0300, false), (0x0301, false), (0x0302, false), (TLS_1_2, true)]
    {
        assert_eq!(is_accepted(&server.dial, version, &suites).await, is_served, "{version:x}");
    }
}

#[tokio::test]
async fn garbage_ends_its_own_connection_only() {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    let caller = server.caller();
    let mut random = seeded();
    caller.set("a", "1").await.unwrap();
    let hello = client_hello(TLS_1_2, &[AES_128_GCM]);
    // Each beginning of a handshake, and then random bytes.
    for len in 0..=hello.len() {
        let mut garbage = vec![0; 20_000];
        random.fill_bytes(&mut garbage);
        let mut stream = server.dial.tcp().await.unwrap();
        stream.write_all(&[&hello[..len], &garbage].concat()).await.ok();
        stream.shutdown().await.ok();
        until_closed(&mut stream).await;
    }
    assert_eq!(caller.get("a").await.unwrap(), "1");
    assert!(server.core.output().lines().count() < 50, "refusals do not fill the log");
}

/// kube-apiserver finds out in this way whether its store is there.
#[tokio::test]
async fn a_connection_that_is_closed_before_its_handshake_is_not_logged() {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    for _ in 0..300 {
        let mut stream = server.dial.with_source(77).tcp().await.unwrap();
        stream.shutdown().await.unwrap();
        until_closed(&mut stream).await;
    }
    server.caller().get("a").await.unwrap();
    let output = server.core.output();
    assert!(!output.contains("127.0.0.77") && !output.contains("handshake"), "{output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_unfinished_handshakes_keep_no_client_out() {
    const CONNECTIONS: usize = 10_000;
    if raise_file_limit() < 12_000 {
        return skip("10,000 connections need more open files");
    }
    let site = Site::new();
    let server = site.start(&site.serving()).await;
    let established = server.caller();
    established.set("a", "1").await.unwrap();
    let before = server.core.peak_bytes();
    let mut opening = JoinSet::new();
    for number in 0..CONNECTIONS {
        let dial = server.dial.with_source(2);
        opening.spawn(async move {
            let mut stream = timeout(TIMEOUT, dial.tcp()).await.ok()?.ok()?;
            // Every second one stays silent.
            stream.write_all(&[22, 3, 1][..3 * (number % 2)]).await.ok();
            Some(stream)
        });
    }
    let (open, written) = tokio::join!(opening.join_all(), established.set("a", "2"));
    written.unwrap();
    let newcomer = server.dial.with_source(3).caller();
    assert_eq!(newcomer.get("a").await.unwrap(), "2");
    let grown = server.core.peak_bytes().saturating_sub(before) >> 20;
    assert!(grown < 128, "{grown} MiB more memory");
    drop(open);
    let returns = async || server.dial.with_source(2).caller().get("a").await.ok();
    eventually("that address is served again", LIMIT, returns).await;
    assert!(server.core.output().lines().count() < 100, "they do not fill the log");
}

async fn is_answered(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> bool {
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await.ok();
    String::from_utf8_lossy(&until_closed(&mut stream).await).contains("etcdserver")
}

#[tokio::test]
async fn a_first_request_may_come_long_after_the_handshake() {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    let stream = server.dial.handshake(&["http/1.1"]).await.unwrap();
    // This ends when the time for a handshake is over.
    trickle(&server.dial, &[]).await;
    assert!(is_answered(stream).await);
}

#[tokio::test]
async fn connections_without_a_request_cannot_take_all_files() {
    const FILES: usize = 640;
    // More than the files that the store leaves for clients.
    const CONNECTIONS: usize = 400;
    let site = Site::new();
    let port = free_port();
    let settings = site.serving().with("LISTEN_CLIENT_URLS", urls(&["https"], port));
    let _core = Core::launch_limited(FILES, &borrowed(&settings.prefixed("METASTORE")));
    let dial = Dial::plain(port).with_tls(site.anonymous());
    eventually("core serves", LIMIT, async || dial.is_let_in().await.then_some(())).await;
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS {
        idle.push(dial.handshake(&["http/1.1"]).await.unwrap());
    }
    assert!(is_answered(idle.pop().unwrap()).await, "the newest");
    assert!(!is_answered(idle.remove(0)).await, "the oldest");
}
