//! The settings of a standby: a cluster that continuously copies the data of another etcd or
//! metastore cluster, called its source. They give the source's URLs and the credentials that core
//! presents there.

use std::time::Duration;

use super::auth::{LOGIN_PASSWORD_BYTES_MAX, Password, password_of};
use super::tls::{PortTlsSettings, file};
use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::parse::{self, Parsed, refusal};
use crate::value::urls;

#[derive(Clone, Debug)]
pub struct FollowSettings {
    /// Client URLs of the source's members. Empty: core follows nothing.
    pub urls: Vec<String>,
    /// Only the client certificate and the trusted CAs are set.
    pub tls: PortTlsSettings,
    pub login: Option<Login>,
    /// Whether writes are forwarded to the source.
    pub forward: bool,
    /// How often the standby compares the hash of its data with the source's hash. Zero means
    /// never.
    pub check_interval: Duration,
    /// If the standby has this cluster id, pod 0 promotes it to an independent cluster when the pod
    /// starts.
    pub promote: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: Password,
}

impl FollowSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let cert = &fields.follow_cert_file;
        let key = &fields.follow_key_file;
        for (given, missing) in [(cert, key), (key, cert)] {
            if given.is_given() && !missing.is_given() {
                let reason = format!("{} is not set", missing.variable.name);
                errors.push(given.finding(reason, "set both, or neither"));
            }
        }
        let tls = PortTlsSettings {
            client_cert_file: file(cert),
            client_key_file: file(key),
            trusted_ca_file: file(&fields.follow_trusted_ca_file),
            ..PortTlsSettings::default()
        };

        let urls = fields.follow.take_optional(errors, parse_urls).unwrap_or_default();
        let tls_field = [cert, &fields.follow_trusted_ca_file].into_iter().find(|it| it.is_given());
        if let Some(tls_field) = tls_field
            && urls.iter().any(|it| it.starts_with("http://"))
        {
            let reason = "METASTORE_FOLLOW has a URL without TLS";
            errors.push(tls_field.finding(reason, "begin every URL with https://"));
        }
        Self {
            urls,
            tls,
            login: parse_login(fields, errors),
            forward: fields.follow_forward.take(errors, parse::boolean),
            check_interval: fields.follow_check_interval.take(errors, parse::duration),
            promote: parse_promote(fields, errors),
        }
    }
}

fn parse_promote(fields: &Fields, errors: &mut Vec<ConfigError>) -> Option<u64> {
    let field = &fields.follow_promote;
    let id = field.take_optional(errors, |text| {
        let remedy = "write the standby's own cluster id, as `metastore-sidecar status` prints it";
        parse::cluster_id(text, remedy)
    })?;
    if !fields.stateful_set.is_given() {
        let reason = "only a pod of a StatefulSet promotes itself";
        errors.push(field.finding(reason, "remove it, and run `metastore-core restore`"));
    }
    for other in [&fields.follow, &fields.restore_from] {
        if !other.text().is_empty() {
            let reason = format!("{} is set too", other.variable.name);
            errors.push(field.finding(reason, "remove one of the two variables"));
        }
    }
    Some(id)
}

fn parse_login(fields: &Fields, errors: &mut Vec<ConfigError>) -> Option<Login> {
    let user = &fields.follow_user;
    let inline_password = &fields.follow_password;
    let password_file = &fields.follow_password_file;
    let password = password_of(inline_password, password_file, LOGIN_PASSWORD_BYTES_MAX, errors);
    if user.text().contains(':') {
        let remedy = "write only the name, and set METASTORE_FOLLOW_PASSWORD_FILE";
        errors.push(user.finding("it contains a colon", remedy));
        return None;
    }
    match [inline_password, password_file].into_iter().find(|it| it.is_given()) {
        None if user.is_given() => errors.push(user.finding(
            "the user has no password",
            "set METASTORE_FOLLOW_PASSWORD_FILE or METASTORE_FOLLOW_PASSWORD",
        )),
        Some(given) if !user.is_given() => {
            errors.push(given.finding("the password has no user", "set METASTORE_FOLLOW_USER"));
        }
        _ => {}
    }
    Some(Login { user: user.take_optional(errors, parse::text)?, password: password? })
}

fn parse_urls(text: &str) -> Parsed<Vec<String>> {
    let urls: Vec<_> = urls::urls(text)?.into_iter().map(|url| url.text).collect();
    if urls.iter().all(|url| url.starts_with("http")) {
        return Ok(urls);
    }
    Err(refusal("a source cannot be a Unix socket", "write for example https://host:2379"))
}

/// Parses the URLs of a source. The error never contains the text, which may contain a password.
pub fn source_urls(text: &str) -> Result<Vec<String>, String> {
    parse_urls(text).map_err(|it| format!("the source is {}; {}", it.reason, it.remedy))
}

#[cfg(test)]
mod tests {
    use crate::review;

    #[test]
    fn an_incomplete_or_unused_credential_is_an_error_that_shows_no_password() {
        let url = ("", "http://old:2379");
        let user = ("_USER", "root");
        for (variables, reason) in [
            (&[("_CERT_FILE", "a.crt")][..], "METASTORE_FOLLOW_KEY_FILE is not set"),
            (&[url, ("_TRUSTED_CA_FILE", "ca.crt")], "has a URL without TLS"),
            (&[user], "the user has no password"),
            (&[("_PASSWORD", "hunter2")], "the password has no user"),
            (&[("_USER", "root:hunter2")], "it contains a colon"),
            (&[("", "https://root:hunter2@old:2379")], "a user or a password"),
            (&[("", "unix://old:2379")], "Unix socket"),
            (&[("_PROMOTE", "yes")], "not a hexadecimal cluster id"),
            (&[("_PROMOTE", "8a")], "only a pod of a StatefulSet"),
            (&[url, ("_PROMOTE", "8a")], "METASTORE_FOLLOW is set too"),
        ] {
            let named =
                |(end, text): &(&str, &str)| (format!("METASTORE_FOLLOW{end}").into(), text.into());
            let errors = review(variables.iter().map(named), |_| Ok(String::new())).errors;
            let text = errors.iter().map(ToString::to_string).collect::<String>();
            assert!(text.contains(reason) && !text.contains("hunter2"), "{variables:?}: {text}");
        }
    }

    #[test]
    fn a_member_cannot_follow_its_own_url() {
        let named = ["METASTORE_FOLLOW", "METASTORE_LISTEN_CLIENT_URLS"];
        let variables = named.map(|name| (name.into(), "http://127.0.0.1:2379".into()));
        let errors = review(variables, |_| Ok(String::new())).settings.suspects.of_first_start;
        assert!(errors.iter().any(|it| it.to_string().contains("itself listens")), "{errors:?}");
    }
}
