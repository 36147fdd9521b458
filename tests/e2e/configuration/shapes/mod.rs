//! The ways in which etcd is started in the field. Each script in this folder runs `etcd`, which is
//! once the real one and once a link to core. Both must be the same member, at the same address and
//! in the same directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use metastore_tests::client::http;
use metastore_tests::etcd::programs::build;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Process, START_LIMIT, core_binary, free_port};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use serde_json::Value;

use crate::text;

/// What a script asks for.
#[derive(Clone, Copy)]
struct Shape {
    script: &'static str,
    name: &'static str,
    /// Below the working directory.
    directory: &'static str,
    /// The client URL without its port.
    host: &'static str,
    password: Option<&'static str>,
    has_probes: bool,
    /// `false`: it is for an older etcd or for Bitnami's scripts.
    starts_etcd: bool,
}

const PLAIN: Shape = Shape {
    script: "",
    name: "default",
    directory: "default.etcd",
    host: "http://127.0.0.1",
    password: None,
    has_probes: false,
    starts_etcd: true,
};
const TLS: Shape = Shape { host: "https://127.0.0.1", ..PLAIN };
const LIB: &str = "var/lib/etcd";

macro_rules! shapes {
    ($($test:ident: $shape:expr,)+) => {$(
        #[tokio::test]
        async fn $test() {
            check(Shape { script: stringify!($test), ..$shape }).await;
        }
    )+};
}

shapes! {
    kubeadm: Shape { name: "node-1", directory: LIB, has_probes: true, ..TLS },
    older_kubeadm: Shape { name: "node-1", directory: LIB, has_probes: true, starts_etcd: false, ..PLAIN },
    talos: Shape { name: "talos-1", directory: LIB, ..TLS },
    hand_written_unit: Shape { name: "cp", directory: "x", ..PLAIN },
    kubespray: Shape { name: "etcd1", directory: LIB, ..TLS },
    debian: Shape { name: "host", directory: "var/lib/etcd/default", ..PLAIN },
    rpm: Shape { directory: "var/lib/etcd/default.etcd", host: "http://127.0.0.2", ..PLAIN },
    apisix: PLAIN,
    bitnami: Shape { directory: "bitnami/data", password: Some("word"), starts_etcd: false, ..PLAIN },
    full_yaml: Shape { name: "full", directory: "full.etcd", ..TLS },
    short_yaml: Shape { name: "one", directory: "one", ..PLAIN },
}

async fn check(shape: Shape) {
    let Some(tools) = &build("etcd") else { return };
    if shape.starts_etcd {
        serves(shape, &tools.join("etcd"), tools, "member").await;
    }
    serves(shape, &core_binary().canonicalize().unwrap(), tools, "IDENTITY").await;
}

/// `mark` is a file that the program writes into its data directory.
async fn serves(shape: Shape, program: &Path, tools: &Path, mark: &str) {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    symlink(program, root.join("etcd")).unwrap();
    write_certificates(root);
    let [client, peer, metrics] = [(); 3].map(|()| free_port().to_string());
    let variables = [("CLIENT", &client), ("PEER", &peer), ("METRICS", &metrics)];
    let variables = variables.map(|(name, port)| (name.to_owned(), port.clone()));
    let script = format!("{}/configuration/shapes/{}.sh", env!("CARGO_MANIFEST_DIR"), shape.script);
    let arguments = ["-c", r#"cd "$0" && PATH="$0:$PATH" && . "$1""#, text(root), &script];
    let mut server =
        Process::start_with(Path::new("/bin/sh"), &arguments, &root.join("log"), &variables);
    let url = format!("{}:{client}", shape.host);
    let etcdctl = async |line: &str| {
        let mut command = Command::new(tools.join("etcdctl"));
        command.env_clear().current_dir(root).args(["--endpoints", &url]).args(line.split(' '));
        if url.starts_with("https") {
            command.args(["--cacert=ca.crt", "--cert=tls.crt", "--key=tls.key"]);
        }
        command.args(shape.password.map(|password| format!("--user=root:{password}")));
        let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
        output.status.success().then_some(output.stdout)
    };
    eventually("a put is served", START_LIMIT, async || {
        assert_eq!(server.has_ended(), None, "{}", server.output());
        etcdctl("put key value").await
    })
    .await;
    let listed: Value =
        serde_json::from_slice(&etcdctl("member list -w json").await.unwrap()).unwrap();
    let member = &listed["members"][0];
    assert_eq!(
        (&member["name"], &member["clientURLs"][0]),
        (&shape.name.into(), &url.as_str().into())
    );
    assert!(root.join(shape.directory).join(mark).exists(), "{}", server.output());
    if shape.password.is_some() {
        let status = String::from_utf8(etcdctl("auth status").await.unwrap()).unwrap();
        assert!(status.contains("Status: true"), "{status}");
    }
    let probes = ["/livez", "/readyz", "/health?exclude=NOSPACE&serializable=true", "/metrics"];
    for path in probes.into_iter().filter(|_| shape.has_probes) {
        let response = http::get(&format!("127.0.0.1:{metrics}"), path).await.unwrap();
        assert_eq!(response.status, 200, "{path}");
    }
}

/// A CA, and one certificate for servers and clients.
fn write_certificates(root: &Path) {
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, "authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let mut leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    leaf.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().unwrap();
    fs::write(root.join("ca.crt"), authority.pem()).unwrap();
    fs::write(root.join("tls.crt"), leaf.signed_by(&key, &authority).unwrap().pem()).unwrap();
    fs::write(root.join("tls.key"), key.serialize_pem()).unwrap();
}
