use std::ffi::OsString;

use metastore_settings::{Finding, Review, review};

use super::core::{self, CoreState};
use super::machine::MachineFindings;
use super::print;
use super::report::{Report, at_start, combine};
use crate::reload::Warnings;

pub(super) fn reviewed(vars: &[(&str, &str)]) -> Review {
    let vars = vars.iter().map(|(name, text)| (OsString::from(name), OsString::from(text)));
    review(vars, |_| unreachable!("no file is named"))
}

/// A machine with one error and one warning.
fn machine() -> MachineFindings {
    let finding = |variable, reason| Finding::of_name(variable, reason, "set another one");
    MachineFindings {
        errors: vec![finding("METASTORE_LISTEN_CLIENT_URLS", "another process listens")],
        warnings: vec![finding("METASTORE_DATA_DIR", "it is in memory")],
        default_quota: None,
    }
}

fn counts(report: &Report) -> (usize, usize) {
    (report.errors.len(), report.warnings.len())
}

#[test]
fn an_error_of_the_machine_counts_only_while_core_does_not_run() {
    let counts_with = |core| counts(&combine(reviewed(&[]), machine(), core));
    assert_eq!(counts_with(CoreState::Absent), (1, 1));
    assert_eq!(
        counts_with(CoreState::Unknown("denied".to_owned())),
        (1, 2),
        "one is about the state"
    );
    assert_eq!(counts_with(CoreState::Responding(Vec::new())), (0, 1));
    assert_eq!(counts_with(CoreState::Silent("no response".to_owned())), (0, 1));
}

#[test]
fn a_configuration_error_always_counts() {
    let vars = [("METASTORE_LISTEN_CLIENT_URLS", "nowhere"), ("ETCD_DREAMS", "x")];
    let report = combine(reviewed(&vars), machine(), CoreState::Absent);
    // The finding about the default port is left out.
    assert_eq!(counts(&report), (1, 2), "{report:?}");
    assert_eq!(report.errors[0].variable, "METASTORE_LISTEN_CLIENT_URLS");
}

#[tokio::test]
async fn the_sidecar_starts_with_the_warnings_that_concern_it() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let vars = [
        ("METASTORE_DATA_DIR", data.to_str().unwrap()),
        ("METASTORE_LISTEN_CLIENT_URLS", "http://127.0.0.1:0"),
        ("METASTORE_ADVERTISE_CLIENT_URLS", "http://a:1"),
        ("METASTORE_BALLAST_BYTES", "0"),
        ("METASTORE_LIVENESS_WINDOW", "5s"),
        ("ETCD_DREAMS", "x"),
    ];
    let Review { settings, warnings, .. } = reviewed(&vars);
    assert_eq!(warnings.len(), 3);
    let of_machine = at_start(&settings).await.unwrap();
    let text: Vec<_> = Warnings { of_settings: warnings, of_machine }.texts().collect();
    let mentions = |name: &str| text.iter().any(|it| it.starts_with(name));
    assert!(mentions("METASTORE_LIVENESS_WINDOW") && mentions("ETCD_DREAMS"), "{text:?}");
    assert!(!mentions("METASTORE_BALLAST_BYTES"), "core warns of it: {text:?}");
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_does_not_start_on_a_machine_where_core_cannot() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    let vars = [
        ("METASTORE_DATA_DIR", file.to_str().unwrap()),
        ("METASTORE_LISTEN_CLIENT_URLS", "http://127.0.0.1:0"),
    ];
    let errors = at_start(&reviewed(&vars).settings).await.unwrap_err();
    assert_eq!(errors[0].variable, "METASTORE_DATA_DIR");
    assert!(errors[0].reason.ends_with("is not a directory"), "{}", errors[0]);
}

#[tokio::test]
async fn a_process_that_listens_on_the_socket_is_a_core() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("admin.sock");
    assert_eq!(core::ask(&socket).await, CoreState::Absent);
    let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let state = core::ask(&socket).await;
    assert!(matches!(&state, CoreState::Silent(_)), "{state:?}");
    drop(listener);
    assert_eq!(core::ask(&socket).await, CoreState::Absent, "its process has ended");
}

#[test]
fn the_json_has_a_form_that_stays() {
    let vars = [("METASTORE_LOG_LEVEL", "loud"), ("ETCD_DISCOVERY_PASSWORD", "hunter2")];
    let core = CoreState::Responding(vec!["slow".to_owned()]);
    let report = combine(reviewed(&vars), machine(), core);
    let json = print::json(&report, true);
    assert!(!json.contains("hunter2"));
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["valid"], false);
    assert_eq!(
        json["errors"],
        serde_json::json!([{
            "variable": "METASTORE_LOG_LEVEL",
            "value": "loud",
            "reason": "unknown value",
            "remedy": "write one of error, warn, info, debug, trace",
        }])
    );
    assert_eq!(json["warnings"][0]["variable"], "ETCD_DISCOVERY_PASSWORD");
    assert_eq!(json["warnings"][0]["value"], serde_json::Value::Null);
    assert_eq!(json["core"], serde_json::json!({ "state": "answers", "warnings": ["slow"] }));
    let settings = json["settings"].as_array().unwrap();
    let level = settings.iter().find(|it| it["variable"] == "METASTORE_LOG_LEVEL").unwrap();
    assert_eq!(
        *level,
        serde_json::json!({
            "variable": "METASTORE_LOG_LEVEL",
            "value": "loud",
            "source": "environment",
            "at_run_time": true,
        })
    );
    let brief = print::json(&report, false);
    assert!(!brief.contains("\"settings\""));
}

#[test]
fn a_quota_of_0_is_explained() {
    let shown = |quota: &str, default_quota| {
        let machine = MachineFindings { default_quota, ..MachineFindings::default() };
        let vars = [("METASTORE_QUOTA_BACKEND_BYTES", quota)];
        let report = combine(reviewed(&vars), machine, CoreState::Absent);
        let text = print::text(&report, true);
        let line =
            text.lines().find_map(|line| line.strip_prefix("METASTORE_QUOTA_BACKEND_BYTES="));
        let json: serde_json::Value = serde_json::from_str(&print::json(&report, true)).unwrap();
        let mut settings = json["settings"].as_array().unwrap().iter();
        let has_meaning =
            settings.any(|it| it["variable"] == vars[0].0 && it["meaning"].is_string());
        (line.unwrap().to_owned(), has_meaning)
    };
    let eight = Some(8 << 30);
    for (quota, default_quota, expected, has_meaning) in [
        ("", eight, "0 (default): 8.00 GiB, 80 % of what the member may use of the volume", true),
        ("0", None, "0 (environment): 80 % of the volume, which cannot be measured", true),
        ("5GiB", eight, "5GiB (environment): 5,368,709,120 bytes, 5.00 GiB", true),
        ("much", eight, "much (environment)", false),
    ] {
        assert_eq!(shown(quota, default_quota), (expected.to_owned(), has_meaning));
    }
}

#[test]
fn the_text_ends_with_the_number_of_findings() {
    let report = combine(reviewed(&[]), machine(), CoreState::Absent);
    let text = print::text(&report, true);
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines[0], "METASTORE_NAME=default (default)");
    assert!(lines.contains(
        &"error: METASTORE_LISTEN_CLIENT_URLS: another process listens; set another one"
    ));
    assert_eq!(lines.last(), Some(&"1 error, 1 warning"));
}

#[test]
fn no_printed_text_steers_a_terminal() {
    const HOSTILE: &str = "METASTORE_\u{1b}[2J\u{9b}\nX";
    let vars = [(HOSTILE, "1"), ("METASTORE_NAME", "\u{1b}[2J\u{7f}")];
    let core = CoreState::Responding(vec![HOSTILE.to_owned()]);
    let text = combine(reviewed(&vars), machine(), core);
    let silent = combine(reviewed(&vars), machine(), CoreState::Silent(HOSTILE.to_owned()));
    for report in [text, silent] {
        for text in [print::text(&report, true), print::json(&report, true)] {
            assert!(!text.contains(|it: char| it.is_control() && it != '\n'), "{text:?}");
            assert!(text.contains("\\u{1b}[2J"), "{text}");
        }
    }
}
