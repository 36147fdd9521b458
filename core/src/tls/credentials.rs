//! From the files of a port to the configurations of rustls: all of them, or an error.

use std::fmt;
use std::sync::Arc;

use metastore_proto::config::{CipherSuite, PortTlsSettings, TlsFile, TlsSettings, TlsVersion};
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion, version};

use super::certificate::{check_time, parse};
use super::files::{BYTES_MAX, CRL_BYTES_MAX, Contents};
use super::trust::Trust;
use super::verifier::{AnyServer, Verifier};

/// Where Debian, Red Hat and Alpine have the CAs of the system.
const SYSTEM_CAS: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// The files of a port, as they were read at one time.
#[derive(PartialEq, Eq)]
pub(super) struct Files {
    serving: Option<[Contents; 2]>,
    calling: Option<[Contents; 2]>,
    cas: Option<Contents>,
    revoked: Option<Contents>,
}

impl Files {
    pub(super) fn read(port: &PortTlsSettings) -> Result<Self, String> {
        let read = |file: &Option<TlsFile>, max| {
            file.as_ref().map(|it| Contents::read(it, max)).transpose()
        };
        let pair = |cert, key| {
            let both = read(cert, BYTES_MAX)?.zip(read(key, BYTES_MAX)?);
            Ok::<_, String>(both.map(<[Contents; 2]>::from))
        };
        Ok(Self {
            serving: pair(&port.cert_file, &port.key_file)?,
            calling: pair(&port.client_cert_file, &port.client_key_file)?,
            cas: read(&port.trusted_ca_file, BYTES_MAX)?,
            revoked: read(&port.crl_file, CRL_BYTES_MAX)?,
        })
    }

    /// Refuses a certificate that is not valid now, unless `used` has it: a revocation must take
    /// effect even when the member's own certificate has expired.
    pub(super) fn check_new_leaves(
        &self,
        used: Option<&Self>,
        now: UnixTime,
    ) -> Result<(), String> {
        let leaf = |it: &Contents| it.certificates().map(|chain| chain.into_iter().next());
        let before = used.map_or([&None, &None], |used| [&used.serving, &used.calling]);
        for (new, old) in [&self.serving, &self.calling].into_iter().zip(before) {
            if let Some([new, _]) = new
                && let Some(der) = leaf(new)?
                && old.as_ref().map_or(Ok(None), |[old, _]| leaf(old))?.as_ref() != Some(&der)
                && let Ok(certificate) = parse(&der)
                && let Err(refusal) = check_time(&certificate, now)
            {
                let is_over = refusal == rustls::CertificateError::Expired;
                let what = if is_over { "has expired" } else { "is not valid yet" };
                return Err(
                    new.error(format!("the certificate {what}; renew it, or check the clock"))
                );
            }
        }
        Ok(())
    }
}

/// The earliest notAfter of the certificates in a file, or nextUpdate of its revocation lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// The variable in lower case, without the prefix.
    pub file: String,
    pub unix_seconds: i64,
}

impl Expiry {
    fn earliest(contents: &Contents, times: impl Iterator<Item = i64>) -> Option<Self> {
        let file = contents.file.variable.trim_start_matches("METASTORE_").to_ascii_lowercase();
        Some(Self { file, unix_seconds: times.min()? })
    }

    fn of_certificates(contents: &Contents, all: &[CertificateDer<'_>]) -> Option<Self> {
        let parsed = all.iter().filter_map(|der| parse(der).ok());
        Self::earliest(contents, parsed.map(|it| it.validity().not_after.timestamp()))
    }
}

pub(super) struct Credentials {
    /// `None` without a certificate: the member only calls with TLS.
    pub server: Option<Arc<ServerConfig>>,
    pub client: Arc<ClientConfig>,
    /// `None`: no CAs are configured, and callers show no certificates.
    pub trust: Option<Arc<Trust>>,
    pub expiries: Vec<Expiry>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("expiries", &self.expiries).finish_non_exhaustive()
    }
}

impl Credentials {
    /// `calls`: this member opens connections with these files.
    pub(super) fn new(
        files: &Files,
        port: &PortTlsSettings,
        settings: &TlsSettings,
        calls: bool,
    ) -> Result<Self, String> {
        let (provider, mut expiries) = (Arc::new(provider(settings)), Vec::new());
        let mut load = |pair: &Option<[Contents; 2]>| {
            pair.as_ref().map(|it| certified(it, &provider, &mut expiries)).transpose()
        };
        let serving = load(&files.serving)?;
        let calling = load(&files.calling)?.or_else(|| serving.clone());
        let trust =
            files.cas.as_ref().map(|cas| trust(cas, files, port, &mut expiries)).transpose()?;
        let versions = versions(settings);
        let unusable = |error| format!("METASTORE_CIPHER_SUITES: {error}; list other suites");

        let server = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let server = server.with_protocol_versions(&versions).map_err(unusable)?;
        let server = match &trust {
            Some(trust) => server.with_client_cert_verifier(Arc::new(Verifier(Arc::clone(trust)))),
            None => server.with_no_client_auth(),
        };
        let server = serving.map(|pair| {
            let mut config = server.with_cert_resolver(pair);
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            // A resumed session would not show its certificate again.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Arc::new(config)
        });

        let verifier: Arc<dyn ServerCertVerifier> = match &trust {
            Some(trust) => Arc::new(Verifier(Arc::clone(trust))),
            None if port.auto_tls => Arc::new(AnyServer),
            None if calls => Arc::new(Verifier(Arc::new(Trust::new(system_cas())))),
            None => Arc::new(Verifier(Arc::default())),
        };
        let client = ClientConfig::builder_with_provider(provider);
        let client = client.with_protocol_versions(&versions).map_err(unusable)?;
        let client = client.dangerous().with_custom_certificate_verifier(verifier);
        let mut client = match calling {
            Some(pair) => client.with_client_cert_resolver(pair),
            None => client.with_no_client_auth(),
        };
        client.alpn_protocols = vec![b"h2".to_vec()];
        client.resumption = Resumption::disabled();
        Ok(Self { server, client: Arc::new(client), trust, expiries })
    }
}

fn provider(settings: &TlsSettings) -> CryptoProvider {
    let (mut provider, listed) = (aws_lc_rs::default_provider(), &settings.cipher_suites);
    provider.cipher_suites.retain(|it| {
        listed.is_empty()
            || matches!(it, SupportedCipherSuite::Tls13(_))
            || listed.contains(&CipherSuite::Tls12(it.suite().into()))
    });
    provider
}

fn versions(settings: &TlsSettings) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::Tls13, &version::TLS13), (TlsVersion::Tls12, &version::TLS12)];
    let allowed = settings.min_version..=settings.max_version;
    all.into_iter().filter(|it| allowed.contains(&it.0)).map(|it| it.1).collect()
}

fn certified(
    [cert, key]: &[Contents; 2],
    provider: &CryptoProvider,
    expiries: &mut Vec<Expiry>,
) -> Result<Arc<SingleCertAndKey>, String> {
    let chain = cert.certificates()?;
    let signer = provider.key_provider.load_private_key(key.key()?).map_err(|_unsupported| {
        key.error("core cannot use this key; use RSA of 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519")
    })?;
    let leaf = chain.first().and_then(|der| parse(der).ok());
    if leaf.as_ref().map(|it| it.public_key().raw) != signer.public_key().as_deref() {
        return Err(key.error(format!(
            "the key does not match the first certificate in {}; use the two files of one pair",
            cert.file.variable
        )));
    }
    expiries.extend(Expiry::of_certificates(cert, &chain));
    Ok(Arc::new(CertifiedKey::new(chain, signer).into()))
}

fn trust(
    cas: &Contents,
    files: &Files,
    port: &PortTlsSettings,
    expiries: &mut Vec<Expiry>,
) -> Result<Arc<Trust>, String> {
    let trusted = cas.certificates()?;
    expiries.extend(Expiry::of_certificates(cas, &trusted));
    let mut trust = Trust::new(trusted);
    trust.allowed_cn.clone_from(&port.allowed_cn);
    trust.allowed_hostname.clone_from(&port.allowed_hostname);
    if let Some(file) = &files.revoked {
        let damaged = |_| file.error("it is not a whole revocation list; write the file again");
        let updates: Result<Vec<_>, _> =
            file.revocation_lists()?.iter().map(|der| trust.revoke(der)).collect();
        expiries.extend(Expiry::earliest(file, updates.map_err(damaged)?.into_iter().flatten()));
    }
    Ok(Arc::new(trust))
}

/// Empty if the system has none: then no member is trusted. As for etcd, SSL_CERT_FILE names
/// another bundle.
fn system_cas() -> Vec<CertificateDer<'static>> {
    let bundle = match std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()) {
        Some(path) => CertificateDer::pem_file_iter(path).ok(),
        None => SYSTEM_CAS.iter().find_map(|path| CertificateDer::pem_file_iter(path).ok()),
    };
    bundle.into_iter().flatten().map_while(Result::ok).collect()
}
