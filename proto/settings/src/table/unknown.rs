//! Decides how to treat a `METASTORE_` or `ETCD_` variable that sets nothing in the table of
//! variables.
//!
//! Pods of the Helm chart do not read `ETCD_` variables at all, so in those pods even supported
//! settings of etcd arrive here. Ignoring some of them would be unsafe, and these are errors.

use super::etcd::{self, Fate};
use super::flags::{ETCD_PREFIX, Flag};
use super::variables::{PREFIX, TABLE};
use crate::finding::{ConfigError, Finding, Warning};
use crate::value::parse;
use crate::value::urls;
use crate::variable::Variable;

/// The reason why an `ETCD_` variable has no effect in a pod. The chart's values replace these
/// variables.
pub(crate) const UNREAD: &str = "variables of etcd are not read in a pod of the chart";
const NO_SUCH_VARIABLE: &str = "there is no such variable";
/// The prefix of etcd's former experimental flags.
const EXPERIMENTAL: &str = "EXPERIMENTAL_";

/// The longest name of a Service, and of one of its ports (DNS labels).
const LABEL_MAX: usize = 63;
const PORT_OF_SERVICE: &str = "_SERVICE_PORT_";
/// The length, in characters, of the longest name that Kubernetes sets:
/// `<Service>_SERVICE_PORT_<port>`. A longer name is an error, and is truncated in the message.
const NAME_MAX: usize = LABEL_MAX + PORT_OF_SERVICE.len() + LABEL_MAX;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No message: Kubernetes set the variable for a Service.
    Silence,
    Warning(Warning),
    /// A setting of etcd's discovery service, which metastore lacks. It is an error for a member
    /// without data, and otherwise a warning.
    Discovery(Finding),
    ConfigError(ConfigError),
}

/// Decides whether a variable that is not in the table is an error, a warning, or ignored. No
/// message contains the value, which may be a secret.
pub(crate) fn classify(name: &str, text: &str) -> Verdict {
    if name.chars().count() > NAME_MAX {
        let beginning: String = name.chars().take(NAME_MAX).collect();
        return Verdict::ConfigError(Finding::of_name(
            format!("{beginning}…"),
            NO_SUCH_VARIABLE,
            "remove it",
        ));
    }
    if is_service_link(name, text) {
        return Verdict::Silence;
    }
    // This variable configures the build, and reaches the program through `cargo run`.
    if name == "METASTORE_CACHE" {
        let remedy = "to size core's cache, set METASTORE_BLOCK_CACHE_BYTES";
        return Verdict::Warning(Finding::of_name(name, "only the build reads it", remedy));
    }

    match name.strip_prefix(ETCD_PREFIX) {
        Some(setting) => classify_etcd_variable(name, setting, text),
        None => classify_own_variable(name, text),
    }
}

/// Classifies the variable `name`, which consists of `ETCD_` and `setting`.
fn classify_etcd_variable(name: &str, setting: &str, text: &str) -> Verdict {
    let setting = setting.strip_prefix(EXPERIMENTAL).unwrap_or(setting);
    if let Some(ours) = Variable::find(&format!("{PREFIX}{setting}")) {
        let is_known_to_etcd = Flag::of_etcd_variable(name).is_some();
        let reason = if is_known_to_etcd { UNREAD } else { "etcd has no such variable" };
        return Verdict::Warning(Finding::of_name(name, reason, format!("set {}", ours.name)));
    }
    classify_unsupported_setting(name, setting, text).unwrap_or_else(|| {
        let similar = Flag::nearest(setting).map(|it| it.with_prefix(ETCD_PREFIX));
        let remedy = remedy_for_typo(similar.as_deref());
        Verdict::Warning(Finding::of_name(name, "metastore has no such setting", remedy))
    })
}

/// Classifies a `METASTORE_` variable.
fn classify_own_variable(name: &str, text: &str) -> Verdict {
    let setting = name.strip_prefix(PREFIX).unwrap_or(name);
    classify_unsupported_setting(name, setting, text).unwrap_or_else(|| {
        let remedy = remedy_for_typo(nearest(name));
        Verdict::ConfigError(Finding::of_name(name, NO_SUCH_VARIABLE, remedy))
    })
}

/// Classifies a setting that etcd supports and metastore does not. Returns `None` if `setting` is
/// not one of those.
fn classify_unsupported_setting(name: &str, setting: &str, text: &str) -> Option<Verdict> {
    let warning = |reason, remedy: &str| Verdict::Warning(Finding::of_name(name, reason, remedy));
    Some(match etcd::fate(setting)? {
        Fate::Ignored(reason) => warning(reason, "remove it"),
        Fate::Moved(to, reason) => warning(reason, &format!("set {to} instead")),
        Fate::Discovery | Fate::Refused(..) if parse::boolean(text) == Ok(false) => {
            warning("this is off in any case", "remove it")
        }
        Fate::Discovery => {
            let (reason, remedy) = etcd::NO_DISCOVERY;
            Verdict::Discovery(Finding::of_name(name, reason, remedy))
        }
        Fate::Refused(reason, remedy) => {
            Verdict::ConfigError(Finding::of_name(name, reason, remedy))
        }
    })
}

fn remedy_for_typo(similar_name: Option<&str>) -> String {
    similar_name.map_or_else(|| "remove it".to_owned(), |name| format!("did you mean {name}?"))
}

/// Returns an error for an ignored `ETCD_` variable which says that the member belongs to a larger
/// or an existing cluster. Core could otherwise create an empty store of its own. There is no error
/// if the equivalent `METASTORE_` variable is set, which `is_set` tells.
pub(crate) fn unread_cluster(
    name: &str,
    text: &str,
    is_set: impl Fn(&str) -> bool,
) -> Option<ConfigError> {
    let setting = name.strip_prefix(ETCD_PREFIX)?;
    let implies_other_members = match setting {
        "INITIAL_CLUSTER_STATE" => text == "existing",
        "INITIAL_CLUSTER" => urls::cluster(text).is_ok_and(|members| members.len() > 1),
        _ => false,
    };
    let ours = format!("{PREFIX}{setting}");
    if !implies_other_members || is_set(&ours) {
        return None;
    }
    let reason = format!("{UNREAD}, so core could create an empty store of its own");
    Some(Finding::of_name(name, reason, format!("set {ours}")))
}

/// Returns an error for an ignored variable that was meant to set the root password, because core
/// would serve every client without a password. There is no error if one of metastore's variables
/// sets that password.
///
/// A name that only begins like a password variable is always an error, and is truncated in the
/// message.
pub(crate) fn unread_password(name: &str, is_set: impl Fn(&str) -> bool) -> Option<ConfigError> {
    const ROOT: &str = "ROOT_PASSWORD";
    let setting = name.strip_prefix(ETCD_PREFIX).or_else(|| name.strip_prefix(PREFIX))?;
    let stem = [ROOT, "FOLLOW_PASSWORD"].into_iter().find(|it| setting.starts_with(it))?;
    let suffix = setting.strip_prefix(stem)?;
    let our_name = |suffix: &str| format!("{PREFIX}{stem}{suffix}");
    if !matches!(suffix, "" | "_FILE") {
        // If the `=` after the name was forgotten, the suffix is a part of the password, and must
        // not be shown.
        let beginning = format!("{}…", name.strip_suffix(suffix)?);
        let remedy = format!("write {}=VALUE or {}=PATH", our_name(""), our_name("_FILE"));
        return Some(Finding::of_name(beginning, NO_SUCH_VARIABLE, remedy));
    }
    if stem != ROOT || is_set(&our_name("")) || is_set(&our_name("_FILE")) {
        return None;
    }
    let reason = format!("{UNREAD}, so every client could read and write all keys");
    Some(Finding::of_name(name, reason, format!("set {}", our_name(suffix))))
}

/// Returns an error for an ignored `ETCD_` variable that was meant to protect a port with TLS,
/// unless the equivalent `METASTORE_` variable is set. Peer settings count only if `has_peers`,
/// because the peer port is closed otherwise.
pub(crate) fn unread_tls(
    name: &str,
    text: &str,
    has_peers: bool,
    is_set: impl Fn(&str) -> bool,
) -> Option<ConfigError> {
    const TLS_SUFFIXES: [&str; 6] =
        ["AUTO_TLS", "CERT_FILE", "KEY_FILE", "TRUSTED_CA_FILE", "CERT_AUTH", "CRL_FILE"];
    let setting = name.strip_prefix(ETCD_PREFIX)?;
    let ours = Variable::find(&format!("{PREFIX}{setting}"))?.name;
    let protects_port =
        TLS_SUFFIXES.iter().any(|end| setting.ends_with(end)) || setting.contains("CERT_ALLOWED");
    let is_turned_off = parse::boolean(text) == Ok(false);
    let is_port_closed = !has_peers && setting.starts_with("PEER_");
    if !protects_port || is_turned_off || is_port_closed || is_set(ours) {
        return None;
    }
    let reason = format!("{UNREAD}, so the port would lack this protection");
    Some(Finding::of_name(name, reason, format!("set {ours}")))
}

/// Whether Kubernetes set the variable for a Service whose name begins with `metastore` or `etcd`.
///
/// For a Service `metastore`: METASTORE_SERVICE_HOST, METASTORE_SERVICE_PORT,
/// METASTORE_SERVICE_PORT_CLIENT, METASTORE_PORT, METASTORE_PORT_2379_TCP and
/// METASTORE_PORT_2379_TCP_ADDR (_PORT, _PROTO). For a Service `metastore-client`, the names
/// begin with METASTORE_CLIENT instead.
fn is_service_link(name: &str, text: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| text.starts_with(scheme));
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains(PORT_OF_SERVICE)
        || (name.ends_with("_PORT") && is_url)
        || name.match_indices("_PORT_").any(|(at, found)| {
            let tail = name.get(at + found.len()..).unwrap_or_default();
            is_numbered_port(tail)
        })
}

/// Whether `tail` has the form `2379_TCP`, optionally followed by `_PROTO`, `_PORT` or `_ADDR`.
fn is_numbered_port(tail: &str) -> bool {
    let mut words = tail.split('_');
    let number = words.next().unwrap_or_default();
    let protocol = words.next().unwrap_or_default();
    parse::is_whole_number(number)
        && ["TCP", "UDP", "SCTP"].contains(&protocol)
        && words.next().is_none_or(|detail| ["PROTO", "PORT", "ADDR"].contains(&detail))
        && words.next().is_none()
}

/// The variable that differs least from a misspelt name, by at most a quarter of its letters. If
/// there is none, this returns the variable whose name has the additional suffix `_FILE`.
pub(crate) fn nearest(name: &str) -> Option<&'static str> {
    let typed = name.to_uppercase().replace(EXPERIMENTAL, "");
    let distance_max = (typed.len().saturating_sub(PREFIX.len()) / 4).max(1);
    // Comparing the lengths first keeps a file of many unknown names quick to check.
    let similar = TABLE.iter().filter(|row| row.name.len().abs_diff(typed.len()) <= distance_max);
    let distances = similar.map(|row| (strsim::osa_distance(&typed, row.name), row.name));
    let nearest =
        distances.filter(|(distance, _)| *distance <= distance_max).min().map(|(_, name)| name);
    nearest.or_else(|| Some(Variable::find(&format!("{typed}_FILE"))?.name))
}

#[cfg(test)]
#[path = "unknown_tests.rs"]
mod tests;
