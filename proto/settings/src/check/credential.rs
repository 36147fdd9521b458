//! Whether core may serve clients that present no credential. Only a start and `validate` apply
//! this rule. Other commands serve nobody, and in a container they do not see the flags of core.

use crate::effective::ValueSource;
use crate::finding::ConfigError;
use crate::settings::Settings;
use crate::settings::auth::{ALLOW_NONE_AUTHENTICATION, ALLOW_UNAUTHENTICATED};
use crate::value::ListenUrl;

const LISTEN: &str = "METASTORE_LISTEN_CLIENT_URLS";

impl Settings {
    /// Returns an error if a client needs no credential, although the operator has forbidden that,
    /// or although only an image's default lets other hosts connect. An operator who writes the
    /// listen URLs chooses who may connect, as with etcd.
    pub fn missing_credential(&self) -> Option<ConfigError> {
        // A standby has the users of its source, so a root password of its own protects nothing.
        let is_standby = !self.follow.urls.is_empty();
        let has_users = if is_standby {
            self.follow.login.is_some()
        } else {
            self.auth.root_password.is_some()
        };
        if has_users || self.auth.allow_unauthenticated == Some(true) {
            return None;
        }
        let variables = if is_standby {
            "METASTORE_FOLLOW_USER and its password"
        } else {
            "METASTORE_ROOT_PASSWORD or METASTORE_ROOT_PASSWORD_FILE"
        };
        let credentials =
            format!("set {variables}, or require client certificates on https:// URLs");
        let is_open = |url: &ListenUrl| !(url.has_tls() && self.tls.client.requires_certificates());
        // Under its own name, `false` is only the default. Bitnami's name forbids more.
        if self.effective.iter().any(|it| it.name() == ALLOW_NONE_AUTHENTICATION) {
            let reason = "clients would need no password or certificate";
            let is_broken = self.listen.for_clients().iter().any(is_open);
            return is_broken.then(|| self.finding(ALLOW_UNAUTHENTICATED, reason, credentials));
        }

        let mut effective = self.effective.iter();
        let is_default = effective
            .any(|it| it.variable.name == LISTEN && it.source == ValueSource::Installation);
        let is_exposed = |url: &ListenUrl| is_open(url) && url.is_public();
        (is_default && self.listen.client_urls.iter().any(is_exposed)).then(|| {
            let reason = "every host could read and write all keys at this default address";
            let remedy =
                format!("{credentials}; to serve every caller, set {ALLOW_UNAUTHENTICATED}=true");
            self.finding(LISTEN, reason, remedy)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_a_credential_only_if_every_url_requires_them() {
        let image = "METASTORE_DEFAULT_LISTEN_CLIENT_URLS=http://0.0.0.0:1";
        let tls = "METASTORE_CERT_FILE=a METASTORE_KEY_FILE=b";
        let ca = "METASTORE_TRUSTED_CA_FILE=c";
        let standby = "METASTORE_FOLLOW=http://source:1";
        let no = "ALLOW_NONE_AUTHENTICATION=no";
        for (line, is_refused) in [
            (format!("{image} {tls} {ca}"), true),
            (format!("{image} {standby} METASTORE_ROOT_PASSWORD=a"), true),
            (
                format!("{image} {standby} METASTORE_FOLLOW_USER=a METASTORE_FOLLOW_PASSWORD=b"),
                false,
            ),
            (format!("{image} {LISTEN}=http://0.0.0.0:1"), false),
            (format!("{image} ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:1"), false),
            ("METASTORE_DEFAULT_LISTEN_CLIENT_URLS=http://localhost:1".to_owned(), false),
            (format!("{image} {ALLOW_UNAUTHENTICATED}=false"), true),
            (format!("{ALLOW_UNAUTHENTICATED}=false"), false),
            (format!("{no} {tls} {ca} {LISTEN}=https://0.0.0.0:1"), false),
            (format!("{no} {tls} {LISTEN}=https://0.0.0.0:1"), true),
            (format!("{no} {tls} {ca} {LISTEN}=https://0.0.0.0:1,http://0.0.0.0:2"), true),
        ] {
            let pairs = line.split(' ').filter_map(|it| it.split_once('='));
            let variables = pairs.map(|(name, text)| (name.into(), text.into()));
            let settings = crate::review(variables, |_| Ok(String::new())).settings;
            assert_eq!(settings.missing_credential().is_some(), is_refused, "{line}");
        }
    }
}
