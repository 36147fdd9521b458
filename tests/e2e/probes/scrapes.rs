//! Requests that etcd's HTTP server accepts, at the client port, a metrics URL and the sidecar.

use std::io::Read;

use flate2::read::GzDecoder;
use metastore_tests::client::http::{get, request};
use metastore_tests::member::{Core, Sidecar, free_port};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

async fn servers() -> ((Core, Sidecar), [String; 3]) {
    let metrics = format!("127.0.0.1:{}", free_port());
    let url = format!("http://{metrics}");
    let core = Core::start_with(&[("METASTORE_LISTEN_METRICS_URLS", &url)]).await;
    let sidecar = Sidecar::start(&core, &[]).await;
    let addresses = [core.address(), metrics, sidecar.address()];
    ((core, sidecar), addresses)
}

/// The head in lower case, and the body.
async fn exchange(address: &str, request: &str, closes: bool) -> (String, Vec<u8>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    if closes {
        stream.shutdown().await.unwrap();
    }
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    let end = response.windows(4).position(|it| it == b"\r\n\r\n").expect("a response");
    (String::from_utf8_lossy(&response[..end + 2]).to_lowercase(), response[end + 4..].to_vec())
}

#[tokio::test]
async fn a_path_with_doubled_slashes_is_redirected() {
    let (_running, addresses) = servers().await;
    for address in &addresses {
        for (path, clean) in [
            ("//health?a=b", "/health?a=b"),
            ("/x/..//metrics", "/metrics"),
            ("//health?é", "/health?é"),
        ] {
            let response = get(address, path).await.unwrap();
            assert_eq!((response.status, response.header("location")), (307, Some(clean)));
        }
        assert_eq!(get(address, "//\\example.org").await.unwrap().status, 404);
    }
    assert_eq!(get(&addresses[0], "//version").await.unwrap().header("location"), Some("/version"));
}

#[tokio::test]
async fn metrics_take_any_method() {
    let (_running, addresses) = servers().await;
    for address in &addresses {
        let response = request(address, "POST", "/metrics", "{}").await.unwrap();
        assert!(response.status == 200 && response.body.contains("# TYPE"), "{address}");
    }
}

#[tokio::test]
async fn a_body_that_is_not_read_does_not_reset_the_connection() {
    let (_running, addresses) = servers().await;
    // More than the buffers of both sockets hold, so the client still sends after the response.
    let body = " ".repeat(16 << 20);
    for address in &addresses {
        for (path, status) in [("/metrics", 200), ("/health", 405), ("/v3/unknown", 404)] {
            let response = request(address, "POST", path, &body).await.unwrap();
            assert_eq!(response.status, status, "{address}{path}");
        }
    }
}

#[tokio::test]
async fn metrics_are_compressed_for_a_client_that_accepts_gzip() {
    let (_running, addresses) = servers().await;
    for address in &addresses {
        for (accepted, is_gzip) in [("br, gzip;q=0.5", true), ("gzip;q=0", false), ("br", false)] {
            let request = format!("GET /metrics HTTP/1.0\r\nAccept-Encoding: {accepted}\r\n\r\n");
            let (head, body) = exchange(address, &request, false).await;
            assert_eq!(head.contains("content-encoding: gzip\r\n"), is_gzip, "{accepted}: {head}");
            let mut text = String::new();
            if is_gzip {
                GzDecoder::new(&body[..]).read_to_string(&mut text).unwrap();
            } else {
                text = String::from_utf8(body).unwrap();
            }
            assert!(text.contains("# TYPE") && text.ends_with('\n'), "{address}");
        }
    }
}

#[tokio::test]
async fn a_client_that_closes_its_sending_half_gets_the_whole_response() {
    let (_running, addresses) = servers().await;
    for address in &addresses {
        for line in ["GET /metrics HTTP/1.0", "GET /metrics HTTP/1.1", "GET /health HTTP/1.1"] {
            let (head, body) = exchange(address, &format!("{line}\r\nHost: a\r\n\r\n"), true).await;
            assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{head}");
        }
    }
}
