//! A minimal HTTP client for a server on this machine. Core's `probe` command and
//! `metastore-sidecar status` use it to query the sidecar.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// A server's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub body: String,
}

/// Returns the address at which this machine reaches a server that listens on `listen`. The
/// wildcards `0.0.0.0` and `[::]` are replaced with `127.0.0.1`.
pub fn local(listen: SocketAddr) -> SocketAddr {
    let ip = if listen.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { listen.ip() };
    SocketAddr::new(ip, listen.port())
}

/// Sends `GET path` and reads the whole response, which must arrive within `limit` and have at most
/// `bytes_max` bytes.
///
/// Speaks HTTP/1.0, in which the body ends with the connection. A response that is not HTTP is an
/// error of the kind `InvalidData`.
pub fn get(
    address: SocketAddr,
    path: &str,
    limit: Duration,
    bytes_max: usize,
) -> io::Result<Response> {
    let end = Instant::now() + limit;
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_write_timeout(Some(limit))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = Vec::new();
    let mut part = [0; 16 << 10];
    while response.len() <= bytes_max {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(left))?;
        match stream.read(&mut part) {
            Ok(0) => return parse(response).ok_or_else(|| io::ErrorKind::InvalidData.into()),
            Ok(length) => response.extend_from_slice(part.get(..length).unwrap_or_default()),
            // On Unix, a read that timed out fails with `WouldBlock`.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(io::ErrorKind::TimedOut.into());
            }
            Err(error) => return Err(error),
        }
    }
    Err(io::ErrorKind::FileTooLarge.into())
}

fn parse(response: Vec<u8>) -> Option<Response> {
    let text = String::from_utf8(response).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    Some(Response { status, body: body.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    /// Answers one request with these bytes, and then closes the connection.
    fn server(response: &'static [u8]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
            stream.write_all(response).unwrap();
        });
        address
    }

    #[test]
    fn a_response_has_a_status_and_a_body() {
        for (response, status, body) in [
            (&b"HTTP/1.0 200 OK\r\nA: b\r\n\r\nok\n"[..], 200, "ok\n"),
            (b"HTTP/1.1 503 Service Unavailable\r\n\r\n", 503, ""),
        ] {
            let expected = Response { status, body: body.to_owned() };
            assert_eq!(get(server(response), "/", LIMIT, 100).unwrap(), expected);
        }
    }

    #[test]
    fn what_is_not_http_or_too_long_or_late_is_an_error() {
        let kind = |response| get(server(response), "/", LIMIT, 100).unwrap_err().kind();
        for response in [&b""[..], b"SSH-2.0\r\n\r\n", b"HTTP/1.1 200 OK\r\nA: b", b"\xff"] {
            assert_eq!(kind(response), io::ErrorKind::InvalidData, "{response:?}");
        }
        assert_eq!(kind(&[b'x'; 101]), io::ErrorKind::FileTooLarge);
        let mute = TcpListener::bind("127.0.0.1:0").unwrap();
        let late = get(mute.local_addr().unwrap(), "/", Duration::from_millis(20), 100);
        assert_eq!(late.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn a_wildcard_is_reached_on_loopback() {
        for (listen, expected) in [
            ("0.0.0.0:2381", "127.0.0.1:2381"),
            ("[::]:2381", "127.0.0.1:2381"),
            ("10.0.0.7:2381", "10.0.0.7:2381"),
        ] {
            assert_eq!(local(listen.parse().unwrap()).to_string(), expected);
        }
    }
}
