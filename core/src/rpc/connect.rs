//! Opens TCP connections to other hosts, and classifies the transport errors of gRPC calls.

use std::error::Error;
use std::io::ErrorKind;
use std::iter::successors;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::Uri;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic::{ConnectError, Status};

use super::names::{self, DialError};
use crate::tls::Socket;

/// The error text for a host that is reachable, but has no process listening at the port.
pub(crate) const REFUSED: &str = "connection refused";
/// The timeout for each address of a name. It allows two retransmissions, because TCP repeats a
/// lost SYN after 1 s and after 3 s.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(3500);

/// Builds the endpoint for a connection that carries the calls of all clients.
///
/// The crate h2 has two limits on the frames that arrive for cancelled calls. Both count over the
/// whole life of a connection, and h2 closes the connection when either is reached. One client that
/// cancels many calls could thus end the calls of all others. The first limit is disabled here. The
/// second counts only the reset streams that h2 remembers, so h2 is told to remember none.
pub(crate) fn shared_endpoint(authority: &str) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{authority}"))?;
    Ok(endpoint.http2_max_local_error_reset_streams(None).http2_max_concurrent_reset_streams(0))
}

/// Returns `url` without its scheme.
pub(crate) fn authority(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_scheme, authority)| authority)
}

/// Whether the connection or the stream has failed, as opposed to the server returning an error.
/// Only a transport failure has an [`Error::source`].
pub fn is_transport_failure(status: &Status) -> bool {
    status.source().is_some()
}

/// Whether the call has failed for lack of a connection, before tonic passed it to hyper. That is
/// the only error of the transport which proves that no byte was sent.
pub fn was_never_sent(status: &Status) -> bool {
    successors(status.source(), |error| (*error).source()).any(<dyn Error>::is::<ConnectError>)
}

/// Connects to the host and port of `uri`, and tries each of the host's addresses in turn. If
/// `fixed_ip` is given, it is used instead of the host name.
pub(crate) async fn open(uri: &Uri, fixed_ip: Option<IpAddr>) -> Result<Socket, DialError> {
    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(80);
    let authority = match fixed_ip {
        Some(ip) => SocketAddr::new(ip, port).to_string(),
        None => format!("{host}:{port}"),
    };
    // If the lookup has failed, this contains its error and the addresses of an earlier lookup.
    let resolution = names::resolve(&authority).await?;
    let mut why = String::new();
    for address in resolution.addresses {
        why = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                // This fails only for a connection that has ended, which its first use notices.
                drop(stream.set_nodelay(true));
                return Ok(Socket::new(stream, address));
            }
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => REFUSED.to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_late) => format!("no connection: timeout after {CONNECT_TIMEOUT:?}"),
        };
    }
    Err(match resolution.error {
        Some(error) => {
            DialError { text: format!("{error}; at its last known address: {why}"), ..error }
        }
        None => why.into(),
    })
}
