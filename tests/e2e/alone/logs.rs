//! The format of the log, its outputs and its rotation.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, START_LIMIT, core_binary};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::net::UnixDatagram;

use crate::harness::{READY, local_address, logged, may_mount, refused, start_mounted, text};

const OUTPUTS: &str = "METASTORE_LOG_OUTPUTS";
const ROTATION: (&str, &str) = ("METASTORE_ENABLE_LOG_ROTATION", "true");
const CONFIG: &str = "METASTORE_LOG_ROTATION_CONFIG_JSON";

fn lines(log: &str) -> Vec<Value> {
    log.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

async fn is_ready_in(file: &Path) {
    let has_line = async || fs::read_to_string(file).ok().filter(|log| log.contains(READY));
    eventually("the file has the line", START_LIMIT, has_line).await;
}

#[tokio::test]
async fn with_etcds_flags_each_line_has_etcds_keys() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("http://{}", local_address());
    let data = dir.path().join("a \"quoted\" name");
    let arguments = ["--data-dir", text(&data), "--listen-client-urls", &url, "--pre-vote=false"];
    let small = [("METASTORE_BALLAST_BYTES".to_owned(), "1MiB".to_owned())];
    let mut core = Process::start_with(&core_binary(), &arguments, &dir.path().join("out"), &small);
    logged(&mut core, READY).await;
    assert!(core.stop().await.success());
    let lines = lines(&core.output());
    for line in &lines {
        assert!(["info", "warn"].contains(&line["level"].as_str().unwrap()), "{line}");
        OffsetDateTime::parse(line["ts"].as_str().unwrap(), &Rfc3339).unwrap();
        assert!(line["msg"].is_string() && line["caller"].is_string(), "{line}");
    }
    assert_eq!(lines[0]["data_dir"], text(&data));
    assert!(lines.iter().any(|line| line["level"] == "warn"));
    assert!(lines.iter().any(|line| line["msg"] == READY && line["url"] == url));
}

#[tokio::test]
async fn without_them_json_keeps_its_released_keys() {
    let mut core = Core::start_with(&[("METASTORE_LOG_FORMAT", "json")]).await;
    core.stop().await;
    let first = &lines(&core.output())[0];
    assert_eq!(
        (&first["level"], &first["message"]),
        (&"INFO".into(), &"metastore-core starts".into())
    );
    assert!(first["timestamp"].is_string() && first["ts"].is_null(), "{first}");
}

#[tokio::test]
async fn each_output_gets_each_line_and_a_file_keeps_what_it_had() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new, stdout] = ["old", "new", "stdout"].map(|name| dir.path().join(name));
    fs::write(&old, "before\n").unwrap();
    let variables = [
        (OUTPUTS, format!("{},stdout,{}", text(&old), text(&new))),
        ("METASTORE_DATA_DIR", text(&dir.path().join("data")).to_owned()),
        ("METASTORE_LISTEN_CLIENT_URLS", format!("http://{}", local_address())),
        ("METASTORE_BALLAST_BYTES", "1MiB".to_owned()),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value));
    let core = core_binary();
    let arguments = ["-c", r#"exec "$0" >"$1""#, text(&core), text(&stdout)];
    let stderr = dir.path().join("stderr");
    let mut core = Process::start_with(Path::new("/bin/sh"), &arguments, &stderr, &variables);
    is_ready_in(&stdout).await;
    core.stop().await;
    let [old, new, stdout] = [old, new, stdout].map(|path| fs::read_to_string(path).unwrap());
    assert!(new.lines().next().unwrap().contains("metastore-core starts"), "{new}");
    assert_eq!((&old, &stdout), (&format!("before\n{new}"), &new));
    assert_eq!(core.output(), "");
}

fn rotated(log: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(log.parent().unwrap()).unwrap().map(|entry| entry.unwrap().path());
    let mut rotated: Vec<_> = all.filter(|path| path != log).collect();
    rotated.sort();
    rotated
}

#[tokio::test]
async fn a_full_file_is_rotated_and_compressed_and_old_ones_go() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("core.log");
    let full = "an old line\n".repeat((1 << 20) / 12);
    fs::write(&log, &full).unwrap();
    let [third, aged, kept] =
        [1, 2, 3].map(|day| dir.path().join(format!("core.log.2001010{day}T000000.gz")));
    for path in [&third, &aged, &kept] {
        fs::write(path, "").unwrap();
    }
    let long_ago = SystemTime::now() - Duration::from_secs(3 * 24 * 3600);
    fs::File::open(&aged).unwrap().set_modified(long_ago).unwrap();
    let config =
        r#"{"MaxSize": 1, "maxbackups": 3, "maxage": 2, "compress": true, "localtime": false}"#;
    let _core = Core::start_with(&[(OUTPUTS, text(&log)), ROTATION, (CONFIG, config)]).await;
    is_ready_in(&log).await;
    let is_tidy = |all: &Vec<PathBuf>| all.len() == 2 && all[1].extension().unwrap() == "gz";
    let all =
        eventually("two files stay", START_LIMIT, async || Some(rotated(&log)).filter(is_tidy))
            .await;
    assert_eq!(all[0], kept);
    let mut unpacked = String::new();
    flate2::read::GzDecoder::new(fs::File::open(&all[1]).unwrap())
        .read_to_string(&mut unpacked)
        .unwrap();
    assert!(unpacked == full, "the rotated file has other lines");
    assert!(fs::read_to_string(&log).unwrap().lines().next().unwrap().contains("core starts"));
}

#[tokio::test]
async fn the_journal_gets_each_line_with_its_priority() {
    if !may_mount() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let url = format!("http://{}", local_address());
    fs::create_dir_all(dir.path().join("run/systemd/journal")).unwrap();
    let journal = UnixDatagram::bind(dir.path().join("run/systemd/journal/socket")).unwrap();
    let variables = [(OUTPUTS, "systemd/journal"), ("METASTORE_LISTEN_CLIENT_URLS", &url)];
    let mut core = start_mounted("mount -n --bind run /run", dir.path(), &variables);
    let mut entry = vec![0; 64 << 10];
    let received = async {
        loop {
            let len = journal.recv(&mut entry).await.unwrap();
            if String::from_utf8_lossy(&entry[..len]).contains(READY) {
                return entry[..len].to_vec();
            }
        }
    };
    let entry = tokio::time::timeout(START_LIMIT, received).await.unwrap();
    let head = b"PRIORITY=6\nSYSLOG_IDENTIFIER=metastore-core\nMESSAGE\n";
    let (len, line) = entry.strip_prefix(head).unwrap().split_first_chunk().unwrap();
    assert_eq!(u64::from_le_bytes(*len) + 1, line.len() as u64);

    drop(journal);
    assert!(core.stop().await.success());
    assert!(core.output().contains("core has stopped"), "standard error takes over");
    let mut core = start_mounted("mount -n --bind run /run", dir.path(), &variables);
    assert_eq!(core.ended().await.code(), Some(64));
    assert!(core.output().contains("cannot write to /run/systemd/journal/socket"));
}

#[tokio::test]
async fn wrong_settings_of_the_log_are_refused_on_standard_error() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let missing = dir.path().join("missing/log");
    let file = (OUTPUTS, text(&log));
    for (variables, said) in [
        (&[(OUTPUTS, text(&missing))][..], "cannot write to"),
        (&[ROTATION], "names 0 files to rotate"),
        (&[file, ROTATION, (CONFIG, "{")], "not a JSON object"),
        (&[file, ROTATION, (CONFIG, r#"{"maxsize": "1"}"#)], "maxsize is not a whole number"),
        (&[file, ("METASTORE_MAX_TXN_OPS", "many")], "METASTORE_MAX_TXN_OPS"),
        (&[file, ("METASTORE_ROOT_PASSWORD_FILE", text(&missing))], "METASTORE_ROOT_PASSWORD_FILE"),
    ] {
        let output = refused(64, variables).await;
        assert!(output.contains(said), "{output}");
    }
}
