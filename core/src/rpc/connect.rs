//! Opens a connection to another host, and tells what the end of one proves.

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

/// The error for a host that answers, and has no process at the port.
pub(crate) const REFUSED: &str = "connection refused";
/// The timeout for each address of a name. TCP repeats a lost first packet after 1 s and after 3 s.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(3500);

/// The endpoint of a connection that the calls of all clients share. h2 keeps two accounts of the
/// frames that arrive for cancelled calls, both over the whole life of a connection, and closes it
/// when one is used up. Any client could then end the calls of all others. The first account is
/// lifted, and the second is charged only for streams that h2 remembers.
pub(crate) fn shared_endpoint(authority: &str) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{authority}"))?;
    Ok(endpoint.http2_max_local_error_reset_streams(None).http2_max_concurrent_reset_streams(0))
}

pub(crate) fn authority(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_scheme, authority)| authority)
}

/// Whether the connection or the stream has failed. An error from the server has no source.
pub fn is_of_transport(status: &Status) -> bool {
    status.source().is_some()
}

/// Whether the call has failed for lack of a connection, before tonic passed it to hyper. That is
/// the only error of the transport which proves that no byte was sent.
pub fn was_never_sent(status: &Status) -> bool {
    successors(status.source(), |error| (*error).source()).any(<dyn Error>::is::<ConnectError>)
}

pub(crate) async fn open(uri: &Uri, address: Option<IpAddr>) -> Result<Socket, DialError> {
    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(80);
    let authority = match address {
        Some(ip) => SocketAddr::new(ip, port).to_string(),
        None => format!("{host}:{port}"),
    };
    let name = names::resolve(&authority).await?;
    let mut why = String::new();
    for address in name.addresses {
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
    Err(match name.error {
        Some(error) => {
            DialError { text: format!("{error}; at its last known address: {why}"), ..error }
        }
        None => why.into(),
    })
}
