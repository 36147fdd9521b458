//! Compares two lists of peer URLs by the addresses that their host names resolve to.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use crate::value::urls;

/// The minimum time allowed for DNS look-ups. It is long because an unresponsive name server costs
/// 5 s for each search domain.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a name that does not resolve is looked up again.
const LOOKUP_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns `None` if both lists resolve to the same addresses. If a name still does not resolve
/// after `retry_timeout`, that failure is the reason. A look-up that is under way may take
/// longer: it is abandoned only once [`LOOKUP_TIMEOUT`] has also elapsed since this call began.
pub(super) fn why_addresses_differ(
    listed: &[String],
    advertised: &[String],
    retry_timeout: Duration,
) -> Option<String> {
    let began = Instant::now();
    let deadline = began + retry_timeout.max(LOOKUP_TIMEOUT);
    loop {
        match resolve_to_same_addresses(listed, advertised, deadline) {
            Ok(true) => return None,
            Ok(false) => return Some("these are different addresses".to_owned()),
            Err(why) if began.elapsed() + LOOKUP_RETRY_PAUSE >= retry_timeout => return Some(why),
            Err(_unresolved) => std::thread::sleep(LOOKUP_RETRY_PAUSE),
        }
    }
}

/// Whether the lists have the same length, and each URL has a counterpart in the other list that is
/// equal or resolves to a common address. Fails if a name does not resolve.
fn resolve_to_same_addresses(
    listed: &[String],
    advertised: &[String],
    until: Instant,
) -> Result<bool, String> {
    for (these, others) in [(listed, advertised), (advertised, listed)] {
        for url in these {
            if !has_counterpart(url, others, until)? {
                return Ok(false);
            }
        }
    }
    Ok(listed.len() == advertised.len())
}

fn has_counterpart(url: &str, others: &[String], until: Instant) -> Result<bool, String> {
    if others.iter().any(|other| other.eq_ignore_ascii_case(url)) {
        return Ok(true);
    }
    // The loop continues after a match, so any candidate that does not resolve is an error.
    let mut is_found = false;
    for other in others.iter().filter(|other| have_same_scheme_and_port(url, other)) {
        let addresses = resolve(url, until)?;
        let other_addresses = resolve(other, until)?;
        is_found |= addresses.iter().any(|address| other_addresses.contains(address));
    }
    Ok(is_found)
}

/// Whether two TCP URLs have the same scheme and the same port.
fn have_same_scheme_and_port(one: &str, other: &str) -> bool {
    let is_tcp = one.starts_with("http");
    is_tcp
        && one.split(':').next() == other.split(':').next()
        && one.rsplit(':').next() == other.rsplit(':').next()
}

/// Resolves the host of `url`, waiting no later than `until`. A look-up cannot be cancelled, so it
/// runs on a thread that may outlive this call.
fn resolve(url: &str, until: Instant) -> Result<Vec<SocketAddr>, String> {
    let authority = urls::authority(url).to_owned();
    let (sender, found) = channel();
    let look_up = move || drop(sender.send(authority.to_socket_addrs().map(Iterator::collect)));
    let unresolved = |why: &dyn std::fmt::Display| format!("{url} does not resolve ({why})");
    let thread = std::thread::Builder::new().name("lookup".to_owned());
    thread.spawn(look_up).map_err(|error| unresolved(&error))?;
    match found.recv_timeout(until.saturating_duration_since(Instant::now())) {
        Ok(found) => found.map_err(|error| unresolved(&error)),
        Err(_late) => Err(unresolved(&"the name servers do not respond")),
    }
}
