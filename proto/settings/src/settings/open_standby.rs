//! Decides from the settings whether a standby, which is a live copy of another cluster, would be
//! more open than that source, and whether the operator allows that.

use super::auth::ALLOW_UNAUTHENTICATED;
use super::sections::Settings;
use crate::finding::Finding;
use crate::value::ListenUrl;

impl Settings {
    /// Whether this member, as a standby without users, serves other hosts only if they present a
    /// certificate, as it does itself at the source.
    ///
    /// Bitnami's name of the permission does not lift that. Setups of that image contain it as a
    /// matter of course, also if they require certificates.
    pub fn guards_source(&self) -> bool {
        if self.follow.tls.client_cert_file.is_none() {
            return false;
        }
        let has_own_name = self.effective.iter().any(|it| it.name() == ALLOW_UNAUTHENTICATED);
        !(has_own_name && self.auth.allow_unauthenticated == Some(true))
    }

    /// Whether this member presents a certificate to the source, and other hosts can connect to it
    /// without one. A certificate from any of the system's CAs does not count: anybody can get one.
    pub fn listens_more_openly_than_source(&self) -> bool {
        let is_open = |url: &ListenUrl| {
            url.is_public() && !(url.has_tls() && self.tls.client.trusted_ca_file.is_some())
        };
        self.follow.tls.client_cert_file.is_some() && self.listen.for_clients().iter().any(is_open)
    }

    /// The finding about a member that refuses other hosts as long as it is a standby without
    /// users. `None` if no such host can connect, or if the operator allows them.
    pub fn open_standby_finding(&self) -> Option<Finding> {
        if !self.guards_source() || !self.listens_more_openly_than_source() {
            return None;
        }
        let reason = "the standby presents this certificate to a source without users, but \
                      requires none from its own clients, so it refuses other hosts";
        let remedy = "listen only on https:// URLs, and set METASTORE_CERT_FILE, METASTORE_KEY_FILE \
                      and METASTORE_TRUSTED_CA_FILE";
        let mut finding = self.finding("METASTORE_FOLLOW_CERT_FILE", reason, remedy);
        // This name is added afterwards, so that it is never respelled as Bitnami's.
        finding.remedy =
            format!("{}; to serve every caller, set {ALLOW_UNAUTHENTICATED}=true", finding.remedy);
        Some(finding)
    }
}

#[cfg(test)]
mod tests {
    use crate::review;

    #[test]
    fn only_certificates_or_the_permission_under_its_own_name_let_other_hosts_use_a_standby() {
        let listen = "METASTORE_LISTEN_CLIENT_URLS";
        let plain = (listen, "http://0.0.0.0:2379");
        let tls = (listen, "https://0.0.0.0:2379");
        let ca = ("METASTORE_TRUSTED_CA_FILE", "ca");
        let alias = ("ALLOW_NONE_AUTHENTICATION", "yes");
        let own = |text| ("METASTORE_ALLOW_UNAUTHENTICATED", text);
        for (more, permission, refuses) in [
            (&[][..], None, false),
            (&[plain], None, true),
            (&[tls], None, true),
            (&[tls, ca], None, false),
            (&[tls, ("METASTORE_CLIENT_CERT_AUTH", "true")], None, true),
            (&[plain, ca], None, true),
            (&[tls, ca, ("METASTORE_LISTEN_CLIENT_HTTP_URLS", "http://[::]:80")], None, true),
            (&[plain, own("true")], Some(true), false),
            (&[plain, alias], Some(true), true),
            (&[plain, alias, own("false")], Some(false), true),
        ] {
            let given = [("METASTORE_FOLLOW_CERT_FILE", "a"), ("METASTORE_FOLLOW_KEY_FILE", "b")];
            let variables = given.iter().chain(more).map(|(name, text)| (name.into(), text.into()));
            let settings = review(variables, |_| Ok(String::new())).settings;
            assert_eq!(settings.auth.allow_unauthenticated, permission, "{more:?}");
            assert_eq!(settings.open_standby_finding().is_some(), refuses, "{more:?}");
        }
    }
}
