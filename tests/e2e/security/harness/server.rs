//! A server of a test: core, or etcd with the same settings.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, START_LIMIT, free_port};
use rustls::ClientConfig;
use serde_json::Value;

use crate::harness::caller::Caller;
use crate::harness::dial::{Dial, tls};
use crate::harness::files::Files;
use metastore_tests::pki::{Authority, Leaf};

/// etcd's program, if it can be built.
pub(crate) static ETCD: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| Some(metastore_tests::etcd::programs::build("etcd")?.join("etcd")));

/// Whether the tests run against etcd.
pub(crate) fn is_etcd() -> bool {
    std::env::var_os("METASTORE_TESTS_ETCD").is_some()
}

/// Variables, named without their prefix. Of two with one name the later counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings(Vec<(String, String)>);

impl Settings {
    pub(crate) fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.0.retain(|(known, _)| known != name);
        self.0.push((name.to_owned(), value.to_string()));
        self
    }

    pub(crate) fn and(self, more: &Self) -> Self {
        more.0.iter().fold(self, |all, (name, value)| all.with(name, value))
    }

    pub(crate) fn prefixed(&self, prefix: &str) -> Vec<(String, String)> {
        self.0.iter().map(|(name, value)| (format!("{prefix}_{name}"), value.clone())).collect()
    }
}

pub(crate) fn setting(name: &str, value: impl ToString) -> Settings {
    Settings::default().with(name, value)
}

pub(crate) fn borrowed(variables: &[(String, String)]) -> Vec<(&str, &str)> {
    variables.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

pub(crate) fn urls(schemes: &[&str], port: u16) -> String {
    let urls: Vec<_> = schemes.iter().map(|it| format!("{it}://127.0.0.1:{port}")).collect();
    urls.join(",")
}

pub(crate) struct Server {
    pub(crate) core: Core,
    /// The way by which the harness reaches it.
    pub(crate) dial: Dial,
    pub(crate) settings: Settings,
    port: u16,
    _etcd_data: Option<Files>,
}

impl Server {
    /// A server in plain text that is ready.
    pub(crate) async fn start(settings: &Settings) -> Self {
        Self::launch(&["http"], settings).ready_for(None).await
    }

    /// The same with auth on, and root.
    pub(crate) async fn with_auth(settings: &Settings) -> (Self, Caller) {
        let server = Self::start(settings).await;
        let root = server.caller().enable_auth().await;
        (server, root)
    }

    /// A server whose client port has these schemes. Does not wait until it serves.
    pub(crate) fn launch(schemes: &[&str], settings: &Settings) -> Self {
        Self::launch_as(is_etcd(), schemes, settings)
    }

    pub(crate) fn launch_as(is_etcd: bool, schemes: &[&str], given: &Settings) -> Self {
        let port = free_port();
        let peer = urls(&["http"], free_port());
        let settings = setting("NAME", "m0")
            .with("LISTEN_CLIENT_URLS", urls(schemes, port))
            .with("ADVERTISE_CLIENT_URLS", urls(schemes, port))
            .with("LISTEN_PEER_URLS", &peer)
            .with("INITIAL_ADVERTISE_PEER_URLS", &peer)
            .with("INITIAL_CLUSTER", format!("m0={peer}"))
            .with("BCRYPT_COST", 4)
            .and(given);
        let data = is_etcd.then(Files::new);
        let core = match &data {
            None => Core::launch_at(port, &borrowed(&settings.prefixed("METASTORE"))),
            Some(files) => {
                let etcd = ETCD.as_ref().expect("etcd is built");
                let data = files.path("data");
                let variables = settings.clone().with("DATA_DIR", &data).prefixed("ETCD");
                Core::launch_program(etcd, Path::new(&data), &borrowed(&variables))
            }
        };
        Self { core, dial: Dial::plain(port), settings, port, _etcd_data: data }
    }

    /// Waits until it serves this client, which the harness uses from then on.
    pub(crate) async fn ready_for(mut self, client: Option<ClientConfig>) -> Self {
        if let Some(client) = client {
            self.dial = self.dial.with_tls(client);
        }
        self.ready().await;
        self
    }

    pub(crate) async fn ready(&mut self) {
        eventually("the server is ready", START_LIMIT, async || {
            assert_eq!(self.core.process().has_ended(), None, "it has ended instead of serving");
            self.dial.get("/readyz").await.ok().filter(|(status, _)| *status == 200)
        })
        .await;
    }

    /// Sets a variable for the next start.
    pub(crate) fn set(&mut self, settings: &Settings) {
        for (name, value) in settings.prefixed("METASTORE") {
            self.core.set(&name, &value);
        }
    }

    pub(crate) async fn restart(&mut self) {
        assert!(self.core.stop().await.success());
        self.core.launch_again();
        self.ready().await;
    }

    pub(crate) async fn kill_and_restart(&mut self) {
        self.core.kill();
        self.core.launch_again();
        self.ready().await;
    }

    /// The client port, without TLS.
    pub(crate) fn plain(&self) -> Dial {
        Dial::plain(self.port)
    }

    /// A client without a token.
    pub(crate) fn caller(&self) -> Caller {
        self.dial.caller()
    }

    /// The value of a metric, which `name` names with its labels.
    pub(crate) async fn metric(&self, name: &str) -> Option<f64> {
        let (_, metrics) = self.dial.get("/metrics").await.ok()?;
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    pub(crate) async fn until_metric(&self, name: &str, value: f64) {
        let has_it = async || (self.metric(name).await == Some(value)).then_some(());
        eventually(&format!("{name} is {value}"), START_LIMIT, has_it).await;
    }

    /// Waits for a line of the log that has all these parts.
    pub(crate) async fn logged(&self, parts: &[&str]) {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        let has_line = async || self.core.output().lines().any(has_all).then_some(());
        eventually(&format!("a line of the log has {parts:?}"), START_LIMIT, has_line).await;
    }

    /// The audit lines of a log in JSON.
    pub(crate) fn audit(&self) -> Vec<Value> {
        let output = self.core.output();
        let lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines
            .filter(|line| line["message"].as_str().is_some_and(|it| it.starts_with("audit: ")))
            .collect()
    }
}

/// Asserts that core does not start with these settings, and names one of `variables`.
pub(crate) async fn assert_no_start(schemes: &[&str], settings: &Settings, variables: &[&str]) {
    let mut server = Server::launch(schemes, settings);
    let ended = server.core.process().ended().await;
    let output = server.core.output();
    assert_eq!(ended.code(), Some(64), "{settings:?}");
    let is_named = variables.iter().any(|name| output.contains(&format!("METASTORE_{name}")));
    assert!(is_named, "{variables:?}: {output}");
}

/// An authority, and the files of a server with a certificate of it.
pub(crate) struct Site {
    pub(crate) files: Files,
    pub(crate) ca: Authority,
    pub(crate) leaf: Leaf,
}

impl Site {
    pub(crate) fn new() -> Self {
        let files = Files::new();
        let ca = Authority::new("first CA");
        files.write("ca.crt", ca.pem());
        files.write("ca.crl", ca.revoke(&[]));
        let site = Self { leaf: ca.issue("server"), files, ca };
        site.install(&site.leaf);
        site
    }

    pub(crate) fn install(&self, leaf: &Leaf) {
        self.files.write("tls.crt", &leaf.certificate);
        self.files.write("tls.key", &leaf.key);
    }

    /// TLS without client certificates.
    pub(crate) fn serving(&self) -> Settings {
        setting("CERT_FILE", self.files.path("tls.crt"))
            .with("KEY_FILE", self.files.path("tls.key"))
    }

    /// Clients need a certificate that is not revoked, and its CommonName is their user.
    pub(crate) fn demanding(&self) -> Settings {
        self.serving()
            .with("TRUSTED_CA_FILE", self.files.path("ca.crt"))
            .with("CLIENT_CERT_AUTH", true)
            .with("CLIENT_CRL_FILE", self.files.path("ca.crl"))
    }

    /// The same between members.
    pub(crate) fn for_peers(&self) -> Settings {
        setting("PEER_CERT_FILE", self.files.path("tls.crt"))
            .with("PEER_KEY_FILE", self.files.path("tls.key"))
            .with("PEER_TRUSTED_CA_FILE", self.files.path("ca.crt"))
            .with("PEER_CLIENT_CERT_AUTH", true)
    }

    /// A client with a new certificate of the authority.
    pub(crate) fn client(&self, common_name: &str) -> ClientConfig {
        self.showing(&self.ca.issue(common_name))
    }

    pub(crate) fn showing(&self, leaf: &Leaf) -> ClientConfig {
        tls(&self.ca.pem(), Some(leaf))
    }

    pub(crate) fn anonymous(&self) -> ClientConfig {
        tls(&self.ca.pem(), None)
    }

    /// A server that speaks only TLS, and is ready.
    pub(crate) async fn start(&self, settings: &Settings) -> Server {
        Server::launch(&["https"], settings).ready_for(Some(self.client("harness"))).await
    }
}
