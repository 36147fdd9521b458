//! What several tests of this suite need.

use std::path::Path;
use std::process::Command;

use metastore_tests::client::Client;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, START_LIMIT, core_binary, free_port, sidecar_binary};
use metastore_tests::skip::skip;
use rustls::pki_types::CertificateDer;

pub(crate) const READY: &str = "ready to serve client requests";

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The output of a start that must end with this exit code.
pub(crate) async fn refused(code: i32, variables: &[(&str, &str)]) -> String {
    let mut core = Core::launch(variables);
    assert_eq!(core.process().ended().await.code(), Some(code), "{}", core.output());
    core.output()
}

pub(crate) async fn logged(process: &mut Process, line: &str) {
    eventually(line, START_LIMIT, async || {
        let ended = process.has_ended();
        let is_logged = process.output().contains(line);
        assert!(is_logged || ended.is_none(), "core has ended: {ended:?}");
        is_logged.then_some(())
    })
    .await;
}

/// Whether this machine allows mount namespaces. If not, the test is counted as skipped.
pub(crate) fn may_mount() -> bool {
    let ended = Command::new("unshare").args(["--mount", "true"]).output();
    let may = ended.is_ok_and(|it| it.status.success());
    if !may {
        skip("it needs a mount namespace (root)");
    }
    may
}

/// Starts core in `directory` after the shell commands `mounts`, which only it sees.
pub(crate) fn start_mounted(mounts: &str, directory: &Path, variables: &[(&str, &str)]) -> Process {
    let script = format!("cd '{}' && {mounts} && exec \"$0\"", directory.display());
    let core = std::path::absolute(core_binary()).unwrap();
    let all = [("METASTORE_BALLAST_BYTES", "1MiB")].iter().chain(variables);
    let all: Vec<_> = all.map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
    let arguments = ["--mount", "sh", "-c", &script, text(&core)];
    Process::start_with(Path::new("unshare"), &arguments, &directory.join("output"), &all)
}

/// Writes `cert.pem` and `key.pem` of a self-signed certificate for `name`.
pub(crate) fn certificate(directory: &Path, name: &str) -> CertificateDer<'static> {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    std::fs::write(directory.join("cert.pem"), made.cert.pem()).unwrap();
    std::fs::write(directory.join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    made.cert.der().clone()
}

/// The exit code of `metastore-core probe ready`, without a sidecar.
pub(crate) async fn probe(data: &Path) -> Option<i32> {
    let output = tempfile::NamedTempFile::new().unwrap();
    let variables = [
        ("METASTORE_DATA_DIR".to_owned(), text(data).to_owned()),
        ("METASTORE_SIDECAR_LISTEN".to_owned(), local_address()),
    ];
    let arguments = ["probe", "ready"];
    Process::start_with(&core_binary(), &arguments, output.path(), &variables).ended().await.code()
}

/// `host:port` of a free port.
pub(crate) fn local_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Runs a line of bash in `directory`. `$CORE` and `$SIDECAR` are the programs.
pub(crate) fn shell(directory: &Path, line: &str) -> Process {
    let path = |it| text(&std::path::absolute::<std::path::PathBuf>(it).unwrap()).to_owned();
    let variables = [
        ("CORE".to_owned(), path(core_binary())),
        ("SIDECAR".to_owned(), path(sidecar_binary())),
        ("METASTORE_BALLAST_BYTES".to_owned(), "1MiB".to_owned()),
    ];
    let script = format!("cd '{}' && {line}", directory.display());
    let output = directory.join(format!("output-{}", rand::random::<u32>()));
    Process::start_with(Path::new("bash"), &["-c", &script], &output, &variables)
}

/// The exit code and the output of [`shell`].
pub(crate) async fn ran(directory: &Path, line: &str) -> (Option<i32>, String) {
    let mut process = shell(directory, line);
    (process.ended().await.code(), process.output())
}

/// Starts core with these variables and flags, written as for bash, and waits until it is ready.
pub(crate) async fn serving(directory: &Path, variables: &str, flags: &str) -> (Process, Client) {
    let url = format!("http://{}", local_address());
    let line = format!("{variables} METASTORE_LISTEN_CLIENT_URLS={url} exec $CORE {flags}");
    let mut process = shell(directory, &line);
    logged(&mut process, READY).await;
    (process, Client::new(&url))
}
