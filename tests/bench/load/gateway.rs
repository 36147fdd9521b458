//! Gets and puts through the JSON gateway, over raw HTTP/1.1.
//!
//! Each call in flight has a connection of its own, as HTTP/1.1 demands. A call costs one write and
//! mostly one read, and only the first response of a connection is decoded.

use std::io::Write;
use std::rc::Rc;
use std::time::Instant;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::closed_loop::{self, Client, Done};
use crate::keyspace::Keyspace;
use crate::options::{JsonCall, Options};
use crate::{Failure, wire};

const READ_BYTES: usize = 4096;

pub(crate) async fn run(call: JsonCall, options: &Options) -> Result<Value, Failure> {
    if options.tls.is_some() || options.token.is_some() {
        return Err("json-get, json-put: without --cacert and --token".into());
    }
    let path = match call {
        JsonCall::Get => "/v3/kv/range",
        JsonCall::Put => "/v3/kv/put",
    };
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\nContent-Length: ",
        options.endpoint
    );
    let work = Rc::new(Work { call, head, keys: options.keys, keyspace: Keyspace::new(options) });
    let mut clients = Vec::new();
    for _ in 0..options.in_flight {
        clients.push(JsonClient {
            work: Rc::clone(&work),
            socket: wire::connect(options).await?,
            body: String::new(),
            buffer: Vec::new(),
            is_checked: false,
        });
    }
    closed_loop::run(clients, None, options).await
}

struct Work {
    call: JsonCall,
    /// A request up to the length of its body.
    head: String,
    keys: u64,
    keyspace: Keyspace,
}

struct JsonClient {
    work: Rc<Work>,
    socket: TcpStream,
    body: String,
    /// The request, and then its response.
    buffer: Vec<u8>,
    is_checked: bool,
}

impl Client for JsonClient {
    async fn call(&mut self, _: u64, rng: &mut SmallRng) -> Result<Done, Failure> {
        self.prepare(rng)?;
        let begin = Instant::now();
        self.socket.write_all(&self.buffer).await?;
        let head_bytes = self.receive().await?;
        let latency = begin.elapsed();
        let (head, body) = self.buffer.split_at(head_bytes);
        if !head.starts_with(b"HTTP/1.1 200 ") {
            return Err(String::from_utf8_lossy(&self.buffer).into());
        }
        if !self.is_checked {
            check(self.work.call, body)?;
            self.is_checked = true;
        }
        Ok(Done { latency, response_bytes: body.len() })
    }
}

impl JsonClient {
    fn prepare(&mut self, rng: &mut SmallRng) -> Result<(), Failure> {
        let Work { call, head, keys, keyspace } = &*self.work;
        self.body.clear();
        self.body.push_str(r#"{"key":""#);
        BASE64_STANDARD.encode_string(keyspace.key(rng.random_range(0..*keys)), &mut self.body);
        if *call == JsonCall::Put {
            self.body.push_str(r#"","value":""#);
            BASE64_STANDARD.encode_string(keyspace.value(rng), &mut self.body);
        }
        self.body.push_str(r#""}"#);
        self.buffer.clear();
        Ok(write!(self.buffer, "{head}{}\r\n\r\n{}", self.body.len(), self.body)?)
    }

    /// Reads one response into the buffer, and returns the length of its head.
    async fn receive(&mut self) -> Result<usize, Failure> {
        self.buffer.clear();
        loop {
            self.buffer.reserve(READ_BYTES);
            if self.socket.read_buf(&mut self.buffer).await? == 0 {
                return Err("the server has closed the connection".into());
            }
            if let Some((head_bytes, body_bytes)) = lengths(&self.buffer)?
                && self.buffer.len() >= head_bytes + body_bytes
            {
                return Ok(head_bytes);
            }
        }
    }
}

/// The lengths of a response's head and body, once the head is complete.
fn lengths(response: &[u8]) -> Result<Option<(usize, usize)>, Failure> {
    const NAME: &[u8] = b"content-length:";
    let mut head_bytes = 0;
    let mut body_bytes = None;
    for line in response.split_inclusive(|byte| *byte == b'\n') {
        head_bytes += line.len();
        if line == b"\r\n" {
            // etcd sends responses above 2 KiB in chunks.
            let body_bytes = body_bytes.ok_or("no Content-Length: lower --value-bytes")?;
            return Ok(Some((head_bytes, body_bytes)));
        }
        if let Some((name, value)) = line.split_at_checked(NAME.len())
            && name.eq_ignore_ascii_case(NAME)
            && value.ends_with(b"\n")
        {
            body_bytes = Some(str::from_utf8(value)?.trim().parse()?);
        }
    }
    Ok(None)
}

/// Speed counts only if the response is right.
fn check(call: JsonCall, body: &[u8]) -> Result<(), Failure> {
    let response: Value = serde_json::from_slice(body)?;
    let field = match call {
        JsonCall::Get => "/kvs/0/value",
        JsonCall::Put => "/header/revision",
    };
    match response.pointer(field) {
        Some(_) => Ok(()),
        None => Err(format!("no {field} in {response}").into()),
    }
}
