//! Writes the audit lines of the log: one for each change of users, roles or members, and lines for
//! refused requests. The member that serves the client writes them, regardless of the log level.
//!
//! Clients choose the names in these lines. Names are therefore logged as fields, which the log
//! quotes and escapes.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use metastore_domain::KeyRange;
use metastore_domain::auth::{Caller, ROOT};
use metastore_domain::command::{AuthChange, Permission};
use parking_lot::Mutex;
use tonic::Status;

use crate::tls::Socket;

/// The interval between summaries. The first of several equal refusals is logged at once, and the
/// next summary logs how often it was repeated.
pub const SUMMARY_SECONDS: u64 = 10;
/// The most distinct refusals that are logged between two summaries. Further ones are only counted.
const DISTINCT_REFUSALS_MAX: usize = 256;
/// The most bytes of a name or a key in a line.
const TEXT_MAX: usize = 256;

/// The user and the address that a request came from, and the name of the request.
#[derive(Debug, Clone)]
pub struct Actor {
    user: String,
    /// `None`: the admin socket, or the member itself.
    address: Option<SocketAddr>,
    request: &'static str,
}

impl Actor {
    pub fn client(user: &str, address: SocketAddr, request: &'static str) -> Self {
        Self { user: shortened(user.as_bytes()), address: Some(address), request }
    }

    /// An operator at the admin socket, the sidecar, or the member itself.
    pub fn local(request: &'static str) -> Self {
        Self { user: String::new(), address: None, request }
    }

    /// Begins the audit line of a change. Pass the result of the change to [`Change::finish`].
    pub fn begin_change(self, subject: String) -> Change {
        // This failure is logged if the line is dropped before `finish` replaces it.
        Change { actor: self, subject, failure: Some("unknown: the call was cancelled".to_owned()) }
    }

    pub fn user(&self) -> &str {
        &self.user
    }

    pub fn address(&self) -> String {
        match self.address {
            None => "local".to_owned(),
            Some(address) if address == Socket::UNIX_ADDRESS => "unix".to_owned(),
            Some(address) => address.to_string(),
        }
    }
}

/// Returns the caller's user name for an audit line, or an empty string if it has none.
pub fn user(caller: Option<&Caller>) -> &str {
    caller.and_then(Caller::as_client).map_or("", |(name, _)| name)
}

/// The pending audit line of a change. The line is written when this value is dropped, so it also
/// appears if the client cancels its call, in which case the proposal may still be applied.
#[derive(Debug)]
pub struct Change {
    actor: Actor,
    subject: String,
    /// Why the change is not confirmed. `None`: it has succeeded.
    failure: Option<String>,
}

impl Change {
    /// Appends details that are known only after the change, such as the number of keys written.
    pub fn add_to_subject(&mut self, text: &str) {
        self.subject += text;
    }

    /// Writes the line with the outcome of the change, and returns `result` unchanged.
    pub fn finish<T, E: Clone + Into<Status>>(mut self, result: Result<T, E>) -> Result<T, E> {
        self.failure = result.as_ref().err().map(|error| error.clone().into().message().to_owned());
        result
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let Self { actor, subject, failure } = self;
        let user = actor.user.as_str();
        let address = actor.address();
        let request = actor.request;
        let subject = subject.as_str();
        match failure.as_deref() {
            None => {
                tracing::info!(target: "audit", user, address, request, subject, "audit: changed");
            }
            Some(reason) => tracing::info!(
                target: "audit", user, address, request, subject, reason, "audit: not confirmed"
            ),
        }
    }
}

/// Describes the users, roles and keys that a change affects. Passwords are left out.
pub fn subject(change: &AuthChange) -> String {
    let named = |kind: &str, name: &str| format!("{kind} '{}'", shortened(name.as_bytes()));
    let keys = |range: &KeyRange| {
        format!("key '{}', range_end '{}'", shortened(range.start()), shortened(&range.wire_end()))
    };
    match change {
        AuthChange::Enable | AuthChange::Disable => "auth".to_owned(),
        AuthChange::AddRoot { .. } | AuthChange::ResetRoot { .. } => named("user", ROOT),
        AuthChange::AddUser { name, .. }
        | AuthChange::DeleteUser { name }
        | AuthChange::SetPassword { name, .. } => named("user", name),
        AuthChange::GrantRole { user, role } | AuthChange::RevokeRole { user, role } => {
            format!("{}, {}", named("user", user), named("role", role))
        }
        AuthChange::AddRole { name } | AuthChange::DeleteRole { name } => named("role", name),
        AuthChange::Grant { role, permission: Permission { access, range } } => {
            format!("{}, {access:?}, {}", named("role", role), keys(range))
        }
        AuthChange::Revoke { role, range } => format!("{}, {}", named("role", role), keys(range)),
    }
}

fn shortened(text: &[u8]) -> String {
    match text.get(..TEXT_MAX) {
        Some(start) if text.len() > TEXT_MAX => format!("{}…", String::from_utf8_lossy(start)),
        _ => String::from_utf8_lossy(text).into_owned(),
    }
}

/// The refusals since the last summary.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    repeated: HashMap<RefusalKey, Repeated>,
    /// The number of refusals that did not fit within [`DISTINCT_REFUSALS_MAX`].
    others: u64,
}

/// Two refusals count as equal if all of these fields are equal.
#[derive(Debug, PartialEq, Eq, Hash)]
struct RefusalKey {
    user: String,
    address: Option<IpAddr>,
    request: &'static str,
    reason: &'static str,
}

#[derive(Debug)]
struct Repeated {
    /// The actor of the first refusal, which has already been logged.
    actor: Actor,
    /// The number of refusals that followed it.
    count: u64,
}

impl Refusals {
    /// Logs a refusal if it is the first of its kind since the last summary, and otherwise counts
    /// it.
    pub fn note(&self, actor: Actor, reason: &'static str) {
        let key = RefusalKey {
            user: actor.user.clone(),
            address: actor.address.map(|address| address.ip()),
            request: actor.request,
            reason,
        };
        let mut counts = self.0.lock();
        if let Some(repeated) = counts.repeated.get_mut(&key) {
            repeated.count += 1;
        } else if counts.repeated.len() == DISTINCT_REFUSALS_MAX {
            counts.others += 1;
        } else {
            counts.repeated.insert(key, Repeated { actor: actor.clone(), count: 0 });
            drop(counts);
            log_refusal(&actor, reason, 1);
        }
    }

    /// Logs the refusals that were only counted, and resets the counts.
    pub fn summarize(&self) {
        let Counts { repeated, others } = std::mem::take(&mut *self.0.lock());
        for (key, Repeated { actor, count }) in &repeated {
            if *count > 0 {
                log_refusal(actor, key.reason, *count);
            }
        }
        if others > 0 {
            tracing::warn!(target: "audit", count = others, "audit: refused, too many kinds to name");
        }
    }
}

fn log_refusal(actor: &Actor, reason: &str, count: u64) {
    let user = actor.user.as_str();
    let address = actor.address();
    let request = actor.request;
    tracing::warn!(target: "audit", user, address, request, reason, count, "audit: refused");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_take_bounded_memory_and_are_all_counted() {
        let refusals = Refusals::default();
        for number in (0..1000).chain(0..1000) {
            let name = format!("{number}{}", "x".repeat(100_000));
            refusals.note(Actor::client(&name, ([127, 0, 0, 1], number).into(), "Put"), "no");
        }
        let counts = refusals.0.lock();
        assert!(counts.repeated.keys().all(|kind| kind.user.len() < 2 * TEXT_MAX));
        let repeats: u64 = counts.repeated.values().map(|repeated| repeated.count).sum();
        assert_eq!((counts.repeated.len(), repeats, counts.others), (256, 256, 2000 - 512));
    }
}
