//! Certificate authorities, their certificates and their revocation lists.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, RevokedCertParams, SigningKey,
};
use rustls::pki_types::CertificateDer;
use time::{Duration, OffsetDateTime};
use tokio_rustls::TlsConnector;

/// The names under which tests reach a server.
pub const LOCAL: &[&str] = &["127.0.0.1", "localhost"];

pub fn in_days(days: i64) -> OffsetDateTime {
    OffsetDateTime::now_utc() + Duration::days(days)
}

/// Makes TLS connections that trust this CA, and have no certificate of their own.
pub fn connector(ca: CertificateDer<'static>) -> TlsConnector {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ca).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().unwrap();
    Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into()
}

/// A certificate with its key, both as PEM.
#[derive(Clone, Debug, Default)]
pub struct Leaf {
    pub certificate: String,
    pub key: String,
    pub serial: u64,
    /// Unix time.
    pub not_after: i64,
}

#[derive(Debug)]
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub fn new(name: &str) -> Self {
        Self::until(name, in_days(3650))
    }

    pub fn until(name: &str, not_after: OffsetDateTime) -> Self {
        let key = new_key();
        Self(CertifiedIssuer::self_signed(of_authority(name, not_after), key).unwrap())
    }

    pub fn intermediate(&self, name: &str) -> Self {
        let params = of_authority(name, in_days(1000));
        let key = new_key();
        Self(CertifiedIssuer::signed_by(params, key, &self.0).unwrap())
    }

    /// A CA with the same key under another name, issued by this one.
    pub fn renamed(&self, name: &str) -> Self {
        let key = KeyPair::from_pem(&self.0.key().serialize_pem()).unwrap();
        Self(CertifiedIssuer::signed_by(of_authority(name, in_days(1000)), key, &self.0).unwrap())
    }

    pub fn der(&self) -> CertificateDer<'static> {
        self.0.der().clone()
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for a server or a client on this machine.
    pub fn issue(&self, common_name: &str) -> Leaf {
        self.issue_for(common_name, LOCAL, in_days(365))
    }

    pub fn issue_for(&self, name: &str, hosts: &[&str], not_after: OffsetDateTime) -> Leaf {
        let purposes = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(named(name, hosts, not_after), &purposes)
    }

    /// A certificate with which no client is let in.
    pub fn issue_to_server(&self, hosts: &[&str]) -> Leaf {
        self.sign(named("server", hosts, in_days(365)), &[ExtendedKeyUsagePurpose::ServerAuth])
    }

    fn sign(&self, mut params: CertificateParams, purposes: &[ExtendedKeyUsagePurpose]) -> Leaf {
        static SERIAL: AtomicU64 = AtomicU64::new(0x1000);
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        params.serial_number = Some(serial.into());
        params.extended_key_usages = purposes.to_vec();
        let key = new_key();
        let certificate = params.signed_by(&key, &self.0).unwrap().pem();
        let not_after = params.not_after.unix_timestamp();
        Leaf { certificate, key: key.serialize_pem(), serial, not_after }
    }

    /// A revocation list in DER, the form that etcd reads.
    pub fn revoke(&self, leaves: &[&Leaf]) -> Vec<u8> {
        self.revoke_until(leaves, in_days(30))
    }

    pub fn revoke_until(&self, leaves: &[&Leaf], next_update: OffsetDateTime) -> Vec<u8> {
        let entry = |leaf: &&Leaf| RevokedCertParams {
            serial_number: leaf.serial.into(),
            revocation_time: in_days(-20),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: in_days(-20),
            next_update,
            crl_number: (1 + leaves.len() as u64).into(),
            issuing_distribution_point: None,
            revoked_certs: leaves.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.0).unwrap().der().to_vec()
    }

    /// A list without `nextUpdate`, which neither rcgen nor openssl writes.
    pub fn revoke_for_ever(&self, leaves: &[&Leaf]) -> Vec<u8> {
        let list = self.revoke(leaves);
        let [signed, algorithm, _] = elements(&list)[..] else { panic!("a signed list") };
        // It follows the version, the algorithm, the issuer and `thisUpdate`.
        let mut fields = elements(signed);
        fields.remove(4);
        with_signature(&der(SEQUENCE, &fields.concat()), algorithm, self.0.key())
    }
}

pub fn with_signature(signed: &[u8], algorithm: &[u8], key: &KeyPair) -> Vec<u8> {
    let signature = [vec![0], key.sign(signed).unwrap()].concat();
    der(SEQUENCE, &[signed, algorithm, &der(BIT_STRING, &signature)].concat())
}

const BIT_STRING: u8 = 3;
const SEQUENCE: u8 = 0x30;

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head, content].concat()
}

/// The elements of a SEQUENCE, each with its tag and length.
pub fn elements(sequence: &[u8]) -> Vec<&[u8]> {
    let lengths = |element: &[u8]| match element[1] {
        0x81 => (3, usize::from(element[2])),
        0x82 => (4, usize::from(u16::from_be_bytes([element[2], element[3]]))),
        short => (2, usize::from(short)),
    };
    let mut rest = &sequence[lengths(sequence).0..];
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (head, content) = lengths(rest);
        found.push(rest.split_off(..head + content).unwrap());
    }
    found
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

fn of_authority(name: &str, not_after: OffsetDateTime) -> CertificateParams {
    let mut params = named(name, &[], not_after);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// An empty name gives a subject without a CommonName.
fn named(name: &str, hosts: &[&str], not_after: OffsetDateTime) -> CertificateParams {
    let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "tests");
    if !name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, name);
    }
    params.not_before = in_days(-30);
    params.not_after = not_after;
    params
}
