//! Builds the rustls configurations of a port from its certificate, key, CA and revocation files.
//! If any file is unusable, the result is an error and no configuration is built.

use std::fmt;
use std::sync::Arc;

use metastore_settings::{CipherSuite, Finding, PortTlsSettings, TlsFile, TlsSettings, TlsVersion};
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion, version};

use super::files::{BYTES_MAX, CRL_BYTES_MAX, Contents};
use super::server_name;
use super::verifier::{AnyServer, ClientVerifier, ServerVerifier};
use super::x509::{Certificate, Trust, ancestors};

/// Where Debian, Red Hat and Alpine have the CAs of the system.
const SYSTEM_CAS: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
/// rustls refuses a handshake message above 64 KiB, so other members would refuse a longer chain.
const CHAIN_BYTES_MAX: usize = 60_000;

/// The files of a port, as they were read at one time.
#[derive(PartialEq, Eq)]
pub(super) struct Files {
    /// The certificate that this member presents as a server.
    pub serving: Option<Pair>,
    /// The certificate that it presents as a client. If there is none, it presents `serving`.
    pub calling: Option<Pair>,
    pub cas: Option<Contents>,
    revoked: Option<Contents>,
}

/// The file of a certificate chain, and the file of its key.
#[derive(PartialEq, Eq)]
pub(super) struct Pair {
    pub cert: Contents,
    key: Contents,
}

impl Files {
    pub(super) fn read(port: &PortTlsSettings) -> Result<Self, Box<Finding>> {
        let read = |file: &Option<TlsFile>, max| {
            file.as_ref().map(|it| Contents::read(it, max)).transpose()
        };
        let pair = |cert, key| {
            let both = read(cert, BYTES_MAX)?.zip(read(key, BYTES_MAX)?);
            Ok::<_, Box<Finding>>(both.map(|(cert, key)| Pair { cert, key }))
        };
        Ok(Self {
            serving: pair(&port.cert_file, &port.key_file)?,
            calling: pair(&port.client_cert_file, &port.client_key_file)?,
            cas: read(&port.trusted_ca_file, BYTES_MAX)?,
            revoked: read(&port.crl_file, CRL_BYTES_MAX)?,
        })
    }

    /// Refuses this member's certificates if they are not valid at `now`. A certificate that is
    /// already in use (`used`) is exempt, because a new revocation list must take effect even if
    /// the member's own certificate has expired.
    pub(super) fn check_new_certificates(
        &self,
        used: Option<&Self>,
        now: UnixTime,
    ) -> Result<(), Box<Finding>> {
        let serving = (&self.serving, used.and_then(|used| used.serving.as_ref()));
        let calling = (&self.calling, used.and_then(|used| used.calling.as_ref()));
        for (new, old) in [serving, calling] {
            let Some(Pair { cert: file, .. }) = new else { continue };
            let (leaf, _) = file.chain()?;
            let old_chain = old.and_then(|old| old.cert.chain().ok());
            if old_chain.is_none_or(|(old_leaf, _)| old_leaf.der != leaf.der) {
                let remedy = "renew it, or check the clock";
                leaf.check_time(now).map_err(|refusal| file.error(refusal.sentence, remedy))?;
            }
        }
        Ok(())
    }
}

/// The earliest notAfter of the certificates in a file, or nextUpdate of its revocation lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// The file's setting in lower case and without `METASTORE_`, such as `cert_file`.
    pub file: String,
    pub unix_seconds: i64,
}

impl Expiry {
    fn earliest(contents: &Contents, times: impl Iterator<Item = i64>) -> Option<Self> {
        let file = contents.file.variable.trim_start_matches("METASTORE_").to_ascii_lowercase();
        Some(Self { file, unix_seconds: times.min()? })
    }
}

pub(super) struct Credentials {
    /// `None` if the port has no certificate. The member then uses TLS only for outgoing calls.
    pub server: Option<Arc<ServerConfig>>,
    /// Replaces `server` for a client whose ClientHello contains a server name that rustls would
    /// refuse. That name is hidden (*masked*) from rustls; see `server_name.rs`.
    pub unmasking_server: Option<Arc<ServerConfig>>,
    pub client: Arc<ClientConfig>,
    /// `None` if no CAs are configured. Callers are then not asked for certificates.
    pub trust: Option<Arc<Trust>>,
    pub expiries: Vec<Expiry>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("expiries", &self.expiries).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Builds the configurations. `makes_calls` says whether this member opens connections with
    /// them. If it does and no CAs are configured, the system's CAs are loaded to verify servers.
    pub(super) fn new(
        files: &Files,
        port: &PortTlsSettings,
        settings: &TlsSettings,
        makes_calls: bool,
    ) -> Result<Self, Box<Finding>> {
        let mut expiries = Vec::new();
        let serving = match &files.serving {
            Some(pair) => Some(load_pair(pair, &mut expiries)?),
            None => None,
        };
        let calling = match &files.calling {
            Some(pair) => Some(load_pair(pair, &mut expiries)?),
            None => serving.clone(),
        };
        let has_cas = files.cas.is_some() || port.trusts_system();
        let trust = if has_cas { Some(load_trust(files, port, &mut expiries)?) } else { None };

        let build_server = |unmasks: bool| match &serving {
            Some(pair) => {
                server_config(settings, Arc::clone(pair), trust.clone(), unmasks).map(Some)
            }
            None => Ok(None),
        };
        let unmasking_server = build_server(true)?;
        let server = build_server(false)?;

        let verifier: Arc<dyn ServerCertVerifier> = match &trust {
            Some(trust) => Arc::new(ServerVerifier(Arc::clone(trust))),
            None if port.auto_tls => Arc::new(AnyServer),
            None if makes_calls => Arc::new(ServerVerifier(Arc::new(Trust::new(system_cas())))),
            // This member makes no calls with these files, so no server is trusted.
            None => Arc::new(ServerVerifier(Arc::default())),
        };
        let client = client_config(settings, calling, verifier)?;
        Ok(Self { server, unmasking_server, client, trust, expiries })
    }
}

/// Builds [`Credentials::server`] or, if `unmasks` is set, [`Credentials::unmasking_server`].
fn server_config(
    settings: &TlsSettings,
    certificate: Arc<SingleCertAndKey>,
    trust: Option<Arc<Trust>>,
    unmasks: bool,
) -> Result<Arc<ServerConfig>, Box<Finding>> {
    let builder = ServerConfig::builder_with_provider(provider(settings, unmasks))
        .with_protocol_versions(&versions(settings))
        .map_err(|_no_suite| no_usable_suite())?;
    let builder = match trust {
        Some(trust) => {
            builder.with_client_cert_verifier(Arc::new(ClientVerifier::new(trust, unmasks)))
        }
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(certificate);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Session resumption is disabled, because a resumed session would not present its certificate
    // again.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn client_config(
    settings: &TlsSettings,
    certificate: Option<Arc<SingleCertAndKey>>,
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<Arc<ClientConfig>, Box<Finding>> {
    let unmasks = false;
    let builder = ClientConfig::builder_with_provider(provider(settings, unmasks))
        .with_protocol_versions(&versions(settings))
        .map_err(|_no_suite| no_usable_suite())?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match certificate {
        Some(certificate) => builder.with_client_cert_resolver(certificate),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

fn no_usable_suite() -> Box<Finding> {
    let reason = "none of these cipher suites works with the allowed versions of TLS";
    Box::new(Finding::of_name("METASTORE_CIPHER_SUITES", reason, "list other suites"))
}

/// Builds a provider with the configured cipher suites. As in Go, the setting does not restrict the
/// suites of TLS 1.3. `unmasks` selects the suites for [`Credentials::unmasking_server`].
fn provider(settings: &TlsSettings, unmasks: bool) -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    let listed = &settings.cipher_suites;
    if unmasks {
        provider.cipher_suites.clone_from(&server_name::SUITES);
    }
    provider.cipher_suites.retain(|suite| {
        listed.is_empty()
            || matches!(suite, SupportedCipherSuite::Tls13(_))
            || listed.contains(&CipherSuite::Tls12(suite.suite().into()))
    });
    Arc::new(provider)
}

fn versions(settings: &TlsSettings) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::Tls13, &version::TLS13), (TlsVersion::Tls12, &version::TLS12)];
    let allowed = settings.min_version..=settings.max_version;
    all.into_iter()
        .filter(|(version, _)| allowed.contains(version))
        .map(|(_, rustls_version)| rustls_version)
        .collect()
}

/// Loads a certificate chain and its key, checks that they match, and adds the chain's expiry to
/// `expiries`.
fn load_pair(
    Pair { cert, key }: &Pair,
    expiries: &mut Vec<Expiry>,
) -> Result<Arc<SingleCertAndKey>, Box<Finding>> {
    let (leaf, intermediates) = cert.chain()?;
    if let Some(defect) = &leaf.key.defect {
        let remedy = format!("issue it for a new key in {}", key.file.variable);
        return Err(cert.error(format!("{leaf} {defect}"), &remedy));
    }
    let signer = key.key()?;
    if signer.public_key().as_deref() != Some(&*leaf.key.der) {
        let reason =
            format!("the key does not match the first certificate in {}", cert.file.variable);
        return Err(key.error(reason, "use the two files of one pair"));
    }
    let mut chain: Vec<_> = [&leaf].into_iter().chain(&intermediates).collect();
    expiries.extend(Expiry::earliest(cert, chain.iter().map(|it| it.not_after)));
    // If the chain is too long to send, only the leaf and its possible issuers are kept. Each
    // certificate has five bytes of framing.
    if chain.iter().map(|it| it.der.len() + 5).sum::<usize>() > CHAIN_BYTES_MAX {
        chain = [vec![&leaf], ancestors(&leaf, &intermediates)].concat();
    }
    let chain = chain.into_iter().map(|it| it.der.clone()).collect();
    Ok(Arc::new(CertifiedKey::new(chain, signer).into()))
}

/// Loads the CAs, the allowed names and the revocation lists, and adds the expiries of their files
/// to `expiries`.
fn load_trust(
    files: &Files,
    port: &PortTlsSettings,
    expiries: &mut Vec<Expiry>,
) -> Result<Arc<Trust>, Box<Finding>> {
    let trusted = match &files.cas {
        Some(file) => {
            let trusted = file.authorities()?;
            expiries.extend(Expiry::earliest(file, trusted.iter().map(|it| it.not_after)));
            trusted
        }
        None => system_cas(),
    };
    let mut trust = Trust::new(trusted);
    trust.allowed_cn.clone_from(&port.allowed_cn);
    trust.allowed_hostname.clone_from(&port.allowed_hostname);
    if let Some(file) = &files.revoked {
        let damaged = |_| file.error("it is not a whole revocation list", "write the file again");
        let mut next_updates = Vec::new();
        for list in &file.revocation_lists()? {
            let next_update = trust.add_revocation_list(list).map_err(damaged)?;
            next_updates.extend(next_update);
        }
        expiries.extend(Expiry::earliest(file, next_updates.into_iter()));
    }
    Ok(Arc::new(trust))
}

/// Loads the system's CAs. As with etcd, `SSL_CERT_FILE` selects another bundle. If there is no
/// bundle, the result is empty and no member is trusted.
pub(super) fn system_cas() -> Vec<Certificate> {
    let bundle = match std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()) {
        Some(path) => CertificateDer::pem_file_iter(path).ok(),
        None => SYSTEM_CAS.iter().find_map(|path| CertificateDer::pem_file_iter(path).ok()),
    };
    let Some(bundle) = bundle else { return Vec::new() };
    bundle.map_while(Result::ok).filter_map(|der| Certificate::parse(&der).ok()).collect()
}
