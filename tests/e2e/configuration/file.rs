//! The settings file as people type it.

use metastore_tests::client::http;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{START_LIMIT, sidecar_binary};
use rustix::process::Signal;

use crate::site::Site;

#[tokio::test]
async fn comments_quotes_export_and_cr_are_not_part_of_a_value() {
    for content in [
        "METASTORE_DATA_DIR=ROOT/store  # on the SSD\nMETASTORE_NAME=a # the first\n",
        "METASTORE_DATA_DIR=\"ROOT/store\"  # on the SSD\r\nMETASTORE_NAME='a'\t# it's the first\r\n",
        "# a comment\rMETASTORE_DATA_DIR=ROOT/store\rMETASTORE_NAME=a\r",
        "; a comment\nexport METASTORE_DATA_DIR=store\nexport METASTORE_NAME=a\nTZ=UTC",
    ] {
        let site = Site::with_file(content);
        let log = site.serve().await.output();
        assert!(log.contains(&site.expand("data_dir=\"ROOT/store\" name=\"a\"")), "{log}");
        assert!(site.root.join("store/IDENTITY").exists(), "{content}");
    }
}

#[tokio::test]
async fn a_line_that_is_not_understood_stops_the_start() {
    const ONE_LINE: &str = "a value must be on one line";
    for (lines, parts) in [
        (
            "METASTORE_INITIAL_CLUSTER=a=http://localhost:1,\nb=http://localhost:2,\nc=http://localhost:3",
            ["line 4 ", ONE_LINE],
        ),
        (
            "METASTORE_INITIAL_CLUSTER=a=http://localhost:1\nB=http://localhost:2",
            ["line 3 ", ONE_LINE],
        ),
        (
            "METASTORE_INITIAL_CLUSTER=a=http://localhost:1\n,b=http://localhost:2",
            ["line 3 ", "not an assignment"],
        ),
        (
            "METASTORE_INITIAL_CLUSTER=a=http://localhost:1,\\\n  b=http://localhost:2",
            ["line 2 ", ONE_LINE],
        ),
        (
            "METASTORE_INITIAL_CLUSTER=\"a=http://localhost:1,\nb=http://localhost:2\"",
            ["line 2 ", ONE_LINE],
        ),
        ("metastore_data_dir=ROOT/x", ["line 2 ", "write METASTORE_DATA_DIR=VALUE"]),
        ("DATA_DIR=ROOT/x", ["line 2 ", "write METASTORE_DATA_DIR=VALUE"]),
        ("METASTOR_DATA_DIR=ROOT/x", ["line 2 ", "write METASTORE_DATA_DIR=VALUE"]),
        ("data-dir: ROOT/x", ["line 2 ", "write METASTORE_DATA_DIR=VALUE"]),
        ("--name=a", ["line 2 ", "write METASTORE_NAME=VALUE"]),
        ("Environment=\"METASTORE_NAME=a\"", ["line 2 ", "not understood"]),
        ("METASTORE_NAME=a METASTORE_DATA_DIR=ROOT/x", ["line 2 ", "a second assignment"]),
        ("METASTORE_DATA_DIR=ROOT/x# ssd", ["line 2 ", "may have a comment"]),
        ("METASTORE_DATA_DIR=~/store", ["line 2 ", "nothing is expanded here"]),
        ("METASTORE_DATA_DIR=$HOME/store", ["line 2 ", "nothing is expanded here"]),
        ("METASTORE_DATA_DIR=${STATE_DIRECTORY}/store", ["line 2 ", "nothing is expanded here"]),
        ("METASTORE_NAME=${HOSTNAME}", ["line 2 ", "nothing is expanded here"]),
        ("METASTORE_NAME=\"a", ["line 2 ", "a quote that is not closed"]),
    ] {
        Site::with_file(&format!("METASTORE_NAME=a\n{lines}\n")).assert_refused(&parts).await;
    }
}

#[tokio::test]
async fn another_encoding_is_refused_with_its_line() {
    let utf16: Vec<_> = "METASTORE_NAME=a\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (content, line) in [
        (b"METASTORE_NAME=a\r\n\r\n# caf\xe9\r\n".to_vec(), "line 3 "),
        ([b"\xff\xfe", &utf16[1..]].concat(), "line 1 "),
        (utf16, "line 1 "),
    ] {
        let mut site = Site::new();
        site.write_bytes(&content);
        site.assert_refused(&[line, "save it as UTF-8"]).await;
    }
}

#[tokio::test]
async fn of_a_mebibyte_of_errors_twenty_are_printed() {
    let unknown: String = (0..50_000).map(|number| format!("METASTORE_X{number}=1\n")).collect();
    let list = format!("METASTORE_RATE_LIMITS={}", "x,".repeat(500_000));
    for (content, count, lines) in [
        ("x\n".repeat(1 << 19), "524268 more errors", 21),
        (unknown, "49980 more errors", 21),
        (list, "499981 more items", 20),
    ] {
        let site = Site::with_file(&content);
        let printed = site.assert_refused(&[count]).await;
        assert!(printed.lines().count() == lines && printed.len() < 30_000, "{printed}");
        let limited = format!(
            "-c 'ulimit -v 300000 && exec \"$0\" validate' '{}'",
            sidecar_binary().display()
        );
        assert_eq!(site.launch("/bin/sh".as_ref(), &limited).ended().await.code(), Some(64));
    }
}

#[tokio::test]
async fn explain_says_what_each_value_means() {
    for (line, explained) in [
        (
            "QUOTA_BACKEND_BYTES=8589934592 # 8 GiB",
            "=8589934592 (file): 8,589,934,592 bytes, 8.00 GiB",
        ),
        ("QUOTA_BACKEND_BYTES=8G", "=8G (file): 8,000,000,000 bytes, 7.45 GiB"),
        ("QUOTA_BACKEND_BYTES=1.5GiB", "=1.5GiB (file): 1,610,612,736 bytes, 1.50 GiB"),
        ("QUOTA_BACKEND_BYTES=8", "warning: METASTORE_QUOTA_BACKEND_BYTES=\"8\": only 8 bytes"),
        ("MAX_REQUEST_BYTES=10", "warning: METASTORE_MAX_REQUEST_BYTES=\"10\": only 10 bytes"),
        ("LOG_LEVEL=warn # x", "METASTORE_LOG_LEVEL=warn (file)\n"),
        ("KEEP_DURATION=7d", "=7d (file): 7 days\n"),
        ("KEEP_DURATION=1h 30m", "=1h 30m (file): 1 hour 30 minutes\n"),
        ("ELECTION_TIMEOUT=1500", "=1500 (file): 1 second 500 milliseconds\n"),
        ("AUTO_COMPACTION_RETENTION=8", "=8 (file): 8 hours\n"),
        ("NAME=a\nMETASTORE_NAME=b", "line 3 overrides METASTORE_NAME of line 2"),
    ] {
        let site = Site::with_file(&format!("METASTORE_DATA_DIR=store\nMETASTORE_{line}"));
        let (code, printed) = site.command("validate --explain").await;
        assert!(code == Some(0) && printed.contains(explained), "{line}: {printed}");
    }
}

#[tokio::test]
async fn the_sidecar_listens_at_localhost_or_a_port_alone() {
    for host in ["localhost", ""] {
        let mut site = Site::new();
        site.set("METASTORE_SIDECAR_LISTEN", &site.sidecar.replace("127.0.0.1", host));
        let _sidecar = site.launch(&sidecar_binary(), "");
        let response = async || http::get(&site.sidecar, "/sidecar/livez").await.ok();
        assert_eq!(eventually("it answers", START_LIMIT, response).await.status, 200);
    }
}

/// Waits until `status` has this text.
async fn shows(site: &Site, text: &str) {
    eventually(text, START_LIMIT, async || {
        site.command("status --format json").await.1.contains(text).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_file_that_is_emptied_is_a_warning_with_old_and_new_values() {
    let mut site = Site::with_file(
        "METASTORE_DATA_DIR=store\nMETASTORE_KEEP_DURATION=24h\nexport METASTORE_MAX_TXN_OPS='5' # few",
    );
    let core = site.serve().await;
    let sidecar = site.launch(&sidecar_binary(), "");
    let logged = async |process: &metastore_tests::member::Process, text: &str| {
        eventually(text, START_LIMIT, async || process.output().contains(text).then_some(())).await;
    };
    logged(&sidecar, "core has applied its settings").await;
    site.write("");
    core.signal(Signal::HUP);
    let lost =
        "METASTORE_KEEP_DURATION: the settings file no longer sets it: it was 24h, and is 10m now";
    logged(&sidecar, &format!("WARN {lost}")).await;
    shows(&site, lost).await;
    logged(
        &core,
        "WARN METASTORE_MAX_TXN_OPS: the settings file no longer sets it: it was 5, and is 128",
    )
    .await;
    logged(&core, "it was store, and is ./data from the next start on").await;
}

#[tokio::test]
async fn a_file_that_is_spoilt_while_the_sidecar_runs_is_refused() {
    let mut site = Site::with_file("METASTORE_DATA_DIR=store\nMETASTORE_KEEP_REVISIONS=777");
    let _sidecar = site.launch(&sidecar_binary(), "");
    shows(&site, "newest 777 ").await;
    site.write_bytes(b"# caf\xe9");
    shows(&site, "save it as UTF-8").await;
    site.write("METASTORE_KEEP_REVISIONS=$N");
    shows(&site, "nothing is expanded here").await;
    shows(&site, "newest 777 ").await;
}

#[tokio::test]
async fn no_variable_prints_the_password_of_a_malformed_url() {
    for (name, value) in [
        ("METASTORE_INITIAL_CLUSTER", "user:hunter2@h:2380=a"),
        ("METASTORE_INITIAL_CLUSTER", "user:hunter2@h:2380?a=b"),
        ("METASTORE_INITIAL_CLUSTER", "user:hunter2@a=http://h:2380"),
        ("METASTORE_INITIAL_CLUSTER", "a=http://user:hunter2,x@h:2380=b"),
        ("METASTORE_INITIAL_CLUSTER", "a=http://h:2380/?password=hunter2"),
        ("METASTORE_RATE_LIMIT_EXEMPT", "http://user:hunter2@10.0.0.1"),
        ("METASTORE_RATE_LIMITS", "http://user:hunter2,x@h"),
        ("METASTORE_ELECTION_TIMEOUT", "http://user:hunter2@h"),
        ("METASTORE_ENV_FILE", "https://user:hunter2@h/settings"),
        ("METASTORE_DATA_DIR", "s3://user:hunter2@h/store"),
    ] {
        let mut site = Site::new();
        site.set(name, value);
        let printed =
            site.assert_refused(&[name]).await + &site.command("validate --explain").await.1;
        assert!(!printed.contains("hunter2"), "{printed}");
    }
}
