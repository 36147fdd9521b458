//! The settings for finding the initial members in DNS SRV records, as with etcd's
//! `--discovery-srv`.

use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::parse::{Parsed, refusal};

/// The limits of DNS for a whole name and for one label.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;
/// The suffix shares its label with the 17 bytes of `_etcd-server-ssl-`.
const SUFFIX_BYTES_MAX: usize = LABEL_BYTES_MAX - 17;

#[derive(Clone, Debug)]
pub struct DiscoverySettings {
    pub domain: String,
    /// METASTORE_DISCOVERY_SRV_NAME with a leading hyphen, or empty if that variable is not set.
    suffix: String,
}

impl DiscoverySettings {
    /// The names of the SRV records, each with the scheme of the members that it lists.
    pub fn records(&self) -> [(&'static str, String); 2] {
        let Self { domain, suffix } = self;
        [
            ("https", format!("_etcd-server-ssl{suffix}._tcp.{domain}")),
            ("http", format!("_etcd-server{suffix}._tcp.{domain}")),
        ]
    }

    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Option<Self> {
        let domain = fields.discovery_srv.take_optional(errors, domain)?;
        let suffix = fields.discovery_srv_name.take_optional(errors, suffix).unwrap_or_default();
        if fields.initial_cluster.is_given() {
            let reason = "METASTORE_INITIAL_CLUSTER lists the members, too";
            errors.push(fields.discovery_srv.finding(reason, "remove one of the two"));
        }
        Some(Self { domain, suffix })
    }
}

fn is_label(text: &str, bytes_max: usize) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=bytes_max).contains(&text.len()) && text.bytes().all(is_allowed)
}

fn domain(text: &str) -> Parsed<String> {
    let mut labels = text.strip_suffix('.').unwrap_or(text).split('.');
    if text.len() <= NAME_BYTES_MAX && labels.all(|it| is_label(it, LABEL_BYTES_MAX)) {
        Ok(text.to_owned())
    } else {
        Err(refusal("not a DNS domain", "write for example cluster.example.com"))
    }
}

fn suffix(text: &str) -> Parsed<String> {
    if is_label(text, SUFFIX_BYTES_MAX) {
        Ok(format!("-{text}"))
    } else {
        Err(refusal("not a part of a DNS label", "write at most 46 letters, digits and hyphens"))
    }
}
