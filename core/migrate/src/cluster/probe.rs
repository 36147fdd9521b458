//! Finds out whether etcd, metastore or nothing runs at the peer URL of a member.
//!
//! The peer port is used because probing it requires neither a quorum nor a login, and because a
//! member opens it before it serves clients.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use metastore_core::tls::{Connection, Outgoing, Socket, reason};
use metastore_settings::{PortTlsSettings, TlsFile};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use url::Url;

use super::runtime::runtime;
use crate::host::Service;
use crate::rules::{Member, Other, Seen, Server};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for the TLS handshake and the response together.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of a response is read in order to recognise the server.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// An HTTP/2 server begins with a frame of this type. metastore's peer port speaks only HTTP/2.
const SETTINGS_FRAME: u8 = 4;
/// The end of the response of Go's HTTP server, which etcd uses, to a request that is not HTTP.
const GO_REFUSAL: &str = "\r\nconnection: close\r\n\r\n400 bad request";

enum Response {
    Refused,
    Etcd { cluster_id: u64 },
    Metastore,
}

/// The host to which a probed URL belongs. Another host's URL must not be a loopback address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    ThisHost,
    OtherHost,
}

/// Probes the peer URLs of `members` in parallel. `services` are the settings of this host's etcd
/// and metastore, which provide the peer certificates. Returns each member's name, and what was
/// seen at its URLs.
pub(crate) fn look_at_members(members: &[&Member], services: &[&Service]) -> Vec<Other> {
    let look_at = |member: &Member| {
        let responses: Vec<_> =
            member.peer_urls.iter().map(|url| probe(url, services, Owner::OtherHost)).collect();
        Other { name: member.name.clone(), seen: verdict(responses) }
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            members.iter().map(|member| scope.spawn(|| look_at(member))).collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

/// Checks whether a member whose peer port is closed is really stopped, by connecting to its client
/// ports. This is needed because metastore keeps its peer port closed while it is the only member.
/// The host name is taken from the peer URL, because a client URL may lead to a load balancer.
pub(crate) fn look_at_client_ports(member: &Member) -> Seen {
    for url in &member.peer_urls {
        for port in &member.client_ports {
            match look_at_port(url, Some(*port)) {
                Seen::Stopped => {}
                Seen::Open => {
                    return Seen::Unknown(format!(
                        "its peer port is closed, but its port {port} accepts clients, as that of \
                         a single member does"
                    ));
                }
                failed_probe => return failed_probe,
            }
        }
    }
    Seen::Stopped
}

/// What responds at this host's own peer URLs.
pub(crate) fn look_at_self(member: &Member, service: &Service) -> Seen {
    verdict(member.peer_urls.iter().map(|url| probe(url, &[service], Owner::ThisHost)).collect())
}

/// A member is stopped only if all of its URLs refuse the connection.
fn verdict(responses: Vec<Result<Response, String>>) -> Seen {
    let mut seen = Seen::Stopped;
    for response in responses {
        match response {
            Ok(Response::Etcd { .. }) => return Seen::Runs(Server::Etcd),
            Ok(Response::Metastore) => return Seen::Runs(Server::Metastore),
            Ok(Response::Refused) => {}
            Err(cause) => seen = Seen::Unknown(cause),
        }
    }
    seen
}

/// The cluster ids of those `members` at which etcd responds.
pub(crate) fn etcd_cluster_ids(members: &[&Member], services: &[&Service]) -> Vec<u64> {
    let id = |url: &String| match probe(url, services, Owner::OtherHost) {
        Ok(Response::Etcd { cluster_id }) => Some(cluster_id),
        _ => None,
    };
    members.iter().filter_map(|member| member.peer_urls.iter().find_map(id)).collect()
}

/// Connects to the host of `url`, at `port` if that is given, without identifying the server.
pub(crate) fn look_at_port(url: &str, port: Option<u16>) -> Seen {
    let mut addresses = match resolve(url) {
        Ok((_parsed, addresses)) => addresses,
        Err(cause) => return Seen::Unknown(cause),
    };
    if let Some(port) = port {
        for address in &mut addresses {
            address.set_port(port);
        }
    }
    match connect(&addresses) {
        Ok(Some(_stream)) => Seen::Open,
        Ok(None) => Seen::Stopped,
        Err(cause) => Seen::Unknown(cause),
    }
}

fn resolve(url: &str) -> Result<(Url, Vec<SocketAddr>), String> {
    let parsed = Url::parse(url).map_err(|error| format!("{url} is not a URL: {error}"))?;
    let found = parsed.socket_addrs(|| None);
    Ok((parsed, found.map_err(|error| format!("{url} does not resolve: {error}"))?))
}

/// Connects to the first address that accepts. Returns `None` if every address that is reachable
/// from this host refuses the connection. Any other failure, such as a timeout, is an error,
/// because the server may still be running.
fn connect(addresses: &[SocketAddr]) -> Result<Option<TcpStream>, String> {
    let mut is_refused = false;
    let mut unreachable = None;
    let mut other_failure = None;
    for address in addresses {
        let error = match TcpStream::connect_timeout(address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(Some(stream)),
            Err(error) => error,
        };
        let cause = format!("cannot connect to {address}: {error}");
        match error.kind() {
            ErrorKind::ConnectionRefused => is_refused = true,
            ErrorKind::NetworkUnreachable | ErrorKind::AddrNotAvailable => {
                unreachable = Some(cause);
            }
            _ => other_failure = Some(cause),
        }
    }
    match other_failure {
        Some(cause) => Err(cause),
        None if is_refused => Ok(None),
        None => Err(unreachable.unwrap_or_else(|| "its name has no address".to_owned())),
    }
}

/// Connects to a peer URL, and identifies the server that responds.
fn probe(url: &str, services: &[&Service], owner: Owner) -> Result<Response, String> {
    let (parsed, addresses) = resolve(url)?;
    let is_loopback = |address: &SocketAddr| address.ip().to_canonical().is_loopback();
    if owner == Owner::OtherHost && addresses.iter().any(is_loopback) {
        return Err(format!("{url} leads to this host, and not to that member"));
    }
    let attempt = |service: Option<&Service>| connect_and_identify(&parsed, &addresses, service);
    // There are at most two services: this host's etcd and its metastore. The peer may accept the
    // certificates of either, so a failure over TLS is retried with the second service. If both
    // fail, the first error is reported.
    let mut outcome = attempt(services.first().copied());
    if parsed.scheme() == "https" && outcome.is_err() && services.len() > 1 {
        outcome = attempt(services.last().copied()).or(outcome);
    }
    outcome.map_err(|cause| format!("{url}: {cause}"))
}

/// Makes one attempt to identify the server, with the peer certificates of `service`. It sends an
/// HTTP/1.1 request, and recognises the server by the beginning of its response.
fn connect_and_identify(
    url: &Url,
    addresses: &[SocketAddr],
    service: Option<&Service>,
) -> Result<Response, String> {
    let Some(stream) = connect(addresses)? else { return Ok(Response::Refused) };
    let is_enough = |head: &[u8]| recognised(head).is_some();
    let head = exchange(stream, url, service, &members_request(url), is_enough)?;
    recognised(&head).ok_or_else(|| "it responds neither like etcd nor like metastore".to_owned())
}

fn members_request(url: &Url) -> String {
    format!("GET /members HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", url.authority())
}

/// Whether a proxy that parses HTTP stands between this host and the etcd at the peer URL `url`.
/// Such a proxy either answers a malformed request itself, or signs the response to a valid one.
/// The answer is no if the URL cannot be reached.
pub(crate) fn has_http_proxy(url: &str, etcd: &Service) -> bool {
    let Ok((url, addresses)) = resolve(url) else { return false };
    let ask = |request: &str| {
        let stream = connect(&addresses).ok()??;
        let is_enough = |head: &[u8]| lowercase(head).contains(GO_REFUSAL);
        Some(lowercase(&exchange(stream, &url, Some(etcd), request, is_enough).ok()?))
    };
    let is_signed = |text: String| text.contains("\r\nserver:") || text.contains("\r\nvia:");
    let is_foreign = |text: String| text.starts_with("http/") && !text.contains(GO_REFUSAL);
    ask(&members_request(&url)).is_some_and(is_signed) || ask("?\r\n\r\n").is_some_and(is_foreign)
}

fn lowercase(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).to_ascii_lowercase()
}

/// Sends `request`, and reads until the response `is_enough`, is too long, or ends.
fn exchange(
    stream: TcpStream,
    url: &Url,
    service: Option<&Service>,
    request: &str,
    is_enough: impl Fn(&[u8]) -> bool,
) -> Result<Vec<u8>, String> {
    let tls = if url.scheme() == "https" { Some(peer_tls(service)?) } else { None };
    let failed = |error: std::io::Error| reason(&error);
    let talk = async {
        let address = stream.peer_addr().map_err(failed)?;
        stream.set_nonblocking(true).map_err(failed)?;
        let socket = Socket::new(tokio::net::TcpStream::from_std(stream).map_err(failed)?, address);
        let mut connection = match tls {
            Some(tls) => tls.connect(url.host_str().unwrap_or_default(), socket).await?,
            None => Connection::plain(socket),
        };
        connection.write_all(request.as_bytes()).await.map_err(failed)?;
        connection.flush().await.map_err(failed)?;
        let mut head = Vec::new();
        while head.len() < HEAD_BYTES_MAX && !is_enough(&head) {
            match connection.read_buf(&mut head).await {
                Err(error) if head.is_empty() => return Err(failed(error)),
                // A server may reset the connection after its response.
                Ok(0) | Err(_) => break,
                Ok(_bytes) => {}
            }
        }
        Ok(head)
    };
    runtime().map_err(|refusal| refusal.reason)?.block_on(async {
        let ended = tokio::time::timeout(IDENTIFY_TIMEOUT, talk).await;
        ended.unwrap_or_else(|_late| Err("timeout".to_owned()))
    })
}

fn peer_tls(service: Option<&Service>) -> Result<Outgoing, String> {
    let service = service.ok_or("the certificates of this host are unknown")?;
    let peer = &service.settings.tls.peer;
    let absolute = |file: &Option<TlsFile>| service.absolute_tls_file(file.as_ref());
    let files = PortTlsSettings {
        cert_file: absolute(&peer.cert_file),
        key_file: absolute(&peer.key_file),
        client_cert_file: absolute(&peer.client_cert_file),
        client_key_file: absolute(&peer.client_key_file),
        trusted_ca_file: absolute(&peer.trusted_ca_file),
        auto_tls: peer.auto_tls,
        ..PortTlsSettings::default()
    };
    Outgoing::load(&files, &service.settings.tls).map_err(|error| error.to_string())
}

/// metastore responds with an HTTP/2 SETTINGS frame, and etcd with a header that contains its
/// cluster id. Returns `None` if `head` contains neither so far.
fn recognised(head: &[u8]) -> Option<Response> {
    // The frame header: length (3 bytes), type, flags, and the stream id 0 (4 bytes).
    if let [0, _, _, SETTINGS_FRAME, _, 0, 0, 0, 0, ..] = head {
        return Some(Response::Metastore);
    }
    let text = lowercase(head);
    let (_before, value) = text.split_once("\r\nx-etcd-cluster-id:")?;
    let (id, _rest) = value.split_once("\r\n")?;
    Some(Response::Etcd { cluster_id: u64::from_str_radix(id.trim(), 16).ok()? })
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    fn seen_with(reply: &'static [u8]) -> Seen {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _address) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 512]).unwrap() > 0);
            stream.write_all(reply).unwrap();
        });
        verdict(vec![probe(&url, &[], Owner::ThisHost)])
    }

    #[test]
    fn only_a_known_response_names_a_server() {
        let etcd = b"HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: 1f\r\n\r\n";
        assert_eq!(seen_with(etcd), Seen::Runs(Server::Etcd));
        assert_eq!(seen_with(&[0, 0, 0, 4, 0, 0, 0, 0, 0]), Seen::Runs(Server::Metastore));
        for other in [&b"HTTP/1.1 503 Unavailable\r\n\r\n"[..], b""] {
            assert!(matches!(seen_with(other), Seen::Unknown(_)));
        }
    }

    #[test]
    fn a_member_is_stopped_only_if_every_real_address_refuses() {
        let refused = || Ok(Response::Refused);
        assert_eq!(verdict(vec![refused(), refused()]), Seen::Stopped);
        assert!(matches!(verdict(vec![Err("timeout".to_owned()), refused()]), Seen::Unknown(_)));
        let response = probe("http://127.0.0.1:1", &[], Owner::OtherHost);
        assert!(matches!(verdict(vec![response]), Seen::Unknown(_)));
    }
}
