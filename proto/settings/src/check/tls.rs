//! Finds errors and warnings in the TLS settings of the client port and the peer port. No check
//! opens a file: core does that when it starts.
//!
//! "Auto TLS" means that core generates a self-signed certificate, as with etcd's `--auto-tls`.

use crate::finding::{ConfigError, Finding, Warning};
use crate::settings::Settings;
use crate::settings::tls::PortTlsSettings;
use crate::table::{Field, Fields};
use crate::value::ciphers::{self, CipherSuite, TlsVersion};
use crate::value::parse;

/// The TLS variables of the client port or the peer port, so that both ports can share the checks.
/// Each [`Field`] is a variable as the operator has written it.
struct Port<'f> {
    /// The values in effect. They lack the CA and the restrictions if those are ignored.
    settings: &'f PortTlsSettings,
    /// The variable that messages name as the source of the port's URLs.
    urls: &'f Field,
    cert: &'f Field,
    key: &'f Field,
    auto_tls: &'f Field,
    ca: &'f Field,
    cert_auth: &'f Field,
    /// Whether `ca` and `restrictions` are ignored. etcd ignores them on a peer port with auto TLS.
    ignores_verification: bool,
    /// The variables that further restrict callers: the revocation list and the allowed names.
    restrictions: Vec<&'f Field>,
}

impl<'f> Port<'f> {
    fn client(fields: &'f Fields, settings: &'f Settings) -> Self {
        let listen = &settings.listen;
        let url_variables = [
            (&fields.listen_client_urls, &listen.client_urls),
            (&fields.listen_client_http_urls, &listen.client_http_urls),
            (&fields.listen_metrics_urls, &listen.metrics_urls),
        ];
        let first_with_tls =
            url_variables.into_iter().find(|(_, urls)| urls.iter().any(|it| it.has_tls()));
        // If the certificate is missing, the error must name the variable that asks for TLS.
        let urls = match first_with_tls {
            Some((field, _)) if !settings.tls.client.has_certificate() => field,
            _ => &fields.listen_client_urls,
        };
        Self {
            settings: &settings.tls.client,
            urls,
            cert: &fields.cert_file,
            key: &fields.key_file,
            auto_tls: &fields.auto_tls,
            ca: &fields.trusted_ca_file,
            cert_auth: &fields.client_cert_auth,
            ignores_verification: false,
            restrictions: vec![&fields.client_crl_file, &fields.client_cert_allowed_hostname],
        }
    }

    fn peer(fields: &'f Fields, settings: &'f Settings) -> Self {
        let url_variables = [&fields.listen_peer_urls, &fields.initial_advertise_peer_urls];
        let first_given = url_variables.into_iter().find(|it| it.is_given());
        Self {
            settings: &settings.tls.peer,
            urls: first_given.unwrap_or(&fields.initial_cluster),
            cert: &fields.peer_cert_file,
            key: &fields.peer_key_file,
            auto_tls: &fields.peer_auto_tls,
            ca: &fields.peer_trusted_ca_file,
            cert_auth: &fields.peer_client_cert_auth,
            ignores_verification: settings.tls.peer.auto_tls && settings.is_like_etcd(),
            restrictions: vec![
                &fields.peer_crl_file,
                &fields.peer_cert_allowed_cn,
                &fields.peer_cert_allowed_hostname,
            ],
        }
    }

    /// Returns a finding if the port serves TLS and has no certificate. If a key is set, the
    /// missing certificate is reported by [`incomplete_pair_error`] instead.
    fn missing_certificate(&self) -> Option<Finding> {
        let lacks_certificate = self.settings.serves_tls && !self.settings.has_certificate();
        if !lacks_certificate || self.key.is_given() {
            return None;
        }
        let mut reason =
            format!("{} has https://, which needs a certificate", variable_name(self.urls));
        let is_for_metrics = variable_name(self.urls) == "METASTORE_LISTEN_METRICS_URLS";
        if is_for_metrics {
            // Scripts look for this text of etcd.
            reason += ": client TLS key/cert (--cert-file, --key-file) must be provided for \
                       metrics secure url";
        }
        let remedy = format!(
            "set it and {}, or {}=true",
            variable_name(self.key),
            variable_name(self.auto_tls)
        );
        Some(Finding::of_name(variable_name(self.cert), reason, remedy))
    }

    /// Whether a CA file is given, or the system's CAs are trusted.
    fn has_ca(&self) -> bool {
        self.ca.is_given() || self.settings.trusts_system()
    }

    fn errors(&self) -> Vec<ConfigError> {
        let mut found = Vec::new();
        if let Some(error) = incomplete_pair_error(self.cert, self.key) {
            found.push(error);
        }
        if !self.has_ca() && !self.ignores_verification {
            let reason = "there is no CA to verify certificates with";
            let remedy = format!("set {}", variable_name(self.ca));
            for restriction in self.restrictions.iter().filter(|it| is_on(it)) {
                found.push(restriction.finding(reason, &remedy));
            }
        }
        found
    }

    /// Warns if TLS is configured, but callers can avoid it through an `http://` URL.
    fn plain_text_warning(&self) -> Option<Warning> {
        let mut tls_variables = [self.cert, self.key, self.auto_tls, self.ca, self.cert_auth]
            .into_iter()
            .chain(self.restrictions.iter().copied());
        if !self.settings.serves_tls
            && let Some(enabled) = tls_variables.find(|it| is_on(it))
        {
            let reason = "no listen URL has https://, so the port serves plain text to any caller";
            let remedy = format!("write https:// in {}", variable_name(self.urls));
            return Some(enabled.finding(reason, remedy));
        }
        if self.settings.serves_plain && self.has_ca() {
            let reason = "a caller that uses http:// needs no certificate";
            return Some(self.urls.finding(reason, "remove http:// when all callers use TLS"));
        }
        None
    }

    fn warnings(&self) -> Vec<Warning> {
        let mut found = Vec::new();
        found.extend(self.plain_text_warning());
        if is_on(self.auto_tls) && self.cert.is_given() {
            let reason = format!("it has no effect beside {}", variable_name(self.cert));
            found.push(self.auto_tls.finding(reason, "remove one of the two"));
        }
        if self.settings.serves_tls {
            found.extend(self.missing_ca_warnings());
        }
        found
    }

    /// Warns of settings that ask for client certificates while no CA is configured. They protect
    /// less than they seem to.
    fn missing_ca_warnings(&self) -> Vec<Warning> {
        if self.settings.trusts_system() {
            let reason = "no CA is set, so a client certificate from any of the system's CAs is \
                          accepted, as in etcd";
            return vec![self.cert_auth.finding(reason, format!("set {}", variable_name(self.ca)))];
        }
        if self.settings.auto_tls && self.settings.trusted_ca_file.is_none() {
            return self.auto_tls_warnings();
        }
        Vec::new()
    }

    /// Warns of each variable that asks to verify callers, on a port with auto TLS and no CA in
    /// effect. That includes the CA file, if it is given but ignored.
    fn auto_tls_warnings(&self) -> Vec<Warning> {
        let reason = format!(
            "it has no effect with {}, as in etcd: any caller may connect without a certificate",
            variable_name(self.auto_tls)
        );
        let remedy = format!(
            "use {} and {} to authenticate callers",
            variable_name(self.cert),
            variable_name(self.ca)
        );
        let verification_variables =
            [self.cert_auth, self.ca].into_iter().chain(self.restrictions.iter().copied());
        verification_variables
            .filter(|it| is_on(it))
            .map(|it| it.finding(&reason, &remedy))
            .collect()
    }
}

fn variable_name(field: &Field) -> &'static str {
    field.variable.name
}

/// Whether the variable is set to anything other than `false`. This also works for paths and lists.
fn is_on(field: &Field) -> bool {
    field.is_given() && parse::boolean(field.text()) != Ok(false)
}

/// Returns an error if only one of a certificate and its key is set.
fn incomplete_pair_error(cert: &Field, key: &Field) -> Option<ConfigError> {
    let (given, missing) = if cert.is_given() { (cert, key) } else { (key, cert) };
    (given.is_given() && !missing.is_given()).then(|| {
        let reason = format!("it is not set, and {} needs it", variable_name(given));
        Finding::of_name(variable_name(missing), reason, "set both")
    })
}

pub(super) fn client_errors(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let port = Port::client(fields, settings);
    if !port.settings.serves_tls {
        return Vec::new();
    }
    port.missing_certificate().into_iter().chain(port.errors()).collect()
}

pub(super) fn peer_errors(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    if !settings.needs_peer_tls() {
        return Vec::new();
    }
    let port = Port::peer(fields, settings);
    let mut found = port.errors();
    if requires_peer_listener(fields, settings)
        && let Some(error) = port.missing_certificate()
    {
        found.push(error);
    }
    if let Some(error) =
        incomplete_pair_error(&fields.peer_client_cert_file, &fields.peer_client_key_file)
    {
        found.push(error);
    }
    if fields.peer_cert_allowed_cn.is_given() && fields.peer_cert_allowed_hostname.is_given() {
        let reason = "METASTORE_PEER_CERT_ALLOWED_HOSTNAME is set, too";
        found.push(fields.peer_cert_allowed_cn.finding(reason, "remove one of the two"));
    }
    if port.settings.auto_tls && port.settings.trusted_ca_file.is_some() {
        // The certificate of auto TLS is self-signed, so members that verify it would refuse it.
        let reason = "no CA of METASTORE_PEER_TRUSTED_CA_FILE signs what core makes itself";
        found.push(port.auto_tls.finding(reason, "set METASTORE_PEER_CERT_FILE instead"));
    }
    found
}

/// Whether the peer port needs a certificate now: there are other members, or the listen URLs are
/// set explicitly. A single member opens no peer port, so an advertised `https://` URL alone causes
/// only a warning.
fn requires_peer_listener(fields: &Fields, settings: &Settings) -> bool {
    settings.expects_peers() || fields.listen_peer_urls.is_given()
}

/// Checks that the TLS versions and the cipher suites are consistent with each other.
pub(super) fn protocol_errors(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    let tls = &settings.tls;
    let is_usable = |suite: &CipherSuite| match suite {
        CipherSuite::Tls12(_) => true,
        CipherSuite::Tls13 => tls.max_version == TlsVersion::Tls13,
        CipherSuite::Weak(_) => false,
    };
    if tls.min_version > tls.max_version {
        let reason = "it is above METASTORE_TLS_MAX_VERSION";
        return vec![fields.tls_min_version.finding(reason, "change one of the two")];
    }
    if tls.cipher_suites.is_empty() {
        return Vec::new();
    }
    if tls.min_version == TlsVersion::Tls13 {
        let reason = "METASTORE_TLS_MIN_VERSION is TLS1.3, whose suites cannot be chosen";
        return vec![fields.cipher_suites.finding(reason, "remove one of the two")];
    }
    if !tls.cipher_suites.iter().any(is_usable) {
        let reason = "core can use none of these suites";
        return vec![fields.cipher_suites.finding(reason, ciphers::SUITES_REMEDY)];
    }
    Vec::new()
}

pub(super) fn warnings(fields: &Fields, settings: &Settings) -> Vec<Warning> {
    let peer = Port::peer(fields, settings);
    let mut found = Port::client(fields, settings).warnings();
    found.extend(peer.warnings());
    if !requires_peer_listener(fields, settings)
        && let Some(warning) = peer.missing_certificate()
    {
        found.push(warning);
    }
    let unused_variables = [&fields.client_cert_file, &fields.client_key_file];
    for unused in unused_variables.into_iter().filter(|it| it.is_given()) {
        let reason = "it has no effect: core never calls its own client port";
        found.push(unused.finding(reason, "remove it"));
    }
    found.extend(weak_suites_warning(fields, settings));
    found
}

/// Warns of the listed cipher suites that core does not implement because they are weak.
fn weak_suites_warning(fields: &Fields, settings: &Settings) -> Option<Warning> {
    let name_if_weak = |suite: &CipherSuite| match suite {
        CipherSuite::Weak(name) => Some(*name),
        CipherSuite::Tls12(_) | CipherSuite::Tls13 => None,
    };
    let names: Vec<_> = settings.tls.cipher_suites.iter().filter_map(name_if_weak).collect();
    if names.is_empty() {
        return None;
    }
    let reason = format!("core does not have {}, and uses the others", names.join(", "));
    Some(fields.cipher_suites.finding(reason, "remove them from the list"))
}

#[cfg(test)]
mod tests {
    use crate::{Review, review};

    const HTTPS: &str = "LISTEN_CLIENT_URLS=https://localhost:1";
    const PAIR: &str = "CERT_FILE=/c KEY_FILE=/k";
    const PEER: &str = "PEER_CERT_FILE=/c PEER_KEY_FILE=/k PEER_TRUSTED_CA_FILE=/a";
    const GCM: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";

    fn reviewed(line: &str) -> Review {
        let pairs = line.split(' ').map(|pair| pair.split_once('=').unwrap());
        let vars = pairs.map(|(name, text)| (format!("METASTORE_{name}").into(), text.into()));
        review(vars, |_| Ok(String::new()))
    }

    #[test]
    fn an_error_names_its_variable() {
        for (line, variable) in [
            (HTTPS.to_owned(), "CERT_FILE"),
            (format!("{HTTPS} CERT_FILE=/c"), "KEY_FILE"),
            (format!("{HTTPS} {PAIR} CLIENT_CRL_FILE=/r"), "CLIENT_CRL_FILE"),
            ("LISTEN_PEER_URLS=https://localhost:2".to_owned(), "PEER_CERT_FILE"),
            ("TLS_MIN_VERSION=TLS1.1".to_owned(), "TLS_MIN_VERSION"),
            ("TLS_MIN_VERSION=TLS1.3 TLS_MAX_VERSION=TLS1.2".to_owned(), "TLS_MIN_VERSION"),
            (format!("TLS_MIN_VERSION=TLS1.3 CIPHER_SUITES={GCM}"), "CIPHER_SUITES"),
            ("CIPHER_SUITES=TLS_RSA_WITH_RC4_128_SHA".to_owned(), "CIPHER_SUITES"),
            (format!("CIPHER_SUITES={GCM},AES"), "CIPHER_SUITES"),
        ] {
            let named: Vec<_> = reviewed(&line).errors.into_iter().map(|it| it.variable).collect();
            assert_eq!(named, [format!("METASTORE_{variable}")], "{line}");
        }
    }

    #[test]
    fn what_has_no_effect_is_one_warning() {
        for line in [PAIR, PEER, &format!("CIPHER_SUITES={GCM},TLS_RSA_WITH_RC4_128_SHA")] {
            let Review { errors, warnings, .. } = reviewed(line);
            assert_eq!((errors.len(), warnings.len()), (0, 1), "{line}");
        }
    }

    #[test]
    fn both_schemes_share_a_port() {
        let Review { errors, settings, .. } =
            reviewed(&format!("{HTTPS},http://localhost:1 {PAIR}"));
        assert_eq!(errors, []);
        assert!(settings.tls.client.serves_tls && settings.tls.client.serves_plain);
    }

    #[test]
    fn peers_are_authenticated_only_without_a_plain_listener() {
        let with = |urls| reviewed(&format!("{PEER} LISTEN_PEER_URLS={urls}")).settings;
        assert!(with("https://localhost:2").peers_are_authenticated());
        assert!(!with("https://localhost:2,http://localhost:2").peers_are_authenticated());
    }

    #[test]
    fn a_list_with_the_old_scheme_follows_the_advertised_url() {
        let Review { errors, settings, .. } = reviewed(&format!(
            "{PEER} NAME=a INITIAL_CLUSTER=a=http://a:2,b=http://b:2 \
             INITIAL_ADVERTISE_PEER_URLS=https://a:2"
        ));
        assert_eq!(errors, []);
        assert_eq!(settings.member.cluster[1].peer_urls, ["https://b:2"]);
    }
}
