//! Checks that a member connects from an address that its certificate names, as etcd does. The
//! certificate may name the address itself, or a host that DNS maps to or from the address.
//!
//! The *caller* is the member that connects. The check runs only after its certificate was
//! verified, so a stranger cannot cause a DNS look-up.

use std::collections::HashSet;
use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use socket2::SockAddr;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::x509::Names;

/// The most checks that query the name server at the same time. Further checks wait until their
/// timeout.
const LOOKUPS_MAX: usize = 4;
/// The most host names that one check resolves.
const HOSTS_MAX: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(8);
/// A caller that has passed before is let in if the name server takes longer than this.
const KNOWN_TIMEOUT: Duration = Duration::from_millis(200);
/// When this many callers are remembered, all of them are forgotten.
const KNOWN_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct AddressCheck {
    /// The hosts of the members in the settings. A wildcard name cannot be resolved, so the hosts
    /// that match it are resolved instead.
    member_hosts: Vec<String>,
    lookups: Arc<Semaphore>,
    /// The callers whose last look-up has succeeded.
    known: Arc<Mutex<HashSet<(IpAddr, Names)>>>,
}

impl AddressCheck {
    pub(super) fn new(member_hosts: Vec<String>) -> Self {
        Self { member_hosts, lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)), known: Arc::default() }
    }

    /// Checks a caller at `address` whose certificate contains `names`. As in etcd, a certificate
    /// without any host name or address passes.
    pub(super) async fn check(&self, names: &Names, address: IpAddr) -> Result<(), String> {
        let address = address.to_canonical();
        let names_nothing = names.addresses.is_empty() && names.hosts.is_empty();
        if names_nothing || names.addresses.contains(&address) {
            return Ok(());
        }
        let caller = (address, names.clone());
        let is_known = self.known.lock().contains(&caller);
        let limit = if is_known { KNOWN_TIMEOUT } else { TIMEOUT };
        if !names.hosts.is_empty() {
            // If the look-up times out, the caller passes only if its previous look-up succeeded.
            let passes = timeout(limit, self.look_up(caller)).await.unwrap_or(is_known);
            if passes {
                return Ok(());
            }
        }
        Err(format!(
            "its certificate names neither the address {address} nor a host that resolves to it; \
             add one, or set METASTORE_PEER_SKIP_CLIENT_SAN_VERIFICATION"
        ))
    }

    /// Returns whether DNS confirms the caller's address, and records the result in `known`.
    async fn look_up(&self, caller: (IpAddr, Names)) -> bool {
        let Ok(permit) = Arc::clone(&self.lookups).acquire_owned().await else { return false };
        let member_hosts = self.member_hosts.clone();
        let known = Arc::clone(&self.known);
        // A look-up cannot be cancelled. After a timeout it keeps its permit until it ends, and its
        // result is recorded for the caller's next connection.
        let work = move || {
            let _permit = permit;
            let (address, names) = &caller;
            let is_confirmed = dns_confirms(*address, names, &member_hosts);
            let mut known = known.lock();
            if known.len() >= KNOWN_MAX {
                known.clear();
            }
            if is_confirmed {
                known.insert(caller);
            } else {
                known.remove(&caller);
            }
            is_confirmed
        };
        spawn_blocking(work).await.unwrap_or(false)
    }
}

/// Whether the reverse look-up of `address` gives a host that the certificate covers, or one of the
/// certificate's hosts resolves to `address`. It blocks.
fn dns_confirms(address: IpAddr, names: &Names, member_hosts: &[String]) -> bool {
    let is_below_wildcard = |host: &str| {
        names
            .hosts
            .iter()
            .any(|it| it.starts_with("*.") && host.ends_with(it.trim_start_matches('*')))
    };
    let resolves_to_address = |host: &String| {
        let found = (host.as_str(), 0).to_socket_addrs();
        found.is_ok_and(|mut all| all.any(|it| it.ip().to_canonical() == address))
    };
    if let Some(host) = reverse_look_up(address)
        && (names.hosts.contains(&host) || is_below_wildcard(&host))
    {
        return true;
    }
    let exact = names.hosts.iter().filter(|host| !host.starts_with('*'));
    let covered = member_hosts.iter().filter(|host| is_below_wildcard(host));
    covered.chain(exact).take(HOSTS_MAX).any(resolves_to_address)
}

/// Returns the host name of `address` from a reverse look-up, in lower case.
#[expect(unsafe_code, reason = "the standard library has no reverse look-up")]
fn reverse_look_up(address: IpAddr) -> Option<String> {
    // This is `NI_MAXHOST` in C.
    const HOST_BYTES: libc::socklen_t = 1025;
    let address = SockAddr::from(SocketAddr::new(address, 0));
    let mut host = [0_u8; HOST_BYTES as usize];
    // SAFETY: both pointers are valid for the lengths beside them, and no service is asked for.
    let code = unsafe {
        libc::getnameinfo(
            address.as_ptr().cast(),
            address.len(),
            host.as_mut_ptr().cast(),
            HOST_BYTES,
            std::ptr::null_mut(),
            0,
            libc::NI_NAMEREQD,
        )
    };
    if code != 0 {
        return None;
    }
    let host = CStr::from_bytes_until_nul(&host).ok()?.to_str().ok()?;
    Some(host.trim_end_matches('.').to_ascii_lowercase())
}
