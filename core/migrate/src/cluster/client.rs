//! An etcd API client for the member on this host, which may be etcd or metastore. The URLs and the
//! certificates come from the member's own settings, unless `ETCDCTL_*` variables give others.

use std::fs::File;
use std::path::Path;

use metastore_core::disk::volume::check_space;
use metastore_core::source::{Access, Described, SourceClient, SourceError};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::words;
use metastore_settings::{ListenHost, ListenUrl, Login, Password, PortTlsSettings, TlsFile};
use tokio::runtime::Runtime;

use super::runtime::runtime;
use crate::failure::{OnPath, Result, fail};
use crate::host::Service;
use crate::rules::{KvHash, Member, Refusal, Server, View};

const CREDENTIALS_HINT: &str = "If this member requires other credentials, export \
    ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY, ETCDCTL_USER and \
    ETCDCTL_PASSWORD as for etcdctl";

pub(crate) struct Client {
    client: SourceClient,
    runtime: Runtime,
}

impl From<SourceError> for Refusal {
    fn from(error: SourceError) -> Self {
        match error {
            SourceError::Refused(_) | SourceError::Unauthorized(_) => {
                Self::new(format!("{}\n{CREDENTIALS_HINT}", error_text(&error)))
            }
            _ => Self::new(error_text(&error)),
        }
    }
}

/// Rewords an error of core's client, which calls the server "the source". That term would confuse
/// an operator who is moving from metastore to etcd.
fn error_text(error: &SourceError) -> String {
    error.to_string().replace("the source ", "the member at ")
}

impl Client {
    /// Tries each URL with each choice of TLS files, and returns the first connection at which the
    /// member with the service's name responds. The error lists the first failure of each URL.
    pub(crate) fn connect(service: &Service) -> Result<Self> {
        let runtime = runtime()?;
        let name = &service.settings.member.name;
        let login = login()?;
        let mut causes = Vec::new();
        for url in Self::urls(service) {
            let mut first_cause = None;
            for files in tls_choices(service, &url) {
                let mut access = Access::of(&service.settings);
                access.files = files;
                access.login.clone_from(&login);
                match runtime.block_on(connect_to(name, &url, &access)) {
                    Ok(client) => return Ok(Self { client, runtime }),
                    Err(cause) => first_cause = first_cause.or(Some(cause)),
                }
            }
            causes.extend(first_cause);
        }
        fail!("cannot connect to the member {name}:\n  {}\n{CREDENTIALS_HINT}", causes.join("\n  "))
    }

    /// The URLs to try, in order and without duplicates: etcdctl's endpoints, the listen URLs, and
    /// the advertised URLs.
    fn urls(service: &Service) -> Vec<String> {
        let has_tls =
            etcdctl_variable("ETCDCTL_CACERT").or(etcdctl_variable("ETCDCTL_CERT")).is_some();
        let scheme = if has_tls { "https" } else { "http" };
        let with_scheme = |url: &str| {
            if url.contains("://") { url.to_owned() } else { format!("{scheme}://{url}") }
        };
        let given = etcdctl_variable("ETCDCTL_ENDPOINTS").unwrap_or_default();
        let mut urls: Vec<_> = given.split_terminator(',').map(with_scheme).collect();
        urls.extend(Self::own_urls(service));
        urls.extend(service.settings.member.advertise_client_urls.iter().cloned());
        let mut distinct = Vec::new();
        for url in urls {
            if url.starts_with("http") && !distinct.contains(&url) {
                distinct.push(url);
            }
        }
        distinct
    }

    /// The TCP URLs at which the member listens for clients.
    pub(crate) fn own_urls(service: &Service) -> Vec<String> {
        let url_to_connect = |url: &ListenUrl| match url.host {
            ListenHost::Unix => None,
            ListenHost::Ip(address) if address.is_unspecified() => {
                let scheme = if url.has_tls() { "https" } else { "http" };
                Some(format!("{scheme}://127.0.0.1:{}", url.port))
            }
            _ => Some(url.text.clone()),
        };
        service.settings.listen.client_urls.iter().filter_map(url_to_connect).collect()
    }

    /// The member list as this member knows it. The call does not require a quorum.
    pub(crate) fn members(&self) -> Result<View> {
        let listed = self.runtime.block_on(self.client.report())?.members;
        let name = |member: &pb::Member| match member.name.as_str() {
            "" => words::id(member.id),
            name => name.to_owned(),
        };
        let member = |member: &pb::Member| {
            Member::new(&name(member), member.peer_ur_ls.clone(), &member.client_ur_ls)
        };
        let mut members: Vec<_> = listed.iter().map(member).collect();
        members.sort();
        let not_voting = listed.iter().filter(|member| member.is_learner || member.name.is_empty());
        Ok(View { members, not_voting: not_voting.map(name).collect() })
    }

    /// Makes a linearizable read, and then returns the member list, which is therefore up to date.
    pub(crate) fn linearizable_members(&self) -> Result<View> {
        self.revision()?;
        self.members()
    }

    /// The newest revision, from a linearizable read.
    pub(crate) fn revision(&self) -> Result<i64> {
        // Try three times: stopping a leader causes an election, during which a read may fail.
        let read = || self.runtime.block_on(self.client.revision());
        Ok(read().or_else(|_error| read()).or_else(|_error| read())?)
    }

    /// Makes all further reads serializable, so that they require no quorum.
    pub(crate) fn without_quorum(mut self) -> Self {
        self.client.is_fenced = true;
        self
    }

    /// Whether a connection begins with a login, which requires a quorum.
    pub(crate) fn logs_in() -> bool {
        etcdctl_variable("ETCDCTL_USER").is_some()
    }

    pub(crate) fn cluster_id(&self) -> u64 {
        self.client.cluster_id
    }

    /// The program that responds.
    pub(crate) fn server(&self) -> Result<Server> {
        Ok(match self.runtime.block_on(self.client.describe())? {
            Described::Etcd => Server::Etcd,
            Described::Metastore(_description) => Server::Metastore,
        })
    }

    /// Whether this is a metastore whose hash may include a row that its snapshots lack. It has
    /// inherited that row by following an etcd that was restored with `--bump-revision`.
    pub(crate) fn may_hash_a_bump(&self) -> Result<bool> {
        Ok(match self.runtime.block_on(self.client.describe())? {
            Described::Etcd => false,
            Described::Metastore(store) => store.source_bump > 0 || store.standby_of != 0,
        })
    }

    /// Returns `None` if the revision is compacted.
    pub(crate) fn hash_at(&self, revision: i64) -> Result<Option<KvHash>> {
        let found = self.runtime.block_on(self.client.hash_at(revision))?;
        Ok(found.map(|it| KvHash { hash: it.hash, compacted: it.compacted }))
    }

    pub(crate) fn has_keys_at(&self, revision: i64) -> Result<bool> {
        Ok(self.runtime.block_on(self.client.has_keys_at(revision))?)
    }

    /// The texts of the alarms.
    pub(crate) fn alarms(&self) -> Result<Vec<String>> {
        Ok(self.runtime.block_on(self.client.status())?.errors)
    }

    pub(crate) fn may_have_v2_keys(&self) -> bool {
        self.runtime.block_on(self.client.may_have_v2_keys())
    }

    /// Downloads a snapshot to the new file `path`, and returns its size.
    pub(crate) fn save_snapshot(&self, path: &Path) -> Result<u64> {
        self.runtime.block_on(async {
            let download = self.client.snapshot().await?;
            // Require space for the snapshot and for its restore, so that the running member's disk
            // does not fill up.
            check_space(path.parent().unwrap_or(path), download.bytes.saturating_mul(2))?;
            let file = File::create_new(path).on("create", path)?;
            Ok(download.save(&file, path, &|_done| {}).await?)
        })
    }
}

async fn connect_to(name: &str, url: &str, access: &Access) -> Result<SourceClient, String> {
    let client = SourceClient::connect(url, access).await.map_err(|error| error_text(&error))?;
    let members = client.report().await.map_err(|error| error_text(&error))?.members;
    if !members.iter().any(|member| member.id == client.member_id && member.name == name) {
        return Err(format!("another member responds at {url}"));
    }
    Ok(client)
}

fn etcdctl_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn login() -> Result<Option<Login>> {
    let Some(given) = etcdctl_variable("ETCDCTL_USER") else { return Ok(None) };
    let (user, password) = match (etcdctl_variable("ETCDCTL_PASSWORD"), given.split_once(':')) {
        (Some(password), _) => (given.as_str(), password),
        (None, Some((user, password))) => (user, password.to_owned()),
        (None, None) => fail!("ETCDCTL_USER has no password; export ETCDCTL_PASSWORD"),
    };
    Ok(Some(Login { user: user.to_owned(), password: Password::Text(password.into()) }))
}

/// A client certificate and its private key.
struct Identity {
    cert: TlsFile,
    key: TlsFile,
}

impl Identity {
    /// Returns `None` unless both files are named.
    fn of(cert: Option<TlsFile>, key: Option<TlsFile>) -> Option<Self> {
        Some(Self { cert: cert?, key: key? })
    }
}

/// The combinations of CA and client certificate to try for `url`. Unless etcdctl's variables name
/// files, these are the member's own certificates, which are often valid for clients too.
fn tls_choices(service: &Service, url: &str) -> Vec<PortTlsSettings> {
    if !url.starts_with("https://") {
        return vec![PortTlsSettings::default()];
    }
    let skips_verification = service.settings.tls.client.auto_tls
        || etcdctl_variable("ETCDCTL_INSECURE_SKIP_TLS_VERIFY")
            .is_some_and(|value| value == "true" || value == "1");
    let authorities = if skips_verification {
        vec![None]
    } else {
        authorities(service).into_iter().map(Some).collect()
    };
    let identities = identities(service);

    let mut choices = Vec::new();
    for authority in &authorities {
        for identity in &identities {
            choices.push(PortTlsSettings {
                trusted_ca_file: authority.clone(),
                client_cert_file: identity.as_ref().map(|it| it.cert.clone()),
                client_key_file: identity.as_ref().map(|it| it.key.clone()),
                // For a client, this setting turns off the verification of the server.
                auto_tls: skips_verification,
                ..PortTlsSettings::default()
            });
        }
    }
    choices
}

/// The files with which the member's certificate may be verified. That certificate is itself a
/// candidate, because it may be self-signed.
fn authorities(service: &Service) -> Vec<TlsFile> {
    if let Some(given) = etcdctl_file("ETCDCTL_CACERT") {
        return vec![given];
    }
    let port = &service.settings.tls.client;
    let candidates = [port.trusted_ca_file.as_ref(), port.cert_file.as_ref()];
    candidates.into_iter().filter_map(|file| service.absolute_tls_file(file)).collect()
}

/// The client certificates to try. `None` stands for a connection without one.
fn identities(service: &Service) -> Vec<Option<Identity>> {
    let given = Identity::of(etcdctl_file("ETCDCTL_CERT"), etcdctl_file("ETCDCTL_KEY"));
    if given.is_some() {
        return vec![given];
    }
    let tls = &service.settings.tls;
    let requires_certificate = tls.client.trusted_ca_file.is_some() || tls.client.client_cert_auth;
    if !requires_certificate {
        return vec![None];
    }
    let identity_of = |port: &PortTlsSettings| {
        let cert = service.absolute_tls_file(port.cert_file.as_ref());
        let key = service.absolute_tls_file(port.key_file.as_ref());
        Identity::of(cert, key)
    };
    vec![identity_of(&tls.client), identity_of(&tls.peer)]
}

/// The file that etcdctl's variable `name` names.
fn etcdctl_file(name: &'static str) -> Option<TlsFile> {
    etcdctl_variable(name).map(|path| TlsFile { variable: name, path: path.into() })
}
