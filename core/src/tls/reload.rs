//! Loads the TLS files of a port at startup, and reloads them when they change.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use metastore_messages::data_dir::Name;
use metastore_settings::{Finding, PortTlsSettings, Settings, TlsFile, TlsSettings};
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use tokio::runtime::Handle;

use super::address::AddressCheck;
use super::credentials::{Credentials, Files};
use super::port::{Port, Side};
use super::self_signed::SelfSigned;

/// In Kubernetes, this many pods of the StatefulSet are assumed to be members or about to join.
const ASSUMED_MEMBER_PODS: u32 = 9;

pub struct Reloader {
    pub port: Arc<Port>,
    /// The paths of the files, and the port's other TLS settings.
    port_settings: PortTlsSettings,
    tls_settings: TlsSettings,
    self_signed: Option<SelfSigned>,
    /// The contents of the files that are in effect.
    in_effect: Files,
    /// The contents or the error that the last poll has read, if they differ from `in_effect`.
    candidate: Option<Result<Files, String>>,
}

impl Reloader {
    /// How often to call [`Self::poll`].
    pub const INTERVAL: Duration = Duration::from_secs(2);

    /// Reads the files for the first time, and creates the port. An expired certificate causes only
    /// a warning here, because the member can still serve its other port, and clients that do not
    /// verify certificates.
    pub fn open(side: Side, settings: &Settings, runtime: Handle) -> Result<Self, String> {
        let mut port_settings = match side {
            Side::Client => settings.tls.client.clone(),
            Side::Peer => settings.tls.peer.clone(),
        };
        let self_signed = port_settings.auto_tls.then(|| self_signed(side, settings));
        if let Some(generated) = &self_signed {
            generated.renew_if_due(UnixTime::now())?;
            port_settings.cert_file = Some(generated.cert.clone());
            port_settings.key_file = Some(generated.key.clone());
        }
        let in_effect = Files::read(&port_settings).map_err(|error| error.to_string())?;
        let credentials =
            Credentials::new(&in_effect, &port_settings, &settings.tls, side == Side::Peer)
                .map_err(|error| error.to_string())?;
        if let Err(error) = in_effect.check_new_certificates(None, UnixTime::now()) {
            tracing::warn!(
                port = side.name(),
                reason = error.to_string(),
                "callers will refuse this member's certificate"
            );
        }
        let port = Arc::new(Port {
            side,
            runtime,
            handshake_failures: AtomicU64::new(0),
            credentials: ArcSwap::from_pointee(credentials),
            reload_failure: Mutex::default(),
            common_name_is_user: port_settings.client_cert_auth,
            addresses: port_settings
                .checks_address
                .then(|| AddressCheck::new(member_hosts(settings))),
            server_name: server_name(settings),
            verified: Mutex::default(),
        });
        Ok(Self {
            port,
            port_settings,
            tls_settings: settings.tls.clone(),
            self_signed,
            in_effect,
            candidate: None,
        })
    }

    /// Reads the files, and puts changed files into effect once two consecutive polls have read the
    /// same contents. This function blocks.
    ///
    /// One read is not enough, because a CA bundle that is still being written may look complete,
    /// but lack the CA of open connections, which would then be ended.
    pub fn poll(&mut self) {
        let now = UnixTime::now();
        let this_read = self.renew_and_read(now);
        let previous_read = self.candidate.take();
        if this_read.as_ref() == Ok(&self.in_effect) {
            self.report(None);
            return;
        }
        if previous_read.as_ref() != Some(&this_read) {
            self.candidate = Some(this_read);
            return;
        }

        let reloaded = match this_read {
            Ok(files) => self.put_into_effect(files, now).map_err(|error| error.to_string()),
            Err(unreadable) => Err(unreadable),
        };
        if reloaded.is_err() {
            // Both reads are equal. Keeping one makes the next poll try the same files again.
            self.candidate = previous_read;
        }
        self.report(reloaded.err());
    }

    /// Renews a self-signed certificate if that is due, and then reads the files.
    fn renew_and_read(&self, now: UnixTime) -> Result<Files, String> {
        if let Some(self_signed) = &self.self_signed {
            self_signed.renew_if_due(now)?;
        }
        Files::read(&self.port_settings).map_err(|error| error.to_string())
    }

    fn put_into_effect(&mut self, files: Files, now: UnixTime) -> Result<(), Box<Finding>> {
        let side = self.port.side;
        let credentials =
            Credentials::new(&files, &self.port_settings, &self.tls_settings, side == Side::Peer)?;
        files.check_new_certificates(Some(&self.in_effect), now)?;
        tracing::info!(port = side.name(), "core uses the changed TLS files");
        self.port.replace(credentials);
        self.in_effect = files;
        Ok(())
    }

    /// Records the result of a poll in the port. Logs a failure unless it repeats the previous one.
    fn report(&self, failure: Option<String>) {
        let before = std::mem::replace(&mut *self.port.reload_failure.lock(), failure.clone());
        if let Some(reason) = failure.filter(|it| before.as_ref() != Some(it)) {
            let port = self.port.side.name();
            tracing::warn!(
                port,
                reason,
                "the TLS files cannot be used: the old ones stay in effect"
            );
        }
    }
}

/// Describes the certificate that core generates for a port with automatic TLS. It is valid for the
/// hosts of the port's URLs and for loopback.
fn self_signed(side: Side, settings: &Settings) -> SelfSigned {
    let member = &settings.member;
    let listen = &settings.listen;
    let (variables, advertised, listened) = match side {
        Side::Client => (
            ["METASTORE_CERT_FILE", "METASTORE_KEY_FILE"],
            &member.advertise_client_urls,
            &listen.client_urls,
        ),
        Side::Peer => (
            ["METASTORE_PEER_CERT_FILE", "METASTORE_PEER_KEY_FILE"],
            &member.advertise_peer_urls,
            &listen.peer_urls,
        ),
    };
    let urls = advertised.iter().chain(listened.iter().map(|url| &url.text));
    let named =
        urls.filter_map(|url| host(url)).filter(|it| !["0.0.0.0", "::"].contains(&it.as_str()));
    let mut hosts: Vec<_> =
        named.chain(["localhost", "127.0.0.1", "::1"].map(String::from)).collect();
    hosts.sort();
    hosts.dedup();
    let directory = member.data_dir.join(Name::SelfSigned).join(side.name());
    let [cert, key] = variables;
    SelfSigned {
        cert: TlsFile { variable: cert, path: directory.join("cert.pem") },
        key: TlsFile { variable: key, path: directory.join("key.pem") },
        hosts,
        years: settings.tls.self_signed_cert_validity,
    }
}

/// Returns the name for which other members' certificates must be valid instead of their hosts. As
/// in etcd, this is the domain of DNS discovery, if no peer CA is configured. A forged SRV record
/// could name any host with a certificate from the system's CAs, so a member must prove that it
/// belongs to the domain.
pub(super) fn server_name(settings: &Settings) -> Option<String> {
    if settings.tls.peer.trusted_ca_file.is_some() {
        return None;
    }
    let discovery = settings.member.discovery.as_ref()?;
    Some(discovery.domain.trim_end_matches('.').to_owned())
}

/// Returns the hosts in the peer URLs of the configured members, or of the assumed member pods.
fn member_hosts(settings: &Settings) -> Vec<String> {
    let pods = settings.pod.as_ref().map(|pod| pod.first_members(ASSUMED_MEMBER_PODS));
    let members = pods.as_ref().unwrap_or(&settings.member.cluster);
    members.iter().flat_map(|member| &member.peer_urls).filter_map(|url| host(url)).collect()
}

/// Returns the host of `scheme://host:port`, in lower case and without IPv6 brackets.
pub(super) fn host(url: &str) -> Option<String> {
    let (_scheme, authority) = url.split_once("://")?;
    let (host, _port) = authority.rsplit_once(':')?;
    if host.contains('/') {
        return None;
    }
    Some(host.trim_matches(['[', ']']).to_ascii_lowercase())
}
