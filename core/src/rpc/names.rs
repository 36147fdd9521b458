//! Looks up the addresses of other members.
//!
//! A look-up blocks its thread and cannot be cancelled, and a name server may take many seconds. So
//! each look-up has a thread of its own, callers share the one that is under way for a name, and
//! the last known addresses serve while the name server is slow or fails.

use std::collections::HashMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

/// A dead name server costs 5 s for each search domain, and a pod has several.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time the last known addresses are used. The look-up goes on, for the next caller.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// Names that are kept, and so look-ups at the same time. With more, the idle ones are forgotten.
const NAMES_MAX: usize = 64;

/// The resolver of the system is one for the process, and so is this list. The key is `host:port`.
static NAMES: LazyLock<Mutex<HashMap<String, watch::Sender<Name>>>> = LazyLock::new(Mutex::default);

/// Why a connection cannot be made. The text does not name the URL.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub struct DialError {
    pub failure: DialFailure,
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DialFailure {
    /// The name server says that the name does not exist.
    UnknownName,
    /// The name server has failed.
    Unresolved,
    TlsHandshake,
    Other,
}

impl From<String> for DialError {
    fn from(text: String) -> Self {
        Self { failure: DialFailure::Other, text }
    }
}

impl From<DialError> for Status {
    fn from(DialError { failure, text }: DialError) -> Self {
        match failure {
            DialFailure::TlsHandshake => Self::unauthenticated(text),
            _ => Self::unavailable(text),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Name {
    /// The result of the last look-up that has succeeded.
    pub addresses: Vec<SocketAddr>,
    /// Why the last look-up has failed.
    pub error: Option<DialError>,
    is_pending: bool,
}

/// Finds at least one address for `host:port`.
pub(crate) async fn resolve(authority: &str) -> Result<Name, DialError> {
    if let Ok(address) = authority.parse() {
        return Ok(Name { addresses: vec![address], ..Name::default() });
    }
    let mut updates = look_up(authority)?;
    let is_new = updates.borrow().addresses.is_empty();
    let limit = if is_new { LOOKUP_TIMEOUT } else { REFRESH_TIMEOUT };
    let is_late = timeout(limit, updates.wait_for(|name| !name.is_pending)).await.is_err();
    let name = updates.borrow().clone();
    if !name.addresses.is_empty() {
        return Ok(name);
    }
    match name.error {
        Some(error) if !is_late => Err(error),
        _ => Err(unresolved(&format!("timeout after {LOOKUP_TIMEOUT:?}; check the name servers"))),
    }
}

/// Records where the member with this `host:port` has answered. The address serves every caller
/// until a look-up succeeds.
pub(crate) fn learn(authority: &str, address: SocketAddr) {
    if let Some(name) = NAMES.lock().get(authority) {
        name.send_modify(|name| name.addresses = vec![address]);
    }
}

/// Whether a peer URL works only on this host: it is a Unix socket, or has a loopback address.
pub async fn is_local(url: &str) -> bool {
    let Some(("http" | "https", authority)) = url.split_once("://") else { return true };
    let Ok(name) = resolve(authority).await else { return false };
    name.addresses.iter().all(|address| address.ip().is_loopback())
}

/// Whether two peer URLs resolve to a common address and port.
pub async fn have_same_address(one: &str, other: &str) -> bool {
    let Some((one, other)) = comparable(one, other) else { return false };
    let (Ok(one), Ok(other)) = tokio::join!(resolve(one), resolve(other)) else { return false };
    one.addresses.iter().any(|address| other.addresses.contains(address))
}

/// [`have_same_address`] by the last look-ups, without waiting. `None`: a first one is under way.
pub fn had_same_address(one: &str, other: &str) -> Option<bool> {
    let Some((one, other)) = comparable(one, other) else { return Some(false) };
    let known = |authority: &str| {
        if let Ok(address) = authority.parse::<SocketAddr>() {
            return Some(vec![address]);
        }
        let kept = NAMES.lock().get(authority).map(watch::Sender::subscribe);
        let name = kept.or_else(|| look_up(authority).ok())?.borrow().clone();
        let has_result = !name.addresses.is_empty() || name.error.is_some();
        has_result.then_some(name.addresses)
    };
    // Both look-ups begin, even if the first has no result yet.
    let (one, other) = known(one).zip(known(other))?;
    Some(one.iter().any(|address| other.contains(address)))
}

/// The `host:port` of two TCP URLs that have the same port.
fn comparable<'u>(one: &'u str, other: &'u str) -> Option<(&'u str, &'u str)> {
    let authority = |url: &'u str| url.strip_prefix("http://").or(url.strip_prefix("https://"));
    let port = |authority: &'u str| authority.rsplit(':').next();
    let one = authority(one)?;
    let other = authority(other)?;
    (port(one) == port(other)).then_some((one, other))
}

/// The standard library has only the text of `getaddrinfo`'s error. These are glibc's and musl's
/// for a name that does not exist.
fn unresolved(cause: &str) -> DialError {
    let unknown =
        ["Name or service not known", "No address associated with", "Name does not resolve"];
    let is_unknown = unknown.iter().any(|text| cause.contains(text));
    let failure = if is_unknown { DialFailure::UnknownName } else { DialFailure::Unresolved };
    DialError { failure, text: format!("the name does not resolve: {cause}") }
}

/// Begins a look-up, unless one is under way.
fn look_up(authority: &str) -> Result<watch::Receiver<Name>, String> {
    let mut names = NAMES.lock();
    if names.len() >= NAMES_MAX && !names.contains_key(authority) {
        names.retain(|_, name| name.borrow().is_pending);
        if names.len() >= NAMES_MAX {
            return Err(
                "too many look-ups of names are under way; check the name servers".to_owned()
            );
        }
    }
    let name = names.entry(authority.to_owned()).or_default();
    if !name.borrow().is_pending {
        name.send_modify(|name| name.is_pending = true);
        let authority = authority.to_owned();
        let result = name.clone();
        let work = move || {
            let hosts = || std::fs::read_to_string("/etc/hosts").unwrap_or_default();
            finish(&result, absolute(&authority, hosts).to_socket_addrs().map(Iterator::collect));
        };
        if let Err(error) = std::thread::Builder::new().name("lookup".to_owned()).spawn(work) {
            finish(name, Err(error));
        }
    }
    Ok(name.subscribe())
}

/// Whether the text contains the full name of a pod or a Service.
pub(crate) fn is_of_kubernetes(text: &str) -> bool {
    text.contains(".svc.")
}

/// Adds the final dot to the full name of a pod or a Service. Without it the resolver tries the
/// node's search domains, where a wildcard record answers for pods that do not exist. A name with
/// that dot matches no line of `/etc/hosts`, so the names in that file stay as they are.
fn absolute(authority: &str, hosts: impl FnOnce() -> String) -> String {
    match authority.rsplit_once(':') {
        Some((host, port))
            if is_of_kubernetes(host)
                && !host.ends_with('.')
                && !hosts().split_whitespace().any(|name| name.eq_ignore_ascii_case(host)) =>
        {
            format!("{host}.:{port}")
        }
        _ => authority.to_owned(),
    }
}

fn finish(name: &watch::Sender<Name>, found: std::io::Result<Vec<SocketAddr>>) {
    name.send_modify(|name| {
        name.is_pending = false;
        match found {
            Ok(addresses) => {
                name.addresses = addresses;
                name.error = None;
            }
            Err(error) => name.error = Some(unresolved(&error.to_string())),
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_name_of_kubernetes_is_made_absolute() {
        let hosts = || "10.0.0.1\ta-0.a.ns.svc.cluster.local a-0\n".to_owned();
        let full = "a-1.a.ns.svc.cluster.local";
        assert_eq!(absolute(&format!("{full}:2380"), hosts), format!("{full}.:2380"));
        for kept in ["a-1.a:1", "a-1.a.ns.svc:1", "a.ns.svc.b.:1", "a-0.a.ns.svc.cluster.local:1"] {
            assert_eq!(absolute(kept, hosts), kept);
        }
    }
}
