//! Finds errors and warnings in the TLS settings of the client port and the peer port. No check
//! opens a file: core does that when it starts.
//!
//! "Auto TLS" means that core generates a self-signed certificate, as with etcd's `--auto-tls`.

use crate::finding::{ConfigError, Finding, Warning};
use crate::settings::Settings;
use crate::settings::tls::PortTlsSettings;
use crate::table::{Field, Fields};
use crate::value::ListenUrl;
use crate::value::ciphers::{self, CipherSuite, TlsVersion};
use crate::value::parse;

/// The client port or the peer port, so that both can share the checks.
struct Port<'f> {
    /// What the operator has written. Findings refer to these variables.
    written: PortVariables<'f>,
    /// What core uses. It differs from `written` where a variable is ignored: for example, auto TLS
    /// is off if a certificate file is set.
    effective: &'f PortTlsSettings,
    url_variable: UrlVariable<'f>,
    /// Whether the CA file and the restrictions are ignored. etcd ignores them on a peer port with
    /// auto TLS.
    ignores_verification: bool,
    if_certificate_is_missing: Severity,
}

/// The TLS variables of one port. Those of the peer port also have `PEER_` in their names.
struct PortVariables<'f> {
    cert_file: &'f Field,
    key_file: &'f Field,
    auto_tls: &'f Field,
    trusted_ca_file: &'f Field,
    client_cert_auth: &'f Field,
    /// The variables that further restrict callers: the revocation list and the allowed names.
    restrictions: Vec<&'f Field>,
}

/// The variable that messages name as the source of a port's URLs, which several variables can set.
struct UrlVariable<'f> {
    field: &'f Field,
    is_for_metrics: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Severity {
    Error,
    Warning,
}

impl<'f> UrlVariable<'f> {
    /// If the certificate is missing, this is the first variable with an `https://` URL, because
    /// the error must name the variable that asks for TLS.
    fn of_client_port(fields: &'f Fields, settings: &Settings) -> Self {
        let listen = &settings.listen;
        let lacks_certificate = |urls: &[ListenUrl]| {
            urls.iter().any(ListenUrl::has_tls) && !settings.tls.client.has_certificate()
        };
        if lacks_certificate(&listen.client_urls) {
            Self { field: &fields.listen_client_urls, is_for_metrics: false }
        } else if lacks_certificate(&listen.client_http_urls) {
            Self { field: &fields.listen_client_http_urls, is_for_metrics: false }
        } else if lacks_certificate(&listen.metrics_urls) {
            Self { field: &fields.listen_metrics_urls, is_for_metrics: true }
        } else {
            Self { field: &fields.listen_client_urls, is_for_metrics: false }
        }
    }

    fn of_peer_port(fields: &'f Fields) -> Self {
        let candidates = [&fields.listen_peer_urls, &fields.initial_advertise_peer_urls];
        let first_given = candidates.into_iter().find(|it| it.is_given());
        Self { field: first_given.unwrap_or(&fields.initial_cluster), is_for_metrics: false }
    }
}

impl<'f> Port<'f> {
    fn client(fields: &'f Fields, settings: &'f Settings) -> Self {
        Self {
            written: PortVariables {
                cert_file: &fields.cert_file,
                key_file: &fields.key_file,
                auto_tls: &fields.auto_tls,
                trusted_ca_file: &fields.trusted_ca_file,
                client_cert_auth: &fields.client_cert_auth,
                restrictions: vec![&fields.client_crl_file, &fields.client_cert_allowed_hostname],
            },
            effective: &settings.tls.client,
            url_variable: UrlVariable::of_client_port(fields, settings),
            ignores_verification: false,
            if_certificate_is_missing: Severity::Error,
        }
    }

    fn peer(fields: &'f Fields, settings: &'f Settings) -> Self {
        // A single member opens no peer port, so an advertised `https://` URL alone does not
        // require a certificate yet. Other members or explicit listen URLs do.
        let requires_listener = settings.expects_peers() || fields.listen_peer_urls.is_given();
        let severity = if requires_listener { Severity::Error } else { Severity::Warning };
        Self {
            written: PortVariables {
                cert_file: &fields.peer_cert_file,
                key_file: &fields.peer_key_file,
                auto_tls: &fields.peer_auto_tls,
                trusted_ca_file: &fields.peer_trusted_ca_file,
                client_cert_auth: &fields.peer_client_cert_auth,
                restrictions: vec![
                    &fields.peer_crl_file,
                    &fields.peer_cert_allowed_cn,
                    &fields.peer_cert_allowed_hostname,
                ],
            },
            effective: &settings.tls.peer,
            url_variable: UrlVariable::of_peer_port(fields),
            ignores_verification: settings.tls.peer.auto_tls && settings.is_like_etcd(),
            if_certificate_is_missing: severity,
        }
    }

    /// Returns a finding if the port serves TLS without a certificate, and that has the given
    /// severity on this port. If a key is set, [`incomplete_pair_error`] reports it instead.
    fn missing_certificate(&self, severity: Severity) -> Option<Finding> {
        let lacks_certificate = self.effective.serves_tls && !self.effective.has_certificate();
        let is_missing_pair = lacks_certificate && !self.written.key_file.is_given();
        if !is_missing_pair || severity != self.if_certificate_is_missing {
            return None;
        }
        let url_variable = variable_name(self.url_variable.field);
        let mut reason = format!("{url_variable} has https://, which needs a certificate");
        if self.url_variable.is_for_metrics {
            // Scripts look for this text of etcd.
            reason += ": client TLS key/cert (--cert-file, --key-file) must be provided for \
                       metrics secure url";
        }
        let remedy = format!(
            "set it and {}, or {}=true",
            variable_name(self.written.key_file),
            variable_name(self.written.auto_tls)
        );
        Some(Finding::of_name(variable_name(self.written.cert_file), reason, remedy))
    }

    /// Whether a CA file is given, or the system's CAs are trusted.
    fn has_ca(&self) -> bool {
        self.written.trusted_ca_file.is_given() || self.effective.trusts_system()
    }

    /// Reports variables that are set without another variable that they require.
    fn dependency_errors(&self) -> Vec<ConfigError> {
        let mut found = Vec::new();
        if let Some(error) = incomplete_pair_error(self.written.cert_file, self.written.key_file) {
            found.push(error);
        }
        if !self.has_ca() && !self.ignores_verification {
            let reason = "there is no CA to verify certificates with";
            let remedy = format!("set {}", variable_name(self.written.trusted_ca_file));
            for restriction in self.written.restrictions.iter().filter(|it| is_on(it)) {
                found.push(restriction.finding(reason, &remedy));
            }
        }
        found
    }

    /// Warns if TLS is configured, but callers can avoid it through an `http://` URL.
    fn plain_text_warning(&self) -> Option<Warning> {
        let written = &self.written;
        let mut tls_variables = [
            written.cert_file,
            written.key_file,
            written.auto_tls,
            written.trusted_ca_file,
            written.client_cert_auth,
        ]
        .into_iter()
        .chain(written.restrictions.iter().copied());
        if !self.effective.serves_tls
            && let Some(enabled) = tls_variables.find(|it| is_on(it))
        {
            let reason = "no listen URL has https://, so the port serves plain text to any caller";
            let remedy = format!("write https:// in {}", variable_name(self.url_variable.field));
            return Some(enabled.finding(reason, remedy));
        }
        if self.effective.serves_plain && self.has_ca() {
            let reason = "a caller that uses http:// needs no certificate";
            let remedy = "remove http:// when all callers use TLS";
            return Some(self.url_variable.field.finding(reason, remedy));
        }
        None
    }

    fn warnings(&self) -> Vec<Warning> {
        let mut found = Vec::new();
        found.extend(self.plain_text_warning());
        if is_on(self.written.auto_tls) && self.written.cert_file.is_given() {
            let reason =
                format!("it has no effect beside {}", variable_name(self.written.cert_file));
            found.push(self.written.auto_tls.finding(reason, "remove one of the two"));
        }
        if self.effective.serves_tls {
            found.extend(self.missing_ca_warnings());
        }
        found.extend(self.missing_certificate(Severity::Warning));
        found
    }

    /// Warns of settings that ask for client certificates while no CA is configured. They protect
    /// less than they seem to.
    fn missing_ca_warnings(&self) -> Vec<Warning> {
        if self.effective.trusts_system() {
            let reason = "no CA is set, so a client certificate from any of the system's CAs is \
                          accepted, as in etcd";
            let remedy = format!("set {}", variable_name(self.written.trusted_ca_file));
            return vec![self.written.client_cert_auth.finding(reason, remedy)];
        }
        if self.effective.auto_tls && self.effective.trusted_ca_file.is_none() {
            return self.auto_tls_warnings();
        }
        Vec::new()
    }

    /// Warns of each variable that asks to verify callers, on a port with auto TLS and no CA in
    /// effect. That includes the CA file, if it is given but ignored.
    fn auto_tls_warnings(&self) -> Vec<Warning> {
        let reason = format!(
            "it has no effect with {}, as in etcd: any caller may connect without a certificate",
            variable_name(self.written.auto_tls)
        );
        let remedy = format!(
            "use {} and {} to authenticate callers",
            variable_name(self.written.cert_file),
            variable_name(self.written.trusted_ca_file)
        );
        let verification_variables = [self.written.client_cert_auth, self.written.trusted_ca_file]
            .into_iter()
            .chain(self.written.restrictions.iter().copied());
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
    if !port.effective.serves_tls {
        return Vec::new();
    }
    port.missing_certificate(Severity::Error).into_iter().chain(port.dependency_errors()).collect()
}

pub(super) fn peer_errors(fields: &Fields, settings: &Settings) -> Vec<ConfigError> {
    if !settings.needs_peer_tls() {
        return Vec::new();
    }
    let port = Port::peer(fields, settings);
    let mut found = port.dependency_errors();
    found.extend(port.missing_certificate(Severity::Error));
    if let Some(error) =
        incomplete_pair_error(&fields.peer_client_cert_file, &fields.peer_client_key_file)
    {
        found.push(error);
    }
    if fields.peer_cert_allowed_cn.is_given() && fields.peer_cert_allowed_hostname.is_given() {
        let reason = "METASTORE_PEER_CERT_ALLOWED_HOSTNAME is set, too";
        found.push(fields.peer_cert_allowed_cn.finding(reason, "remove one of the two"));
    }
    if port.effective.auto_tls && port.effective.trusted_ca_file.is_some() {
        let reason = "the generated certificate is self-signed, so members that verify it with \
                      METASTORE_PEER_TRUSTED_CA_FILE would refuse it";
        found.push(port.written.auto_tls.finding(reason, "set METASTORE_PEER_CERT_FILE instead"));
    }
    found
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
    let mut found = Port::client(fields, settings).warnings();
    found.extend(Port::peer(fields, settings).warnings());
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
    let reason = format!(
        "core ignores the suites that lack forward secrecy or authenticated encryption: {}",
        names.join(", ")
    );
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
