//! Resolves the host names of other members, and caches their addresses.
//!
//! A look-up blocks its thread and cannot be cancelled, and a name server may take many seconds. So
//! each look-up runs on its own thread, and concurrent callers for one name share one look-up.
//! While the name server is slow or fails, the last known addresses are used.

use std::collections::HashMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

/// How long a caller waits for a name without known addresses. A dead name server costs 5 s for
/// each search domain, and a pod has several search domains.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a caller waits before it uses the last known addresses. The look-up continues, and the
/// next caller gets its result.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// The maximum number of cached names, and therefore of concurrent look-ups. When the cache is
/// full, all names without a pending look-up are evicted.
const NAMES_MAX: usize = 64;

/// The cache, by `host:port`. Like the system's resolver, it is shared by the whole process.
static NAMES: LazyLock<Mutex<HashMap<String, watch::Sender<Resolution>>>> =
    LazyLock::new(Mutex::default);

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

/// What is known about one `host:port`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resolution {
    /// The result of the last look-up that has succeeded.
    pub addresses: Vec<SocketAddr>,
    /// Why the last look-up has failed.
    pub error: Option<DialError>,
    is_pending: bool,
}

/// Finds at least one address for `host:port`.
pub(crate) async fn resolve(authority: &str) -> Result<Resolution, DialError> {
    if let Ok(address) = authority.parse() {
        return Ok(Resolution { addresses: vec![address], ..Resolution::default() });
    }
    let mut updates = start_look_up(authority)?;
    let has_no_addresses = updates.borrow().addresses.is_empty();
    let limit = if has_no_addresses { LOOKUP_TIMEOUT } else { REFRESH_TIMEOUT };
    let is_late = timeout(limit, updates.wait_for(|it| !it.is_pending)).await.is_err();
    let resolution = updates.borrow().clone();
    if !resolution.addresses.is_empty() {
        return Ok(resolution);
    }
    match resolution.error {
        Some(error) if !is_late => Err(error),
        _ => Err(resolution_error(&format!(
            "timeout after {LOOKUP_TIMEOUT:?}; check the name servers"
        ))),
    }
}

/// Records the address at which the member with this `host:port` has answered. All callers use that
/// address until the next successful look-up.
pub(crate) fn learn(authority: &str, address: SocketAddr) {
    if let Some(entry) = NAMES.lock().get(authority) {
        entry.send_modify(|resolution| resolution.addresses = vec![address]);
    }
}

/// Whether a peer URL works only on this host: it is a Unix socket, or has a loopback address.
pub async fn is_local(url: &str) -> bool {
    let Some(("http" | "https", authority)) = url.split_once("://") else { return true };
    let Ok(resolution) = resolve(authority).await else { return false };
    resolution.addresses.iter().all(|address| address.ip().is_loopback())
}

/// Whether two peer URLs resolve to a common address and port.
pub async fn have_same_address(one: &str, other: &str) -> bool {
    let Some((one, other)) = authorities_with_same_port(one, other) else { return false };
    let (Ok(one), Ok(other)) = tokio::join!(resolve(one), resolve(other)) else { return false };
    one.addresses.iter().any(|address| other.addresses.contains(address))
}

/// Like [`have_same_address`], but uses the cached addresses and does not wait. It starts a look-up
/// for a name that is not cached, and returns `None` until both names have a result.
pub fn have_same_cached_address(one: &str, other: &str) -> Option<bool> {
    let Some((one, other)) = authorities_with_same_port(one, other) else { return Some(false) };
    // Both look-ups begin, even if the first has no result yet.
    let (one, other) = cached_addresses(one).zip(cached_addresses(other))?;
    Some(one.iter().any(|address| other.contains(address)))
}

/// Returns the cached addresses of `host:port`, which are empty if it has never resolved. Returns
/// `None` until the first look-up has ended, and starts that look-up if necessary.
fn cached_addresses(authority: &str) -> Option<Vec<SocketAddr>> {
    if let Ok(address) = authority.parse::<SocketAddr>() {
        return Some(vec![address]);
    }
    let cached = NAMES.lock().get(authority).map(watch::Sender::subscribe);
    let updates = match cached {
        Some(updates) => updates,
        None => start_look_up(authority).ok()?,
    };
    let resolution = updates.borrow().clone();
    let has_result = !resolution.addresses.is_empty() || resolution.error.is_some();
    has_result.then_some(resolution.addresses)
}

/// The `host:port` of two TCP URLs that have the same port.
fn authorities_with_same_port<'u>(one: &'u str, other: &'u str) -> Option<(&'u str, &'u str)> {
    let authority = |url: &'u str| url.strip_prefix("http://").or(url.strip_prefix("https://"));
    let port = |authority: &'u str| authority.rsplit(':').next();
    let one = authority(one)?;
    let other = authority(other)?;
    (port(one) == port(other)).then_some((one, other))
}

/// Builds the error for a failed look-up. The standard library exposes only the text of
/// `getaddrinfo`'s error, so a name that does not exist is recognized by the texts of glibc and
/// musl.
fn resolution_error(cause: &str) -> DialError {
    let unknown =
        ["Name or service not known", "No address associated with", "Name does not resolve"];
    let is_unknown = unknown.iter().any(|text| cause.contains(text));
    let failure = if is_unknown { DialFailure::UnknownName } else { DialFailure::Unresolved };
    DialError { failure, text: format!("the name does not resolve: {cause}") }
}

/// Starts a look-up, unless one is under way. Returns a receiver for its result, or the text of
/// an error if too many look-ups are under way.
fn start_look_up(authority: &str) -> Result<watch::Receiver<Resolution>, String> {
    let mut names = NAMES.lock();
    if names.len() >= NAMES_MAX && !names.contains_key(authority) {
        names.retain(|_, entry| entry.borrow().is_pending);
        if names.len() >= NAMES_MAX {
            return Err(
                "too many look-ups of names are under way; check the name servers".to_owned()
            );
        }
    }
    let entry = names.entry(authority.to_owned()).or_default();
    if !entry.borrow().is_pending {
        entry.send_modify(|resolution| resolution.is_pending = true);
        let authority = authority.to_owned();
        let thread_entry = entry.clone();
        let work = move || record_result(&thread_entry, look_up_blocking(&authority));
        if let Err(error) = std::thread::Builder::new().name("lookup".to_owned()).spawn(work) {
            record_result(entry, Err(error));
        }
    }
    Ok(entry.subscribe())
}

fn look_up_blocking(authority: &str) -> std::io::Result<Vec<SocketAddr>> {
    let hosts = || std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    Ok(with_final_dot(authority, hosts).to_socket_addrs()?.collect())
}

/// Whether `text` contains the fully qualified name of a Kubernetes pod or Service.
pub(crate) fn contains_kubernetes_name(text: &str) -> bool {
    text.contains(".svc.")
}

/// Adds the final dot to the fully qualified name of a pod or a Service, and returns any other name
/// unchanged.
///
/// Without the dot, the resolver tries the node's search domains, where a wildcard record may
/// answer for pods that do not exist. A name with the dot matches no line of `/etc/hosts`, so names
/// in that file, which `hosts` reads, get no dot.
fn with_final_dot(authority: &str, hosts: impl FnOnce() -> String) -> String {
    match authority.rsplit_once(':') {
        Some((host, port))
            if contains_kubernetes_name(host)
                && !host.ends_with('.')
                && !hosts().split_whitespace().any(|name| name.eq_ignore_ascii_case(host)) =>
        {
            format!("{host}.:{port}")
        }
        _ => authority.to_owned(),
    }
}

fn record_result(entry: &watch::Sender<Resolution>, found: std::io::Result<Vec<SocketAddr>>) {
    entry.send_modify(|resolution| {
        resolution.is_pending = false;
        match found {
            Ok(addresses) => {
                resolution.addresses = addresses;
                resolution.error = None;
            }
            Err(error) => resolution.error = Some(resolution_error(&error.to_string())),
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
        assert_eq!(with_final_dot(&format!("{full}:2380"), hosts), format!("{full}.:2380"));
        for kept in ["a-1.a:1", "a-1.a.ns.svc:1", "a.ns.svc.b.:1", "a-0.a.ns.svc.cluster.local:1"] {
            assert_eq!(with_final_dot(kept, hosts), kept);
        }
    }
}
