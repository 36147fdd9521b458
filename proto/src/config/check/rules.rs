//! Rules that concern several variables. A value that breaks one keeps both processes from
//! starting.
//!
//! A rule is skipped if one of its variables is invalid by itself: its value is only the default
//! then.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use super::tls;
use crate::config::finding::ConfigError;
use crate::config::settings::Settings;
use crate::config::table::{Field, Fields};
use crate::config::value::ListenUrl;
use crate::config::value::parse::shown;
use crate::config::value::urls;
use crate::socket_path::BYTES_MAX;

pub(super) const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(50);

type Rule = fn(&Fields, &Settings) -> Vec<ConfigError>;

/// The errors that concern several variables. `known` names the variables that are invalid.
pub(crate) fn errors(f: &Fields, settings: &Settings, known: &[String]) -> Vec<ConfigError> {
    // The variables that a rule uses, and the rule.
    let rules: [(&[&Field], Rule); 12] = [
        (&[&f.initial_cluster, &f.name, &f.initial_advertise_peer_urls], initial_cluster),
        (&[&f.admin_socket], socket_path),
        (&[], one_listener_a_file),
        (&[&f.initial_cluster, &f.initial_advertise_peer_urls], advertised_peers),
        (&[&f.listen_client_urls, &f.auto_tls, &f.client_cert_auth], tls::client_errors),
        (&[&f.listen_peer_urls, &f.peer_auto_tls, &f.peer_client_cert_auth], tls::peer_errors),
        (&[&f.cipher_suites, &f.tls_min_version, &f.tls_max_version], tls::protocol_errors),
        (
            &[&f.listen_client_urls, &f.sidecar_listen, &f.listen_peer_urls, &f.initial_cluster],
            one_listener_a_port,
        ),
        (&[&f.heartbeat_interval, &f.election_timeout], pace),
        (&[&f.ballast_bytes, &f.disk_capacity_bytes], ballast_and_capacity),
        (&[&f.observe_interval, &f.observation_max_age], observation_age),
        (&[&f.observation_max_age, &f.liveness_window], liveness_window),
    ];
    let is_invalid = |field: &&Field| known.iter().any(|it| it == field.variable.name);
    let applicable = rules.iter().filter(|(used, _)| !used.iter().any(is_invalid));
    applicable.flat_map(|(_, rule)| rule(f, settings)).collect()
}

/// A list with the error if `is_error`, and otherwise an empty list.
fn when(is_error: bool, error: impl FnOnce() -> ConfigError) -> Vec<ConfigError> {
    is_error.then(error).into_iter().collect()
}

fn pace(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let heartbeat = settings.raft.heartbeat_interval;
    let election = settings.raft.election_timeout;
    if heartbeat < Duration::from_millis(1) {
        return vec![fields.heartbeat_interval.finding("too short", "write at least 1ms")];
    }
    let error = |reason: &str, remedy| vec![fields.election_timeout.finding(reason, remedy)];
    if heartbeat * 5 > ELECTION_TIMEOUT_MAX {
        let remedy = format!("write at most {}", shown(ELECTION_TIMEOUT_MAX / 5));
        return vec![
            fields
                .heartbeat_interval
                .finding("more than a fifth of the longest election timeout", remedy),
        ];
    }
    if election < heartbeat * 5 {
        let reason = "shorter than five times METASTORE_HEARTBEAT_INTERVAL";
        return error(reason, format!("write at least {}", shown(heartbeat * 5)));
    }
    if election > ELECTION_TIMEOUT_MAX {
        return error("too long", format!("write at most {}", shown(ELECTION_TIMEOUT_MAX)));
    }
    Vec::new()
}

/// The socket in the data directory may have any length: `ShortPath` reaches it.
fn socket_path(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let len = settings.admin.socket.as_os_str().as_bytes().len();
    when(fields.admin_socket.is_given() && len > BYTES_MAX, || {
        let reason = format!("{len} bytes are too many for the path of a socket");
        fields.admin_socket.finding(reason, format!("write a path of at most {BYTES_MAX} bytes"))
    })
}

/// The variables with the listen URLs for clients and for metrics.
fn listened<'f>(fields: &'f Fields, settings: &'f Settings) -> [(&'f Field, &'f [ListenUrl]); 3] {
    let listen = &settings.listen;
    [
        (&fields.listen_client_urls, &listen.client_urls),
        (&fields.listen_client_http_urls, &listen.client_http_urls),
        (&fields.listen_metrics_urls, &listen.metrics_urls),
    ]
}

fn one_listener_a_file(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let mut owners = BTreeMap::from([(settings.admin.socket.as_path(), &fields.admin_socket)]);
    let mut found = Vec::new();
    for (field, urls) in listened(fields, settings) {
        for path in urls.iter().filter_map(ListenUrl::socket_path) {
            let owner = owners.entry(path).or_insert(field).variable.name;
            if owner != field.variable.name {
                let reason = format!("{owner} has the same socket");
                found.push(field.finding(reason, "write another path"));
            }
        }
    }
    found
}

/// Other members must be able to connect to this one.
fn advertised_peers(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    if settings.member.cluster.len() == 1 {
        return Vec::new();
    }
    let unreachable =
        settings.member.advertise_peer_urls.iter().find_map(|it| urls::unreachable(it));
    let remedy = "write a name or an address of this host, as in http://10.0.0.1:2380";
    let given = &fields.initial_advertise_peer_urls;
    let field = if given.is_given() { given } else { &fields.initial_cluster };
    unreachable.map(|reason| field.finding(reason, remedy)).into_iter().collect()
}

/// An address to listen on, and the variable that names it.
struct Listener<'f> {
    field: &'f Field,
    text: String,
    address: SocketAddr,
}

impl<'f> Listener<'f> {
    fn all(field: &'f Field, url: &ListenUrl) -> Vec<Self> {
        let listener = |address| Listener { field, text: url.text.clone(), address };
        url.addresses().into_iter().map(listener).collect()
    }
}

fn one_listener_a_port(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let listen = &settings.listen;
    let mut urls = Vec::new();
    for (field, all) in listened(fields, settings) {
        // `http` and `https` with the same host and port are one listener.
        let is_shared = |url: &ListenUrl| {
            let is_plain_twin =
                |it: &ListenUrl| !it.has_tls() && (it.host, it.port) == (url.host, url.port);
            url.has_tls() && all.iter().any(is_plain_twin)
        };
        urls.extend(all.iter().filter(|url| !is_shared(url)).map(|url| Listener::all(field, url)));
    }
    let address = settings.sidecar.listen;
    let sidecar = Listener { field: &fields.sidecar_listen, text: address.to_string(), address };
    // kubeadm serves etcd's metrics on the sidecar's default port, and runs no sidecar.
    let mut others = listen.metrics_urls.iter().chain(&listen.client_http_urls);
    let is_replaced = others.any(|url| url.port == address.port());
    if fields.sidecar_listen.is_given() || !is_replaced {
        urls.push(vec![sidecar]);
    }
    if settings.expects_peers() {
        let given = &fields.listen_peer_urls;
        let field = if given.is_given() { given } else { &fields.initial_cluster };
        // Peer URLs may overlap each other: a host name may mean any address of this host.
        urls.push(listen.peer_urls.iter().flat_map(|url| Listener::all(field, url)).collect());
    }
    let mut found = Vec::new();
    for (at, later) in urls.iter().enumerate() {
        let before = urls.iter().take(at).flatten();
        let pairs = before.flat_map(|other| later.iter().map(move |it| (other, it)));
        if let Some((other, it)) = pairs.into_iter().find(|(a, b)| overlap(a.address, b.address)) {
            let reason = format!("{} and {} would listen on the same port", other.text, it.text);
            found.push(it.field.finding(reason, "write another port"));
        }
    }
    found
}

/// Whether only one of the two addresses can be bound. `[::]` means both families; port 0 is any
/// free one.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let covers = |wide: IpAddr, narrow: IpAddr| match wide {
        IpAddr::V6(_) => wide.is_unspecified(),
        IpAddr::V4(any) => any == Ipv4Addr::UNSPECIFIED && narrow.is_ipv4(),
    };
    let (one, other) = (a.ip(), b.ip());
    a.port() != 0
        && a.port() == b.port()
        && (one == other || covers(one, other) || covers(other, one))
}

fn ballast_and_capacity(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let capacity = settings.store.disk_capacity_bytes;
    when(capacity > 0 && settings.store.ballast_bytes >= capacity, || {
        let reason = "not less than METASTORE_DISK_CAPACITY_BYTES: the store has no space";
        fields.ballast_bytes.finding(reason, format!("write less than {}", capacity / 10))
    })
}

fn observation_age(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let interval = settings.sidecar.observe_interval;
    when(settings.sidecar.health.observation_max_age < interval * 2, || {
        let reason = "shorter than twice METASTORE_OBSERVE_INTERVAL: one late response from core would \
                      make it unready";
        let remedy = format!("write at least {}", shown(interval * 2));
        fields.observation_max_age.finding(reason, remedy)
    })
}

fn liveness_window(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let health = &settings.sidecar.health;
    when(health.liveness_window <= health.observation_max_age, || {
        let reason = "not longer than METASTORE_OBSERVATION_MAX_AGE: an old response would have core \
                      restarted";
        let remedy = format!("write more than {}", shown(health.observation_max_age));
        fields.liveness_window.finding(reason, remedy)
    })
}

/// METASTORE_INITIAL_CLUSTER must list this member, or the member would bootstrap a separate
/// cluster.
fn initial_cluster(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let field = &fields.initial_cluster;
    if !field.is_given() {
        return Vec::new();
    }
    if let Err(refusal) = urls::members(field.text()) {
        return vec![field.finding(refusal.reason, refusal.remedy)];
    }
    let (me, cluster) = (&settings.member, &settings.member.cluster);
    let mut owners = BTreeMap::new();
    let duplicate = cluster.iter().find_map(|member| {
        let is_taken = |url| *owners.entry(url).or_insert(&member.name) != &member.name;
        let at = member.peer_urls.iter().map(|url| urls::authority(url)).position(is_taken)?;
        member.peer_urls.get(at)
    });
    if let Some(url) = duplicate {
        let reason = format!("two members have the URL {url}");
        return vec![field.finding(reason, "write for each member the URL at which it is reached")];
    }
    if let Some(error) = shared_name(fields, settings) {
        return vec![error];
    }
    let urls = &me.advertise_peer_urls;
    let is_listed = cluster.iter().any(|it| it.name == me.name && it.peer_urls == *urls);
    when(!is_listed, || {
        let pairs: Vec<_> = urls.iter().map(|url| format!("{}={url}", me.name)).collect();
        field.finding(
            "it does not have this member with its name and its peer URLs",
            format!("add {}, or correct METASTORE_NAME", pairs.join(",")),
        )
    })
}

/// Several members with the same name look like one member with several URLs, and each would
/// bootstrap its own cluster. So METASTORE_INITIAL_ADVERTISE_PEER_URLS must confirm that all these
/// URLs belong to this member, as in etcd. Each member checks only its own name.
fn shared_name(fields: &Fields, settings: &Settings) -> Option<ConfigError> {
    let (me, advertised) = (&settings.member, &fields.initial_advertise_peer_urls);
    let listed = me.cluster.iter().find(|it| it.name == me.name && it.peer_urls.len() > 1)?;
    let is_one_member = advertised.is_given() && me.advertise_peer_urls == listed.peer_urls;
    (!is_one_member).then(|| {
        let reason = format!(
            "{} URLs have the name {}: members with the same name would not form one cluster",
            listed.peer_urls.len(),
            me.name
        );
        let remedy = format!(
            "give each member a name of its own; if they are one member, set {}={}",
            advertised.variable.name,
            listed.peer_urls.join(",")
        );
        fields.initial_cluster.finding(reason, remedy)
    })
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
