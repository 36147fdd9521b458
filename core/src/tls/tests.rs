//! The rules for files and for certificates, with certificates that the tests make.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use metastore_settings::{Settings, read_with};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::CertificateError::{self, Expired, InvalidPurpose, Revoked, UnknownIssuer};
use rustls::pki_types::UnixTime;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio_rustls::LazyConfigAcceptor;

use super::address::AddressCheck;
use super::x509::{self, Names, Role, Trust};
use super::{Connection, Port, Reloader, Side, Socket};

struct Made {
    params: CertificateParams,
    key: KeyPair,
    certificate: Certificate,
}

fn make(name: &str, issuer: Option<&Made>, change: impl FnOnce(&mut CertificateParams)) -> Made {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(7.into());
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    let certificate = match issuer {
        Some(issuer) => params.signed_by(&key, &issuer.issuer()),
        None => params.self_signed(&key),
    };
    Made { certificate: certificate.unwrap(), params, key }
}

fn as_ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 1, 1);
}

impl Made {
    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }

    fn leaf(&self, name: &str) -> Self {
        make(name, Some(self), |_| {})
    }

    /// A list that has expired.
    fn revoking(&self, serial: u64) -> rcgen::CertificateRevocationList {
        let revoked = RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: date_time_ymd(2001, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2001, 1, 1),
            next_update: date_time_ymd(2002, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer()).unwrap()
    }
}

fn trusting(all: &[&Made]) -> Trust {
    Trust::new(
        all.iter().map(|it| x509::Certificate::parse(it.certificate.der()).unwrap()).collect(),
    )
}

fn verified(trust: &Trust, chain: &[&Made]) -> Result<String, CertificateError> {
    let chain: Vec<_> = chain.iter().map(|it| it.certificate.der().clone()).collect();
    let leaf = trust.verify(&chain[0], &chain[1..], Role::Client, UnixTime::now());
    leaf.map(|it| it.names.common_name).map_err(|it| it.kind)
}

#[test]
fn a_leaf_that_is_a_ca_follows_the_rules_of_any_other() {
    let root = make("root", None, as_ca);
    let stranger = make("root", None, as_ca);
    let middle = make("middle", Some(&root), as_ca);
    let no_ca = root.leaf("no CA");
    let trust = trusting(&[&root]);
    for form in [as_ca, |_: &mut CertificateParams| {}] {
        let by = |issuer| make("a", Some(issuer), form);
        let changed = |change: fn(&mut CertificateParams)| {
            make("a", Some(&root), |params| {
                form(params);
                change(params);
            })
        };
        assert_eq!(verified(&trust, &[&by(&root)]).unwrap(), "a");
        assert_eq!(verified(&trust, &[&by(&middle), &middle]).unwrap(), "a");
        assert_eq!(verified(&trust, &[&by(&middle)]), Err(UnknownIssuer));
        assert!(verified(&trust, &[&by(&stranger), &stranger]).is_err());
        assert!(verified(&trust, &[&by(&no_ca), &no_ca]).is_err());
        assert_eq!(verified(&trust, &[&changed(expired)]), Err(Expired));
        let server =
            changed(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
        assert_eq!(verified(&trust, &[&server]), Err(InvalidPurpose));
        let any = changed(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]);
        assert!(verified(&trust, &[&any]).is_ok());
    }
}

#[test]
fn a_trusted_leaf_is_let_in_and_cannot_issue() {
    let ca = make("ca", None, as_ca);
    let pinned = make("pinned", None, |_| {});
    let trust = trusting(&[&ca, &pinned]);
    assert_eq!(verified(&trust, &[&ca]).unwrap(), "ca");
    assert_eq!(verified(&trust, &[&pinned]).unwrap(), "pinned");
    assert_eq!(verified(&trust, &[&pinned.leaf("root")]), Err(UnknownIssuer));
}

#[test]
fn a_list_revokes_only_what_its_ca_has_issued() {
    let one = make("one", None, as_ca);
    let other = make("other", None, as_ca);
    let mut trust = trusting(&[&one, &other]);
    trust.add_revocation_list(one.revoking(7).der()).unwrap();
    assert_eq!(verified(&trust, &[&one.leaf("a")]), Err(Revoked));
    assert!(verified(&trust, &[&other.leaf("a")]).is_ok());
}

#[test]
fn only_allowed_names_are_let_in() {
    let ca = make("ca", None, as_ca);
    let mut trust = trusting(&[&ca]);
    trust.allowed_cn = vec!["a".to_owned()];
    assert!(verified(&trust, &[&ca.leaf("a")]).is_ok());
    assert!(verified(&trust, &[&ca.leaf("ab")]).is_err());
    trust.allowed_hostname = vec!["a".to_owned()];
    assert!(verified(&trust, &[&ca.leaf("a")]).is_err(), "a CommonName is no host name");
    let names = Names { hosts: vec!["*.b.c".to_owned()], ..Names::default() };
    let covered = ["A.b.c.", "b.c", ".b.c", "x.a.b.c", "c"].map(|host| names.cover(host));
    assert_eq!(covered, [true, false, false, false, false]);
}

#[tokio::test]
async fn a_member_calls_from_an_address_of_its_certificate() {
    let check = AddressCheck::new(Vec::new());
    let local = "::ffff:127.0.0.1".parse().unwrap();
    let at = |ip: &str| Names { addresses: vec![ip.parse().unwrap()], ..Names::default() };
    let by_name = Names { hosts: vec!["localhost".to_owned()], ..Names::default() };
    for names in [Names::default(), at("127.0.0.1"), by_name] {
        assert_eq!(check.check(&names, local).await, Ok(()), "{names:?}");
    }
    assert!(check.check(&at("127.0.0.2"), local).await.is_err());
}

/// The files of a peer port.
struct Site {
    dir: TempDir,
    ca: Made,
}

impl Site {
    fn new() -> Self {
        let site = Self { dir: tempfile::tempdir().unwrap(), ca: make("ca", None, as_ca) };
        site.write("ca", site.ca.certificate.pem());
        site.write("crl", site.ca.revoking(1).pem().unwrap());
        site.write_pair(&site.ca.leaf("member"));
        site
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.dir.path().join(name), bytes).unwrap();
    }

    fn write_pair(&self, pair: &Made) {
        self.write("cert", pair.certificate.pem());
        self.write("key", pair.key.serialize_pem());
    }

    fn settings(&self, switch: &str, paths: &[(&str, &str)]) -> Settings {
        let path = |name| self.dir.path().join(name).display().to_string();
        let paths = paths.iter().map(|(variable, name)| (*variable, path(name)));
        let all = paths.chain([(switch, "true".to_owned())]);
        read_with([], all.map(|(name, text)| (format!("METASTORE_{name}"), text))).unwrap().0
    }

    fn open(&self) -> Result<Reloader, String> {
        let paths = [
            ("PEER_CERT_FILE", "cert"),
            ("PEER_KEY_FILE", "key"),
            ("PEER_TRUSTED_CA_FILE", "ca"),
            ("PEER_CRL_FILE", "crl"),
        ];
        Reloader::open(
            Side::Peer,
            &self.settings("PEER_CLIENT_CERT_AUTH", &paths),
            Handle::current(),
        )
    }
}

fn reload(reloader: &mut Reloader) -> Option<String> {
    reloader.poll();
    reloader.poll();
    reloader.port.reload_failure()
}

/// The dialled and the accepted end of a connection.
async fn connected(port: &Arc<Port>) -> [Connection; 2] {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let socket = Socket::new(TcpStream::connect(address).await.unwrap(), address);
    let accept = async {
        let (stream, caller) = listener.accept().await.unwrap();
        let hello = LazyConfigAcceptor::new(<_>::default(), Socket::new(stream, caller));
        port.accept(hello.await.unwrap()).await.unwrap()
    };
    let (dialled, accepted) = tokio::join!(port.connect("127.0.0.1", socket), accept);
    [dialled.unwrap(), accepted]
}

#[tokio::test]
async fn a_file_may_have_other_text_and_crlf() {
    let site = Site::new();
    let pair = site.ca.leaf("a");
    let both =
        format!("subject=a\n{}\nBag\n{}end", pair.certificate.pem(), pair.key.serialize_pem());
    for name in ["cert", "key"] {
        site.write(name, both.replace('\n', "\r\n"));
    }
    let port = site.open().unwrap().port;
    let files: Vec<_> = port.expiries().into_iter().map(|it| it.file).collect();
    assert_eq!(files, ["peer_cert_file", "peer_trusted_ca_file", "peer_crl_file"]);
}

#[tokio::test]
async fn a_bad_file_is_named_with_its_variable() {
    let key = KeyPair::generate().unwrap().serialize_pem();
    for (name, text, variable, reason) in [
        ("key", key.clone(), "KEY", "does not match"),
        ("key", key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "KEY", "is encrypted"),
        ("key", key[..100].to_owned(), "KEY", "incomplete"),
        ("cert", "\n".to_owned(), "CERT", "is empty"),
        ("ca", key.clone(), "TRUSTED_CA", "no certificate"),
        ("ca", "x".repeat(2 << 20), "TRUSTED_CA", "more than 1 MiB"),
        ("crl", "0123".to_owned(), "CRL", "not a whole revocation list"),
    ] {
        let site = Site::new();
        site.write(name, text);
        let error = site.open().err().unwrap();
        assert!(error.starts_with(&format!("METASTORE_PEER_{variable}_FILE=")), "{error}");
        assert!(error.contains(reason) && !error.contains(&key[30..60]), "{error}");
    }
}

#[tokio::test]
async fn new_files_are_used_together_or_not_at_all() {
    let site = Site::new();
    let mut reloader = site.open().unwrap();
    let name = async |it: &Reloader| connected(&it.port).await[1].common_name().unwrap();
    let renewed = site.ca.leaf("renewed");
    site.write("cert", renewed.certificate.pem());
    assert!(reload(&mut reloader).unwrap().contains("does not match"));
    site.write_pair(&make("old", Some(&site.ca), expired));
    assert!(reload(&mut reloader).unwrap().contains("has expired"));
    assert_eq!(&*name(&reloader).await, "member");
    site.write_pair(&renewed);
    assert_eq!(reload(&mut reloader), None);
    assert_eq!(&*name(&reloader).await, "renewed");
}

#[tokio::test]
async fn a_reload_ends_only_the_connections_that_it_refuses() {
    let site = Site::new();
    let mut reloader = site.open().unwrap();
    let revoked = connected(&reloader.port).await;
    site.write_pair(&make("kept", Some(&site.ca), |it| it.serial_number = Some(8.into())));
    site.write("crl", site.ca.revoking(7).der());
    let [mut dialled, mut accepted] = {
        assert_eq!(reload(&mut reloader), None);
        connected(&reloader.port).await
    };
    for mut end in revoked {
        assert!(end.write_all(b"x").await.is_err());
    }
    site.write("crl", site.ca.revoking(9).der());
    assert_eq!(reload(&mut reloader), None);
    dialled.write_all(b"POST").await.unwrap();
    dialled.flush().await.unwrap();
    assert!(!accepted.is_http2().await.unwrap());
    assert_eq!(accepted.read_u32().await.unwrap().to_be_bytes(), *b"POST");
    site.write("ca", make("other", None, as_ca).certificate.pem());
    let (read, _) = tokio::join!(biased; accepted.read_u8(), async { reload(&mut reloader) });
    assert_eq!(read.unwrap_err().kind(), std::io::ErrorKind::ConnectionAborted);
}

#[tokio::test]
async fn a_self_signed_pair_is_private_and_is_kept_until_it_expires() {
    let site = Site::new();
    let settings = site.settings("PEER_AUTO_TLS", &[("DATA_DIR", "data")]);
    let open = || Reloader::open(Side::Peer, &settings, Handle::current()).unwrap();
    let mut reloader = open();
    let path = site.dir.path().join("data/fixtures/peer/key.pem");
    let key = fs::read(&path).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(connected(&open().port).await[1].common_name(), None);
    assert_eq!(fs::read(&path).unwrap(), key);
    let old = make("old", None, expired);
    site.write("data/fixtures/peer/cert.pem", old.certificate.pem());
    site.write("data/fixtures/peer/key.pem", old.key.serialize_pem());
    assert_eq!(reload(&mut reloader), None);
    assert_ne!(fs::read_to_string(&path).unwrap(), old.key.serialize_pem());
}

/// The CommonName of the first certificate of `chain`, for a port that trusts `trusted`.
fn name_in(trusted: &[&Made], chain: &[&Made], revoker: Option<&Made>) -> Option<String> {
    let mut trust = trusting(trusted);
    if let Some(revoker) = revoker {
        trust.add_revocation_list(revoker.revoking(9).der()).unwrap();
    }
    verified(&trust, chain).ok()
}

#[test]
fn only_a_ca_that_may_issue_makes_a_client() {
    type Change = fn(&mut CertificateParams);
    let last: Change = |it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let signs_no_certificates: Change = |params| {
        as_ca(params);
        params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature];
    };
    let for_servers: Change = |params| {
        as_ca(params);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    };
    let cases: [(Change, Change, bool); 6] = [
        (as_ca, as_ca, true),
        (as_ca, last, true),
        (last, as_ca, false),
        (as_ca, signs_no_certificates, false),
        (for_servers, as_ca, false),
        (as_ca, for_servers, false),
    ];
    for (number, (of_root, of_middle, is_let_in)) in cases.into_iter().enumerate() {
        let root = make("root", None, of_root);
        let middle = make("middle", Some(&root), of_middle);
        for leaf in [middle.leaf("admin"), make("admin", Some(&middle), as_ca)] {
            let name = name_in(&[&root], &[&leaf, &middle], None);
            assert_eq!(name.is_some(), is_let_in, "case {number}");
        }
    }
}

#[test]
fn a_revoked_intermediate_ca_counts_no_more_although_it_is_in_the_file_of_cas() {
    let root = make("root", None, as_ca);
    let middle = make("middle", Some(&root), |params| {
        as_ca(params);
        params.serial_number = Some(9.into());
    });
    for leaf in [middle.leaf("admin"), make("admin", Some(&middle), as_ca)] {
        assert!(name_in(&[&root, &middle], &[&leaf], None).is_some());
        assert_eq!(name_in(&[&root, &middle], &[&leaf], Some(&root)), None);
    }
}
