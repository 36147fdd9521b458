//! Twelve static errors in one environment: twelve messages, from either program.

use std::time::Duration;

use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, START_LIMIT, Sidecar};
use serde_json::Value;

use crate::{text, validate, validate_as_json, variables_of};

const EX_USAGE: Option<i32> = Some(64);
const LIMIT: Duration = Duration::from_secs(20);

/// Each is one error, about this variable.
const TWELVE: [(&str, &str); 12] = [
    ("METASTORE_KEEP_REVISION", "5"),
    ("METASTORE_LOG_LEVEL", "loud"),
    ("METASTORE_ELECTION_TIMEOUT", "499"),
    ("METASTORE_TLS_MIN_VERSION", "TLS1.0"),
    ("METASTORE_ADVERTISE_CLIENT_URLS", "here:2379"),
    ("METASTORE_LISTEN_CLIENT_URLS", "http://a-name:2379"),
    ("METASTORE_INITIAL_CLUSTER", "other=http://localhost:2380"),
    ("METASTORE_KEEP_REVISIONS", "0"),
    ("METASTORE_AUTO_COMPACTION_RETENTION", "soon"),
    ("METASTORE_OBSERVATION_MAX_AGE", "1s"),
    ("METASTORE_LIVENESS_WINDOW", "60"),
    ("METASTORE_DISK_WARN_FREE", "much"),
];

/// Panics unless each has one line, and there are no others.
fn assert_twelve<'l>(lines: impl Iterator<Item = &'l str>) {
    let lines: Vec<_> = lines.collect();
    for (name, value) in TWELVE {
        let about = |line: &&&str| {
            line.starts_with(&format!("{name}=")) || line.starts_with(&format!("{name}:"))
        };
        let found: Vec<_> = lines.iter().filter(about).collect();
        assert_eq!(found.len(), 1, "{name}={value}: {lines:#?}");
        assert!(found[0].contains("; "), "a reason and a remedy: {}", found[0]);
    }
    assert_eq!(lines.len(), TWELVE.len(), "{lines:#?}");
}

#[tokio::test]
async fn core_names_all_twelve_and_touches_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut core = Core::launch_on(&data, &TWELVE);
    let ended = core.process().ended().await;
    let output = core.output();
    assert_eq!(ended.code(), EX_USAGE, "{output}");
    assert_twelve(output.lines().map(|line| line.strip_prefix("metastore-core: ").unwrap()));
    assert!(!data.exists(), "core made its directory");
}

#[tokio::test]
async fn the_sidecar_names_all_twelve() {
    let dir = tempfile::tempdir().unwrap();
    let mut sidecar = Sidecar::launch(&dir.path().join("data"), &TWELVE);
    let ended = sidecar.process().ended().await;
    let output = sidecar.process().output();
    assert_eq!(ended.code(), EX_USAGE, "{output}");
    assert_twelve(output.lines());
}

#[tokio::test]
async fn a_log_of_json_has_all_twelve_as_its_lines() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let variables = [&TWELVE[..], &[("METASTORE_LOG_FORMAT", "json")]].concat();
    let mut core = Core::launch_on(&data, &variables);
    let mut sidecar = Sidecar::launch(&data, &variables);
    for process in [core.process(), sidecar.process()] {
        assert_eq!(process.ended().await.code(), EX_USAGE);
        let output = process.output();
        let lines: Vec<Value> =
            output.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(lines.iter().all(|line| line["level"] == "ERROR"), "{output}");
        assert_twelve(lines.iter().map(|line| line["message"].as_str().unwrap()));
    }
}

#[test]
fn validate_names_all_twelve_in_either_format() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let variables = [&TWELVE[..], &[("METASTORE_DATA_DIR", text(&data))]].concat();
    let (code, printed) = validate(&[], &variables);
    assert_eq!(code, EX_USAGE, "{printed}");
    assert_twelve(printed.lines().filter_map(|line| line.strip_prefix("error: ")));
    assert!(printed.lines().last().unwrap().starts_with("12 errors, "), "{printed}");

    let (code, printed) = validate_as_json(&[], &variables);
    assert_eq!((code, &printed["valid"]), (EX_USAGE, &false.into()));
    let mut named = variables_of(&printed["errors"]);
    named.sort_unstable();
    let mut expected = TWELVE.map(|(name, _)| name);
    expected.sort_unstable();
    assert_eq!(named, expected);
}

#[test]
fn a_right_environment_is_valid_and_explained() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let file = dir.path().join("env");
    std::fs::write(&file, "METASTORE_KEEP_REVISIONS=7\n").unwrap();
    let variables = [
        ("METASTORE_DATA_DIR", text(&data)),
        ("METASTORE_ENV_FILE", text(&file)),
        ("METASTORE_LISTEN_CLIENT_URLS", "http://127.0.0.1:0"),
        ("METASTORE_ADVERTISE_CLIENT_URLS", "http://here.example:1"),
        ("METASTORE_SIDECAR_LISTEN", "127.0.0.1:0"),
        ("ETCD_DISCOVERY_PASSWORD", "hunter2"),
        ("METASTORE_ROOT_PASSWORD", "hunter2"),
    ];
    let (code, printed) = validate(&["--explain"], &variables);
    assert_eq!(code, Some(0), "{printed}");
    for line in [
        &format!("METASTORE_DATA_DIR={} (environment)", data.display()),
        "METASTORE_KEEP_REVISIONS=7 (file)",
        "METASTORE_MAX_TXN_OPS=128 (default)",
        "METASTORE_ROOT_PASSWORD=<hidden> (environment)",
    ] {
        assert!(printed.lines().any(|it| it == line), "{line}: {printed}");
    }
    assert!(printed.contains("warning: ETCD_DISCOVERY_PASSWORD: "), "{printed}");
    assert!(!printed.contains("hunter2"), "{printed}");
    let (code, printed) = validate_as_json(&["--explain"], &variables);
    assert_eq!((code, &printed["valid"]), (Some(0), &true.into()));
    assert_eq!(printed["core"]["state"], "absent");
    assert!(!printed.to_string().contains("hunter2"), "{printed}");
    let settings = printed["settings"].as_array().unwrap();
    let kept = settings.iter().find(|it| it["variable"] == "METASTORE_KEEP_REVISIONS").unwrap();
    assert_eq!((&kept["value"], &kept["source"]), (&"7".into(), &"file".into()));
    assert!(!data.exists(), "validate writes nothing");
}

#[test]
fn words_that_are_not_understood_are_refused() {
    let output = std::process::Command::new(metastore_tests::member::sidecar_binary())
        .env_clear()
        .args(["validate", "--format", "yaml"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), EX_USAGE);
    assert!(String::from_utf8_lossy(&output.stderr).contains("[possible values: text, json]"));
}

/// A password in a URL, and names and values that would control a terminal.
const HOSTILE: [(&str, &str); 4] = [
    ("METASTORE_LISTEN_CLIENT_URLS", "http://user:hunter2@0.0.0.0:2379"),
    ("METASTORE_SIDECAR_LISTEN", "user:hunter2@0.0.0.0:2381"),
    ("METASTORE_\u{1b}[2J\u{9b}\nerror: X", "1"),
    ("METASTORE_NAME", "a,\u{1b}[2J"),
];

fn assert_harmless(printed: &str) {
    assert!(!printed.contains("hunter2"), "{printed}");
    assert!(!printed.contains(|letter: char| letter.is_control() && letter != '\n'), "{printed:?}");
}

#[tokio::test]
async fn no_program_prints_a_password_or_controls_the_terminal() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut core = Core::launch_on(&data, &HOSTILE);
    let mut sidecar = Sidecar::launch(&data, &HOSTILE);
    for process in [core.process(), sidecar.process()] {
        assert_eq!(process.ended().await.code(), EX_USAGE);
        let printed = process.output();
        assert_harmless(&printed);
        assert!(printed.contains("=\"http://…@0.0.0.0:2379\": a URL with a user"), "{printed}");
        assert!(
            printed.contains("METASTORE_\\u{1b}[2J\\u{9b}\\nerror: X: there is no"),
            "{printed}"
        );
    }
    let variables = [&HOSTILE[..], &[("METASTORE_DATA_DIR", text(&data))]].concat();
    for format in ["text", "json"] {
        let (code, printed) = validate(&["--explain", "--format", format], &variables);
        assert_eq!(code, EX_USAGE);
        assert_harmless(&printed);
        assert!(printed.contains("http://…@0.0.0.0:2379"), "{printed}");
    }
}

#[tokio::test]
async fn warnings_control_no_terminal_in_either_log() {
    let hostile = ("ETCD_\u{1b}[2J\u{9b}\nX", "1");
    for format in ["text", "json"] {
        let variables = [hostile, ("METASTORE_LOG_FORMAT", format)];
        let mut core = Core::start_with(&variables).await;
        let mut sidecar = Sidecar::start(&core, &variables).await;
        for process in [core.process(), sidecar.process()] {
            // A thread of its own writes the log, so a program can serve before the line appears.
            let printed = eventually("the warning is logged", START_LIMIT, async || {
                Some(process.output()).filter(|it| it.contains("metastore has no such setting"))
            });
            assert_harmless(&printed.await);
        }
    }
}

/// The output of `metastore-sidecar status` for the sidecar at this address.
fn status(address: &str, format: &str) -> String {
    let output = std::process::Command::new(metastore_tests::member::sidecar_binary())
        .env_clear()
        .env("METASTORE_SIDECAR_LISTEN", address)
        .args(["status", "--format", format])
        .output()
        .unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[tokio::test]
async fn the_name_of_a_member_is_shown_and_controls_no_terminal() {
    const NAME: &str = "a\u{1b}[2J\u{7f}\u{9b}2J\u{202e}b";
    // Only a member that has data may have such a name.
    let mut core = Core::start().await;
    core.stop().await;
    core.set("METASTORE_NAME", NAME);
    core.restart().await;
    assert_harmless(&core.output());
    let sidecar = Sidecar::start(&core, &[]).await;
    let address = sidecar.address();
    let printed = eventually("the name is known", LIMIT, async || {
        let printed = status(&address, "json");
        let report: Value = serde_json::from_str(&printed).ok()?;
        (report["member"]["name"] == NAME).then_some(printed)
    })
    .await;
    let page = sidecar.probe("/?format=html").await.body;
    let others = [status(&address, "text"), sidecar.probe("/").await.body];
    for printed in &others {
        assert!(printed.contains("a\\u{1b}[2J\\u{7f}\\u{9b}2J\\u{202e}b"), "{printed}");
    }
    for printed in [printed, sidecar.probe("/report.json").await.body, page].iter().chain(&others) {
        assert_harmless(printed);
        assert!(!printed.contains('\u{202e}'), "{printed:?}");
    }
}
