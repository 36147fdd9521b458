//! A minimal HTTP/1.1 client: each request has a connection of its own.

use std::io;
use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// Header lines, as they were received.
    pub head: String,
    pub body: String,
}

/// `GET path`. The address is `host:port`.
pub async fn get(address: &str, path: &str) -> io::Result<Response> {
    request(address, "GET", path, "").await
}

/// `GET path` from an address of this machine.
pub async fn get_from(own: Ipv4Addr, address: &str, path: &str) -> io::Result<Response> {
    request_from(own, address, "GET", path, "").await
}

/// Like [`request`], from an address of this machine.
pub async fn request_from(
    own: Ipv4Addr,
    address: &str,
    method: &str,
    path: &str,
    body: &str,
) -> io::Result<Response> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((own, 0).into())?;
    let server = address.parse().map_err(io::Error::other)?;
    exchange(socket.connect(server).await?, address, method, path, body).await
}

/// One request with a JSON body, which may be empty.
pub async fn request(address: &str, method: &str, path: &str, body: &str) -> io::Result<Response> {
    exchange(TcpStream::connect(address).await?, address, method, path, body).await
}

async fn exchange(
    mut stream: TcpStream,
    address: &str,
    method: &str,
    path: &str,
    body: &str,
) -> io::Result<Response> {
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all((head + body).as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    parse(&response)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "not an HTTP response"))
}

fn parse(response: &[u8]) -> Option<Response> {
    let text = String::from_utf8_lossy(response);
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    let body = if chunked { unchunked(body)? } else { body.to_owned() };
    Some(Response { status, head: head.to_owned(), body })
}

fn unchunked(mut rest: &str) -> Option<String> {
    let mut body = String::new();
    loop {
        let (length, after) = rest.split_once("\r\n")?;
        let length = usize::from_str_radix(length.trim(), 16).ok()?;
        if length == 0 {
            return Some(body);
        }
        body.push_str(after.get(..length)?);
        rest = after.get(length..)?.strip_prefix("\r\n")?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunked_body_is_joined() {
        let response = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n";
        assert_eq!(parse(response).unwrap().body, "abcde");
    }

    #[test]
    fn a_plain_response_is_read() {
        let response = parse(b"HTTP/1.1 503 Service Unavailable\r\nA: b\r\n\r\nno").unwrap();
        assert_eq!((response.status, response.body.as_str()), (503, "no"));
    }
}
