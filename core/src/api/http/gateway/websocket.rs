//! Serves a call of the JSON gateway over a websocket. The data of the client's frames is the body
//! of the request, and each response is one text message.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};
use tonic::body::Body;

use super::answers::Piece;
use super::call::{Exchange, not_found};
use super::errors::{self, ErrorForm};
use super::frames::{Frames, Received};
use super::routes::Route;
use crate::api::grpc::request_body::BodySource;
use crate::api::http::response::text;

const READ_BYTES: usize = 4 << 10;
/// After the last answer, the client has this time to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

type Socket = TokioIo<Upgraded>;

pub(super) fn is_requested(head: &Parts) -> bool {
    head.method == Method::GET
        && listed(&head.headers, &header::UPGRADE).any(|it| it.eq_ignore_ascii_case("websocket"))
}

/// The elements of a header whose value is a comma-separated list.
fn listed<'h>(
    headers: &'h HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'h str> + use<'h> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Answers the handshake, and spawns the task that serves the call after the upgrade.
pub(super) fn accept(mut exchange: Exchange) -> Response<Body> {
    let Parts { headers, extensions, .. } = &mut exchange.head;
    let key = headers.get(header::SEC_WEBSOCKET_KEY).map(|it| derive_accept_key(it.as_bytes()));
    let key = key.and_then(|key| HeaderValue::try_from(key).ok());
    let is_version_supported = listed(headers, &header::SEC_WEBSOCKET_VERSION).any(|it| it == "13");
    let upgrade = extensions.remove::<OnUpgrade>();
    if !is_version_supported {
        return bad_handshake();
    }
    let (Some(key), Some(upgrade)) = (key, upgrade) else { return bad_handshake() };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let response_headers = response.headers_mut();
    response_headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    response_headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    response_headers.insert(header::SEC_WEBSOCKET_ACCEPT, key);
    if let Some(token) = bearer(headers) {
        response_headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
        // The call reads the token from the headers of the request.
        headers.insert(header::AUTHORIZATION, token);
    }
    let memory = Arc::clone(&exchange.remote.memory);
    tokio::spawn(async move {
        if let Ok(socket) = upgrade.await {
            tokio::select! {
                // A limit requires the connection to be closed.
                _reason = memory.evicted() => {}
                () = run_call(TokioIo::new(socket), exchange) => {}
            }
        }
    });
    response
}

fn bad_handshake() -> Response<Body> {
    let reason = "a websocket needs HTTP/1.1, Sec-WebSocket-Key and version 13\n";
    let mut response = text(StatusCode::BAD_REQUEST, reason);
    response.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, 13.into());
    response
}

/// Returns the token from the subprotocol list `Bearer, <token>`, which a browser sends because it
/// cannot set headers. Cookies are not accepted, because a browser sends them on behalf of any
/// page.
fn bearer(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = listed(headers, &header::SEC_WEBSOCKET_PROTOCOL);
    protocols.skip_while(|it| *it != "Bearer").nth(1)?.parse().ok()
}

/// Runs the call. Closing the socket ends the call, and the end of the call closes the socket.
async fn run_call(socket: Socket, exchange: Exchange) {
    let (reading, writing) = tokio::io::split(socket);
    let writer = Writer(Mutex::new(Some(writing)));
    let (body_sender, body) = mpsc::channel(1);
    let receiving = receive(reading, body_sender, &writer);
    tokio::pin!(receiving);
    tokio::select! {
        _closed = &mut receiving => {}
        sent = answer(exchange, body, &writer) => {
            if sent.is_ok() {
                // Reading continues, because closing a socket with unread bytes resets it, and the
                // client may then lose the answers.
                let closing = async { tokio::join!(writer.close(CloseCode::Normal), receiving) };
                drop(timeout(CLOSE_TIMEOUT, closing).await);
            }
        }
    }
}

/// Passes the client's data to `body_sender`, and answers pings. Returns when the client has
/// closed the socket or violated the protocol.
async fn receive(
    mut socket: ReadHalf<Socket>,
    body_sender: mpsc::Sender<Bytes>,
    writer: &Writer,
) -> io::Result<()> {
    let mut frames = Frames::default();
    let mut buffer = vec![0; READ_BYTES];
    let code = loop {
        match frames.take() {
            // The data is discarded if the call takes no further requests and has dropped the
            // receiver.
            Some(Received::Data(bytes)) => drop(body_sender.send(bytes).await),
            Some(Received::Ping(bytes)) => {
                writer.send_whole(OpCode::Control(Control::Pong), &bytes).await?;
            }
            Some(Received::Close) => break CloseCode::Normal,
            Some(Received::Invalid) => break CloseCode::Protocol,
            None => match socket.read(&mut buffer).await? {
                0 => return Ok(()),
                len => frames.push(buffer.get(..len).unwrap_or_default()),
            },
        }
    };
    timeout(CLOSE_TIMEOUT, writer.close(code)).await?
}

/// Starts the call and sends its responses. A long response is one message of several frames.
async fn answer(
    exchange: Exchange,
    body: mpsc::Receiver<Bytes>,
    writer: &Writer,
) -> io::Result<()> {
    let refuse = async |status, form| {
        let json = errors::json(&status, form);
        writer.send_whole(OpCode::Data(Data::Text), json.trim_end().as_bytes()).await
    };
    let Some(route) = Route::find(exchange.head.uri.path()) else {
        return refuse(not_found(), ErrorForm::Body).await;
    };
    // A long response is produced in pieces. They need not be joined, because each becomes a frame.
    let joins_messages = false;
    let mut answers = match exchange.call(route, BodySource::Websocket(body), joins_messages).await
    {
        Ok(answers) => answers,
        Err(status) => {
            let form = route.error_form(&status);
            return refuse(status, form).await;
        }
    };
    loop {
        let kind = if answers.is_inside_message { Data::Continue } else { Data::Text };
        match answers.next().await {
            Ok(Some(Piece { json, is_last })) => {
                let json = json.strip_suffix(b"\n").unwrap_or(&json);
                writer.send(OpCode::Data(kind), is_last, json).await?;
                if is_last && !answers.is_stream {
                    return Ok(());
                }
            }
            Ok(None) => return Ok(()),
            // An error message cannot follow while a message is incomplete.
            Err(_) if answers.is_inside_message => return writer.close(CloseCode::Error).await,
            Err(status) => {
                let form = if answers.is_stream { ErrorForm::LastLine } else { ErrorForm::Body };
                return refuse(status, form).await;
            }
        }
    }
}

/// Writes one frame at a time. The socket is `None` once the close frame has been sent.
struct Writer(Mutex<Option<WriteHalf<Socket>>>);

impl Writer {
    async fn send(&self, opcode: OpCode, is_final: bool, payload: &[u8]) -> io::Result<()> {
        let mut socket = self.0.lock().await;
        let socket = socket.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        write(socket, FrameHeader { opcode, is_final, ..FrameHeader::default() }, payload).await
    }

    /// Sends a message of a single frame.
    async fn send_whole(&self, opcode: OpCode, payload: &[u8]) -> io::Result<()> {
        let is_final = true;
        self.send(opcode, is_final, payload).await
    }

    async fn close(&self, code: CloseCode) -> io::Result<()> {
        let Some(mut socket) = self.0.lock().await.take() else { return Ok(()) };
        let opcode = OpCode::Control(Control::Close);
        let header = FrameHeader { opcode, is_final: true, ..FrameHeader::default() };
        write(&mut socket, header, &u16::from(code).to_be_bytes()).await?;
        socket.shutdown().await
    }
}

async fn write(to: &mut WriteHalf<Socket>, header: FrameHeader, payload: &[u8]) -> io::Result<()> {
    let mut head = Vec::new();
    header.format(payload.len() as u64, &mut head).map_err(io::Error::other)?;
    to.write_all_buf(&mut Buf::chain(head.as_slice(), payload)).await?;
    to.flush().await
}
