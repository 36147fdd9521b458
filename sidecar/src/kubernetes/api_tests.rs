use std::fs;
use std::sync::Arc;

use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, crypto};

use super::*;

/// A client with the files of its service account.
struct Account {
    api: Api,
    files: TempDir,
}

impl Account {
    fn new(url: String) -> Self {
        let files = tempfile::tempdir().unwrap();
        let account = Self { api: Api::find(Some(url), files.path().to_owned()).unwrap(), files };
        account.write("namespace", "space\n");
        account.write("token", "first\n");
        account
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.files.path().join(name), text).unwrap();
    }

    async fn get(&self) -> Result<Value, ApiError> {
        self.api.get(CORE_GROUP, "pods/a-0").await
    }
}

/// Makes a self-signed certificate for `name`. Returns it as PEM, with a server that presents it.
fn certificate(name: &str) -> (String, TlsAcceptor) {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    (made.cert.pem(), TlsAcceptor::from(Arc::new(config)))
}

/// Reads the head of one request, and sends the response that `respond` makes of it.
async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, respond: impl Fn(&str) -> String) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap() > 0 {}
    // The client may close the connection before it has read the whole response.
    drop(stream.write_all(respond(&head).as_bytes()).await);
    drop(stream.shutdown().await);
}

fn response(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// Starts a server without TLS that sends `response` to every request.
async fn served(response: String) -> Account {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            answer(stream, |_head| response.clone()).await;
        }
    });
    Account::new(url)
}

/// Starts a server with TLS that returns the head of each request as a JSON string.
fn echoed(listener: TcpListener, acceptor: TlsAcceptor) -> Account {
    let url = format!("https://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = acceptor.accept(stream).await {
                answer(stream, |head| response("200 OK", &Value::from(head).to_string())).await;
            }
        }
    });
    Account::new(url)
}

#[tokio::test]
async fn each_request_reads_the_token_again() {
    let (pem, acceptor) = certificate("127.0.0.1");
    let account = echoed(TcpListener::bind("127.0.0.1:0").await.unwrap(), acceptor);
    account.write(CA_FILE, &pem);
    for token in ["first", "second"] {
        account.write("token", token);
        let head = account.get().await.unwrap();
        let head = head.as_str().unwrap();
        assert!(head.starts_with("GET /api/v1/namespaces/space/pods/a-0 HTTP/1.1\r\n"), "{head}");
        assert!(head.contains(&format!("authorization: Bearer {token}\r\n")), "{head}");
    }
}

#[tokio::test]
async fn only_the_current_ca_of_the_service_account_is_trusted() {
    let (pem, acceptor) = certificate("127.0.0.1");
    let (other_pem, _acceptor) = certificate("127.0.0.1");
    let account = echoed(TcpListener::bind("127.0.0.1:0").await.unwrap(), acceptor);
    let missing = account.get().await.unwrap_err().to_string();
    assert!(missing.contains("cannot read ") && missing.contains(CA_FILE), "{missing}");
    account.write(CA_FILE, &pem);
    account.get().await.unwrap();
    account.write(CA_FILE, &other_pem);
    let error = account.get().await.unwrap_err();
    assert!(matches!(&error, ApiError::Failed(why) if why.contains("certificate")), "{error}");
}

#[tokio::test]
async fn a_refused_connection_is_reported_with_its_cause() {
    // The socket reserves a port, and does not listen on it.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let account = Account::new(format!("http://{}", socket.local_addr().unwrap()));
    let error = account.get().await.unwrap_err();
    assert!(matches!(&error, ApiError::Unreachable(why) if why.contains("refused")), "{error}");
}

#[tokio::test]
async fn a_status_that_is_not_a_success_is_an_error_and_a_redirect_is_not_followed() {
    for (status, expected) in [
        ("403 Forbidden", ApiError::Denied(StatusCode::FORBIDDEN)),
        ("404 Not Found", ApiError::NotFound),
        ("302 Found\r\nlocation: /elsewhere", ApiError::Failed("302 Found".to_owned())),
    ] {
        assert_eq!(served(response(status, "{}")).await.get().await, Err(expected));
    }
}

#[tokio::test]
async fn the_size_of_an_object_is_bounded() {
    let longest = "1".to_owned() + &" ".repeat(OBJECT_BYTES_MAX - 1);
    assert_eq!(served(response("200 OK", &longest)).await.get().await, Ok(Value::from(1)));
    let too_long = served(response("200 OK", &format!("{longest} "))).await.get().await;
    assert_eq!(too_long, Err(ApiError::Failed("an object is too long".to_owned())));
}
