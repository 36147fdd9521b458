//! A client of the JSON gateway: one connection of HTTP/1.1, which shows each chunk.

use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::http::Response;

/// The longest wait for the next bytes of a response.
const LIMIT: Duration = Duration::from_secs(40);

pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

#[derive(Debug)]
pub struct Gateway<S = TcpStream> {
    pub stream: BufReader<S>,
    /// Lines for the head of each request.
    headers: String,
}

impl Gateway {
    pub async fn connect(address: &str) -> Self {
        Self::connect_from(Ipv4Addr::LOCALHOST, address).await
    }

    /// Each address of this machine is another client for core's limits.
    pub async fn connect_from(own: Ipv4Addr, address: &str) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((own, 0).into()).unwrap();
        let stream = socket.connect(address.parse().unwrap()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self::over(stream)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Gateway<S> {
    pub fn over(stream: S) -> Self {
        Self { stream: BufReader::new(stream), headers: String::new() }.with(&[])
    }

    /// Sets the header lines of the next requests. `Host` is `localhost` unless it is among them.
    #[must_use]
    pub fn with(mut self, lines: &[&str]) -> Self {
        let host = (!lines.iter().any(|it| it.starts_with("Host:"))).then_some("Host: localhost");
        self.headers = lines.iter().copied().chain(host).flat_map(|it| [it, "\r\n"]).collect();
        self
    }

    pub async fn post(&mut self, path: &str, body: impl ToString) -> Response {
        self.request("POST", path, body).await
    }

    /// The answer of a call that must succeed.
    pub async fn call(&mut self, path: &str, body: impl ToString) -> Value {
        let response = self.post(path, body).await;
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response.json()
    }

    pub async fn request(&mut self, method: &str, path: &str, body: impl ToString) -> Response {
        self.send(method, path, body).await;
        self.response().await
    }

    pub async fn send(&mut self, method: &str, path: &str, body: impl ToString) {
        let body = body.to_string();
        let head = format!("{method} {path} HTTP/1.1\r\n{}", self.headers);
        self.write(format!("{head}Content-Length: {}\r\n\r\n{body}", body.len())).await;
    }

    /// Begins a POST whose body follows in chunks.
    pub async fn begin(&mut self, path: &str) {
        let head = format!("POST {path} HTTP/1.1\r\n{}", self.headers);
        self.write(head + "Transfer-Encoding: chunked\r\n\r\n").await;
    }

    /// An empty chunk ends the body.
    pub async fn send_chunk(&mut self, chunk: impl ToString) {
        let chunk = chunk.to_string();
        self.write(format!("{:x}\r\n{chunk}\r\n", chunk.len())).await;
    }

    async fn write(&mut self, text: String) {
        self.stream.write_all(text.as_bytes()).await.unwrap();
        self.stream.flush().await.unwrap();
    }

    pub async fn response(&mut self) -> Response {
        let mut response = self.head().await;
        if let Some(len) = response.header("content-length") {
            response.body = self.bytes(len.parse().unwrap()).await;
        } else {
            while let Some(chunk) = self.chunk().await {
                response.body.push_str(&chunk);
            }
        }
        response
    }

    /// A response without its body.
    pub async fn head(&mut self) -> Response {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head += &self.line().await;
        }
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Response { status, head, body: String::new() }
    }

    /// `None`: the body has ended properly.
    pub async fn chunk(&mut self) -> Option<String> {
        let len = usize::from_str_radix(self.line().await.trim(), 16).unwrap();
        let chunk = self.bytes(len).await;
        assert_eq!(self.line().await, "\r\n");
        (len > 0).then_some(chunk)
    }

    /// The next chunk, which must be exactly one message and its newline.
    pub async fn message(&mut self) -> Value {
        let chunk = self.chunk().await.expect("the stream goes on");
        assert_eq!(chunk.find('\n'), Some(chunk.len() - 1), "one line in {} bytes", chunk.len());
        serde_json::from_str(&chunk).unwrap()
    }

    /// Begins a watch, and reads the message that confirms it.
    pub async fn watch(&mut self, create: Value) {
        self.send("POST", "/v3/watch", serde_json::json!({"create_request": create})).await;
        assert_eq!(self.head().await.status, 200);
        let created = self.message().await;
        assert_eq!(created["result"]["created"], true, "{created}");
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        let len = timeout(LIMIT, self.stream.read_line(&mut line)).await.unwrap().unwrap();
        assert!(len > 0, "the server has closed the connection");
        line
    }

    async fn bytes(&mut self, len: usize) -> String {
        let mut bytes = vec![0; len];
        timeout(LIMIT, self.stream.read_exact(&mut bytes)).await.unwrap().unwrap();
        String::from_utf8(bytes).unwrap()
    }
}
