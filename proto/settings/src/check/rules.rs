//! Rules that concern several variables. If the settings break a rule, neither core nor the sidecar
//! starts.
//!
//! A rule is skipped if one of its variables is already invalid by itself. That variable has been
//! replaced by its default, so the rule would judge a value that the operator did not write.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use metastore_messages::socket_path::BYTES_MAX;

use super::tls;
use crate::finding::ConfigError;
use crate::settings::Settings;
use crate::table::{Field, Fields};
use crate::value::parse::shown;
use crate::value::urls;
use crate::value::{ListenUrl, covers};

pub(super) const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(50);

type Rule = fn(&Fields, &Settings) -> Vec<ConfigError>;

/// Applies every rule that does not depend on one of the `invalid` variables.
pub(crate) fn errors(fields: &Fields, settings: &Settings, invalid: &[String]) -> Vec<ConfigError> {
    // The variables that a rule uses, and the rule.
    let rules: [(&[&Field], Rule); 11] = [
        (&[&fields.admin_socket], socket_path),
        (&[], distinct_socket_files),
        (&[&fields.initial_cluster, &fields.initial_advertise_peer_urls], advertised_peers),
        (
            &[&fields.listen_client_urls, &fields.auto_tls, &fields.client_cert_auth],
            tls::client_errors,
        ),
        (
            &[&fields.listen_peer_urls, &fields.peer_auto_tls, &fields.peer_client_cert_auth],
            tls::peer_errors,
        ),
        (
            &[&fields.cipher_suites, &fields.tls_min_version, &fields.tls_max_version],
            tls::protocol_errors,
        ),
        (
            &[
                &fields.listen_client_urls,
                &fields.sidecar_listen,
                &fields.listen_peer_urls,
                &fields.initial_cluster,
            ],
            distinct_ports,
        ),
        (&[&fields.heartbeat_interval, &fields.election_timeout], raft_timeouts),
        (&[&fields.ballast_bytes, &fields.disk_capacity_bytes], ballast_and_capacity),
        (&[&fields.observe_interval, &fields.observation_max_age], observation_age),
        (&[&fields.observation_max_age, &fields.liveness_window], liveness_window),
    ];
    let is_invalid = |field: &&Field| invalid.iter().any(|it| it == field.variable.name);
    let applicable = rules.iter().filter(|(used, _)| !used.iter().any(is_invalid));
    applicable.flat_map(|(_, rule)| rule(fields, settings)).collect()
}

/// A list with the error if `is_error`, and otherwise an empty list.
fn error_if(is_error: bool, error: impl FnOnce() -> ConfigError) -> Vec<ConfigError> {
    if is_error { vec![error()] } else { Vec::new() }
}

/// The election timeout must be at least five heartbeat intervals, and at most 50 s.
fn raft_timeouts(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let heartbeat = settings.raft.heartbeat_interval;
    let election = settings.raft.election_timeout;
    if heartbeat < Duration::from_millis(1) {
        return vec![fields.heartbeat_interval.finding("too short", "write at least 1ms")];
    }
    if heartbeat * 5 > ELECTION_TIMEOUT_MAX {
        let reason = "more than a fifth of the longest election timeout";
        let remedy = format!("write at most {}", shown(ELECTION_TIMEOUT_MAX / 5));
        return vec![fields.heartbeat_interval.finding(reason, remedy)];
    }
    if election < heartbeat * 5 {
        let reason = "shorter than five times METASTORE_HEARTBEAT_INTERVAL";
        let remedy = format!("write at least {}", shown(heartbeat * 5));
        return vec![fields.election_timeout.finding(reason, remedy)];
    }
    if election > ELECTION_TIMEOUT_MAX {
        let remedy = format!("write at most {}", shown(ELECTION_TIMEOUT_MAX));
        return vec![fields.election_timeout.finding("too long", remedy)];
    }
    Vec::new()
}

/// A configured admin socket must fit in a socket address. The default socket in the data directory
/// is exempt, because the programs reach it through a shorter alias (`ShortPath`).
fn socket_path(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let len = settings.admin.socket.as_os_str().as_bytes().len();
    error_if(fields.admin_socket.is_given() && len > BYTES_MAX, || {
        let reason = format!("{len} bytes are too many for the path of a socket");
        fields.admin_socket.finding(reason, format!("write a path of at most {BYTES_MAX} bytes"))
    })
}

/// Pairs each variable that lists client or metrics listen URLs with its parsed URLs.
fn listen_variables<'f>(
    fields: &'f Fields,
    settings: &'f Settings,
) -> [(&'f Field, &'f [ListenUrl]); 3] {
    let listen = &settings.listen;
    [
        (&fields.listen_client_urls, &listen.client_urls),
        (&fields.listen_client_http_urls, &listen.client_http_urls),
        (&fields.listen_metrics_urls, &listen.metrics_urls),
    ]
}

/// Two variables must not name the same Unix socket.
fn distinct_socket_files(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let mut first_users = BTreeMap::from([(settings.admin.socket.as_path(), &fields.admin_socket)]);
    let mut found = Vec::new();
    for (field, urls) in listen_variables(fields, settings) {
        for path in urls.iter().filter_map(ListenUrl::socket_path) {
            let first_user = first_users.entry(path).or_insert(field).variable.name;
            if first_user != field.variable.name {
                let reason = format!("{first_user} has the same socket");
                found.push(field.finding(reason, "write another path"));
            }
        }
    }
    found
}

/// In a cluster, an advertised peer URL must not have port 0, because other members could not
/// connect to it. A wildcard address causes only a warning elsewhere, because it works between
/// members on one host.
fn advertised_peers(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    if settings.member.cluster.len() == 1 {
        return Vec::new();
    }
    let mut without_port =
        settings.member.advertise_peer_urls.iter().filter(|it| it.ends_with(":0"));
    let Some(reason) = without_port.find_map(|it| urls::why_unreachable(it)) else {
        return Vec::new();
    };
    let remedy = "write the host and the port of this member, as in http://10.0.0.1:2380";
    let given = &fields.initial_advertise_peer_urls;
    let field = if given.is_given() { given } else { &fields.initial_cluster };
    vec![field.finding(reason, remedy)]
}

/// Two variables must not claim one port. The URLs of a single variable may overlap. The sidecar's
/// default address does not count, because core may run alone: see [`sidecar_conflict`].
fn distinct_ports(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let mut claims = Vec::new();
    for (field, urls) in listen_variables(fields, settings) {
        claims.push(PortClaim::of_urls(field, urls));
    }
    if fields.sidecar_listen.is_given() {
        let address = settings.sidecar.listen;
        let addresses = vec![(address.to_string(), address)];
        claims.push(PortClaim { field: &fields.sidecar_listen, addresses });
    }
    if settings.expects_peers() {
        let given = &fields.listen_peer_urls;
        let field = if given.is_given() { given } else { &fields.initial_cluster };
        claims.push(PortClaim::of_urls(field, &settings.listen.peer_urls));
    }

    // Each variable is compared only with those before it, so that a conflict is reported once.
    let mut errors = Vec::new();
    for (index, claim) in claims.iter().enumerate() {
        let mut earlier_claims = claims.iter().take(index);
        if let Some(error) = earlier_claims.find_map(|earlier| claim.conflict_with(earlier)) {
            errors.push(error);
        }
    }
    errors
}

/// The addresses on which one variable makes a process listen.
struct PortClaim<'f> {
    field: &'f Field,
    /// Each address, paired with the URL or other text that names it in an error.
    addresses: Vec<(String, SocketAddr)>,
}

impl<'f> PortClaim<'f> {
    fn of_urls(field: &'f Field, urls: &[ListenUrl]) -> Self {
        let mut addresses = Vec::new();
        for url in urls {
            for address in url.addresses() {
                addresses.push((url.text.clone(), address));
            }
        }
        Self { field, addresses }
    }

    /// Returns an error for the first pair of addresses that overlap.
    fn conflict_with(&self, earlier: &Self) -> Option<ConfigError> {
        for (earlier_text, earlier_address) in &earlier.addresses {
            for (text, address) in &self.addresses {
                if overlap(*earlier_address, *address) {
                    let reason = format!("{earlier_text} and {text} would listen on the same port");
                    let remedy =
                        format!("write another port here or in {}", earlier.field.variable.name);
                    return Some(self.field.finding(reason, remedy));
                }
            }
        }
        None
    }
}

/// Returns an error if the sidecar uses its default address and core listens on the same port. Only
/// the sidecar applies this rule, because core may run without a sidecar.
pub fn sidecar_conflict(settings: &Settings) -> Option<ConfigError> {
    const LISTEN: &str = "METASTORE_SIDECAR_LISTEN";
    let is_given =
        settings.effective.iter().any(|it| it.variable.name == LISTEN && it.source.is_given());
    if is_given {
        return None;
    }
    let address = settings.sidecar.listen;
    let (variable, url) = settings
        .bound_urls()
        .find(|(_, url)| url.addresses().into_iter().any(|it| overlap(it, address)))?;
    let reason = format!(
        "{} of {variable} and the sidecar's default address would listen on the same port",
        url.text
    );
    Some(settings.finding(LISTEN, reason, "set it to a free address, such as 127.0.0.1:2390"))
}

/// Whether the two addresses cannot both be bound. `0.0.0.0` does not conflict with an IPv6 address
/// on the same port, because core then binds it for IPv4 only.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    covers(a, b) || covers(b, a)
}

/// The ballast must be smaller than the disk capacity, if that is set.
fn ballast_and_capacity(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let capacity = settings.store.disk_capacity_bytes;
    error_if(capacity > 0 && settings.store.ballast_bytes >= capacity, || {
        let reason = "not less than METASTORE_DISK_CAPACITY_BYTES: the store has no space";
        // The remedy suggests a tenth of the capacity, although the rule accepts more.
        fields.ballast_bytes.finding(reason, format!("write less than {}", capacity / 10))
    })
}

/// The sidecar must accept core's last response for at least two of its polling intervals.
fn observation_age(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let interval = settings.sidecar.observe_interval;
    error_if(settings.sidecar.health.observation_max_age < interval * 2, || {
        let reason = "shorter than twice METASTORE_OBSERVE_INTERVAL: one late response from core would \
                      make it unready";
        let remedy = format!("write at least {}", shown(interval * 2));
        fields.observation_max_age.finding(reason, remedy)
    })
}

/// The liveness probe, whose failure restarts core, must tolerate a longer silence than the
/// readiness probe.
fn liveness_window(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let health = &settings.sidecar.health;
    error_if(health.liveness_window <= health.observation_max_age, || {
        let reason = "not longer than METASTORE_OBSERVATION_MAX_AGE: an old response would have core \
                      restarted";
        let remedy = format!("write more than {}", shown(health.observation_max_age));
        fields.liveness_window.finding(reason, remedy)
    })
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
