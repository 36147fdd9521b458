//! Unusual ways to write settings, with which etcd starts.

use std::fs;

use metastore_messages::etcdserverpb::MemberListRequest;
use metastore_tests::client::{Client, http};
use metastore_tests::eventually::eventually;
use metastore_tests::member::START_LIMIT;
use rustix::process::Signal;

use crate::harness::{READY, certificate, local_address, logged, ran, serving, shell};

async fn name(client: &Client) -> String {
    client.member_list(MemberListRequest::default()).await.unwrap().members.remove(0).name
}

#[tokio::test]
async fn a_token_and_a_name_are_taken_as_they_are() {
    let dir = tempfile::tempdir().unwrap();
    let variables = r#"ETCD_INITIAL_CLUSTER_TOKEN='pa$word#1' ETCD_NAME='"a"'"#;
    let (mut core, client) = serving(dir.path(), variables, "").await;
    assert_eq!(name(&client).await, "\"a\"");
    core.stop().await;
    // Here the name decides the directory, and the store of another name is probably meant.
    let (code, output) = ran(dir.path(), "ETCD_NAME='a # one' $CORE validate").await;
    assert!(code == Some(64) && output.contains("would create an empty store"), "{output}");
}

#[tokio::test]
async fn yaml_may_be_utf16_and_have_comments_without_a_space() {
    let dir = tempfile::tempdir().unwrap();
    let units = || "\u{feff}name: 'é'\r\n".encode_utf16();
    for content in [
        units().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
        units().flat_map(u16::to_be_bytes).collect(),
        "# é\nname: 'é'# one\ncors: [\"*\"]# two\nlog-level: \"info\"#three".into(),
    ] {
        fs::write(dir.path().join("c.yml"), content).unwrap();
        let (code, output) = ran(dir.path(), "$CORE validate --explain --config-file c.yml").await;
        assert!(code == Some(0) && output.contains("METASTORE_NAME=é ("), "{output}");
    }
}

#[tokio::test]
async fn a_pipe_is_read_once_and_still_counts_after_a_reload() {
    let dir = tempfile::tempdir().unwrap();
    let flags = "--config-file <(printf 'name: piped\\nmax-txn-ops: 7\\n')";
    let write = |line| fs::write(dir.path().join("env"), line).unwrap();
    write("METASTORE_RATE_LIMIT_WAIT=2s");
    let (mut core, client) = serving(dir.path(), "METASTORE_ENV_FILE=env", flags).await;
    write("METASTORE_RATE_LIMIT_WAIT=3s");
    assert_eq!(name(&client).await, "piped");
    core.signal(Signal::HUP);
    logged(&mut core, "reloaded").await;
    assert!(!core.output().contains("MAX_TXN_OPS") && !core.output().contains("the pipe"));
    let (code, output) = ran(dir.path(), "$CORE validate --config-file <(false)").await;
    assert!(code == Some(64) && output.contains("the pipe is empty"), "{output}");
}

#[tokio::test]
async fn client_cert_auth_without_a_ca_demands_a_certificate_of_the_systems_cas() {
    let dir = tempfile::tempdir().unwrap();
    let address = local_address();
    let trusted = dir.path();
    let stranger = &dir.path().join("stranger");
    fs::create_dir(stranger).unwrap();
    certificate(trusted, "127.0.0.1");
    certificate(stranger, "stranger");
    let flags = "--cert-file cert.pem --key-file key.pem --client-cert-auth";
    let line =
        format!("SSL_CERT_FILE=cert.pem exec $CORE {flags} --listen-client-urls https://{address}");
    let mut core = shell(trusted, &line);
    logged(&mut core, READY).await;
    assert!(core.output().contains("any of the system's CAs"), "{}", core.output());
    for (shown, is_let_in) in [
        ("--cert cert.pem --key key.pem", true),
        ("--cert stranger/cert.pem --key stranger/key.pem", false),
        ("", false),
    ] {
        let line = format!("curl -sS --noproxy '*' -k {shown} https://{address}/version");
        let (_, output) = ran(trusted, &line).await;
        assert_eq!(output.contains("etcdserver"), is_let_in, "{shown}: {output}");
    }
}

#[tokio::test]
async fn a_flag_overrides_the_experimental_variable() {
    let dir = tempfile::tempdir().unwrap();
    let line =
        "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=1h $CORE validate --explain --corrupt-check-time 2h";
    let (code, output) = ran(dir.path(), line).await;
    assert!(code == Some(0) && output.contains("CORRUPT_CHECK_TIME=2h (flag"), "{output}");
}

#[tokio::test]
async fn a_sidecar_says_that_a_flag_has_turned_compaction_off() {
    let dir = tempfile::tempdir().unwrap();
    let address = local_address();
    let variables = format!(
        "METASTORE_DATA_DIR=d METASTORE_SIDECAR_LISTEN={address} METASTORE_LISTEN_CLIENT_URLS=http://{}",
        local_address()
    );
    let said = "without automatic compaction";
    let mut sidecar = shell(dir.path(), &format!("{variables} exec $SIDECAR --log-level info"));
    logged(&mut sidecar, said).await;
    let page = async || {
        http::get(&address, "/?format=json").await.ok().filter(|it| it.body.contains(said))
    };
    eventually("the page warns", START_LIMIT, page).await;
    for (flags, warns) in [("--log-level info", true), ("--auto-compaction-retention 0", false)] {
        let (_, output) = ran(dir.path(), &format!("{variables} $SIDECAR validate {flags}")).await;
        assert_eq!(output.contains(said), warns, "{output}");
    }
}
