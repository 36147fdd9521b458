use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use super::*;
use crate::table::ENV_FILE;
use crate::{Kind, LogLevel, MemberSettings, MetricsDetail, SidecarSettings};

type Outcome = Result<(Settings, Vec<Warning>), Vec<ConfigError>>;

fn with(vars: &[(&str, &str)]) -> Outcome {
    read(owned(vars), |_| Err(io::ErrorKind::NotFound.into()))
}

/// With METASTORE_ENV_FILE naming a file of this content.
fn with_file(vars: &[(&str, &str)], content: &str) -> Outcome {
    let named = [(ENV_FILE, "/etc/metastore.env")];
    read(owned(&[&named, vars].concat()), |path| {
        assert_eq!(path, Path::new("/etc/metastore.env"));
        Ok(content.to_owned())
    })
}

fn owned(vars: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
    vars.iter().map(|(name, text)| (name.into(), text.into())).collect()
}

fn settings(vars: &[(&str, &str)]) -> Settings {
    let (settings, warnings) = with(vars).unwrap();
    assert_eq!(warnings, []);
    settings
}

fn errors(vars: &[(&str, &str)]) -> Vec<String> {
    printed(with(vars))
}

fn printed(outcome: Outcome) -> Vec<String> {
    outcome.unwrap_err().iter().map(ToString::to_string).collect()
}

fn warnings(vars: &[(&str, &str)]) -> Vec<String> {
    with(vars).unwrap().1.iter().map(ToString::to_string).collect()
}

#[test]
fn nothing_set_is_a_single_member_on_localhost() {
    let settings = settings(&[("PATH", "/bin"), ("HOME", "/root")]);
    let MemberSettings { name, data_dir, initial_cluster_token, .. } = &settings.member;
    assert_eq!((name.as_str(), initial_cluster_token.as_str()), ("default", "metastore-cluster"));
    assert_eq!(data_dir, Path::new("./data"));
    assert_eq!(settings.member.advertise_client_urls, ["http://localhost:2379"]);
    assert_eq!(settings.member.advertise_peer_urls, ["http://localhost:2380"]);
    assert_eq!(settings.listen.client_urls[0].addresses().len(), 2);
    assert_eq!(settings.admin.socket, Path::new("./data/admin.sock"));
    assert_eq!(settings.log.level, LogLevel::Info);
    assert_eq!(settings.metrics, MetricsDetail::Basic);
}

#[test]
fn limits_and_times_of_core_are_those_of_the_table() {
    let Settings { listen, raft, store, limits, watch, .. } = settings(&[]);
    assert_eq!(listen.max_concurrent_streams, u32::MAX);
    assert_eq!(raft.heartbeat_interval, Duration::from_millis(100));
    assert_eq!(raft.election_timeout, Duration::from_secs(1));
    assert_eq!(raft.snapshot_catchup_entries, 5000);
    assert_eq!((store.quota_backend_bytes, store.block_cache_bytes), (0, None));
    assert_eq!(store.ballast_bytes, 128 << 20);
    assert_eq!((limits.max_request_bytes, limits.max_txn_ops), (1_572_864, 128));
    assert_eq!((limits.max_key_bytes, limits.max_leases), (16 << 10, 2_000_000));
    assert_eq!(limits.max_auth_bytes, 32 << 20);
    assert_eq!(watch.progress_notify_interval, Duration::from_secs(600));
}

#[test]
fn the_sidecar_compacts_by_default() {
    let SidecarSettings { listen, compaction, .. } = settings(&[]).sidecar;
    assert_eq!(listen.to_string(), "127.0.0.1:2381");
    assert!(compaction.auto_compact);
    assert_eq!(compaction.keep_revisions, 100_000);
    assert_eq!(compaction.keep_duration, Duration::from_secs(600));
    assert_eq!(compaction.check_interval, Duration::from_secs(3600));
}

#[test]
fn every_error_is_reported_at_once() {
    let reported = errors(&[
        ("METASTORE_ELECTION_TIMEOUT", "soon"),
        ("METASTORE_AUTO_COMPACT", "maybe"),
        ("METASTORE_LOG_LEVEL", "loud"),
        ("METASTORE_ELECTION_TIMOUT", "5s"),
        ("METASTORE_LISTEN_CLIENT_URLS", "http://store:2379"),
        ("METASTORE_OBSERVE_INTERVAL", "2s"),
    ]);
    assert_eq!(
        reported,
        [
            "METASTORE_ELECTION_TIMOUT: there is no such variable; \
             did you mean METASTORE_ELECTION_TIMEOUT?",
            "METASTORE_LISTEN_CLIENT_URLS=\"http://store:2379\": \
             core cannot listen on a host name; write an IP address or localhost",
            "METASTORE_ELECTION_TIMEOUT=\"soon\": \
             not a duration; write a number with a unit (ms, s, m, h, d), for example 500ms",
            "METASTORE_LOG_LEVEL=\"loud\": \
             unknown value; write one of error, warn, info, debug, trace",
            "METASTORE_AUTO_COMPACT=\"maybe\": neither true nor false; write true or false",
            "METASTORE_OBSERVATION_MAX_AGE=\"2500ms\": shorter than twice \
             METASTORE_OBSERVE_INTERVAL: one late response from core would make it unready; write at least 4s",
        ]
    );
}

/// Each variable refuses some value, so none is in the table without being read.
#[test]
fn each_variable_is_checked() {
    let long = "x".repeat(108);
    // They take any text.
    let free = [
        "METASTORE_DATA_DIR",
        "METASTORE_DEFAULT_DATA_DIR",
        "METASTORE_HOST_WHITELIST",
        "METASTORE_LOG_OUTPUTS",
        "METASTORE_INITIAL_CLUSTER_TOKEN",
        "METASTORE_SERVICE_ACCOUNT_DIR",
        "METASTORE_ROOT_PASSWORD",
        "METASTORE_RESTORE_TOKEN",
        "METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME",
        "METASTORE_DISTRIBUTED_TRACING_INSTANCE_ID",
        // These are checked only beside another variable, or under its name.
        "METASTORE_DEFAULT_LISTEN_CLIENT_URLS",
        "METASTORE_DISCOVERY_SRV_NAME",
        "METASTORE_LOG_ROTATION_CONFIG_JSON",
    ];
    // Core checks these files when it opens them, and a certificate may have any name.
    let is_for_core = |name: &str| {
        name.ends_with("_FILE") && name != "METASTORE_ENV_FILE" || name.contains("CERT_ALLOWED")
    };
    for row in TABLE.iter().filter(|row| !free.contains(&row.name) && !is_for_core(row.name)) {
        let bad = match row.kind {
            Kind::Path => long.as_str(),
            _ => "=",
        };
        let reported = match row.name {
            // The list is an error only where the data directory is empty.
            "METASTORE_METRICS" | "METASTORE_LISTEN_PEER_URLS" | "METASTORE_INITIAL_CLUSTER" => {
                warnings(&[(row.name, bad)])
            }
            _ => errors(&[(row.name, bad), ("METASTORE_ENABLE_DISTRIBUTED_TRACING", "true")]),
        };
        assert!(reported.iter().any(|error| error.starts_with(row.name)), "{}", row.name);
    }
}

#[test]
fn an_empty_value_is_not_set() {
    let settings = settings(&[("METASTORE_NAME", ""), ("METASTORE_HEARTBEAT_INTERVAL", "  ")]);
    assert_eq!(settings.member.name, "default");
    assert_eq!(settings.raft.heartbeat_interval, Duration::from_millis(100));
}

#[test]
fn an_empty_root_password_is_an_error() {
    let reported = errors(&[("METASTORE_ROOT_PASSWORD", "")]);
    assert!(
        matches!(&reported[..], [only] if only.contains("does not turn auth on")),
        "{reported:?}"
    );
}

#[test]
fn a_value_that_is_not_utf8_is_an_error_where_it_is_ours() {
    let broken = || OsString::from_vec(vec![b'x', 0xff]);
    let vars = ["METASTORE_NAME", "LC_ALL", "ETCD_DREAMS"].map(|name| (name.into(), broken()));
    let reported = printed(read(vars, |_| unreachable!()));
    assert_eq!(reported, ["METASTORE_NAME: the value is not valid UTF-8; write it in UTF-8"]);
}

#[test]
fn an_ignored_variable_is_a_warning_with_the_reason() {
    let reported = warnings(&[("METASTORE_WAL_DIR", "/wal")]);
    assert_eq!(reported, ["METASTORE_WAL_DIR: the log is in the data directory; remove it"]);
}

#[test]
fn the_process_environment_wins_over_the_file() {
    let content = "# a comment\n\n METASTORE_NAME = \"from file\" \nMETASTORE_LOG_LEVEL='debug'\n\
                   METASTORE_MAX_TXN_OPS=7\nOTHER=1\nMETASTORE_METRICS=extensive\n";
    let vars = [("METASTORE_MAX_TXN_OPS", "8"), ("METASTORE_METRICS", "")];
    let (settings, _) = with_file(&vars, content).unwrap();
    assert_eq!(settings.member.name, "from file");
    assert_eq!(settings.log.level, LogLevel::Debug);
    assert_eq!(settings.limits.max_txn_ops, 8);
    assert_eq!(settings.metrics, MetricsDetail::Extensive, "empty is not set");
}

#[test]
fn errors_in_the_file_name_the_line() {
    let content = "METASTORE_NAME=a\nno assignment\nMETASTORE_ENV_FILE=/b\nMETASTORE_NAM=x\n= 1";
    assert_eq!(
        printed(with_file(&[], content)),
        [
            "METASTORE_ENV_FILE=\"/etc/metastore.env\": line 2 is not an assignment; \
             write NAME=VALUE, or # and a comment",
            "METASTORE_ENV_FILE=\"/etc/metastore.env\": line 3 names another file; \
             write everything into one file",
            "METASTORE_ENV_FILE=\"/etc/metastore.env\": line 5 is not an assignment; \
             write NAME=VALUE, or # and a comment",
            "METASTORE_NAM: there is no such variable; did you mean METASTORE_NAME?",
        ]
    );
}

#[test]
fn a_file_that_cannot_be_read_is_an_error() {
    let reported = errors(&[("METASTORE_ENV_FILE", "/nowhere"), ("METASTORE_LOG_FORMAT", "x")]);
    assert!(reported[0].starts_with("METASTORE_ENV_FILE=\"/nowhere\": cannot be read: "));
    assert_eq!(reported.len(), 2);
}

#[test]
fn zero_means_what_it_means_for_etcd() {
    let Settings { listen, raft, limits, watch, .. } = settings(&[
        ("METASTORE_MAX_CONCURRENT_STREAMS", "0"),
        ("METASTORE_SNAPSHOT_CATCHUP_ENTRIES", "0"),
        ("METASTORE_MAX_TXN_OPS", "0"),
        ("METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL", "0s"),
    ]);
    assert_eq!(listen.max_concurrent_streams, u32::MAX);
    assert_eq!((raft.snapshot_catchup_entries, limits.max_txn_ops), (5000, 0));
    assert_eq!(watch.progress_notify_interval, Duration::from_secs(600));
}

#[test]
fn a_default_that_depends_on_other_variables_is_shown_as_it_is() {
    let line = |vars: &[(&str, &str)], name| {
        let settings = settings(vars);
        settings.effective.iter().find(|it| it.variable.name == name).unwrap().to_string()
    };
    let retention = |text| [("METASTORE_AUTO_COMPACTION_RETENTION", text)];
    let interval = "METASTORE_CHECK_INTERVAL";
    assert_eq!(line(&retention("30m"), interval), "METASTORE_CHECK_INTERVAL=30m (default)");
    assert_eq!(line(&retention("8"), interval), "METASTORE_CHECK_INTERVAL=1h (default)");
    assert_eq!(
        line(&[("METASTORE_DATA_DIR", "/data")], "METASTORE_ADMIN_SOCKET"),
        "METASTORE_ADMIN_SOCKET=/data/admin.sock (default)"
    );
}

/// etcd's retention replaces our default, and never keeps less than another setting asks for.
#[test]
fn the_setting_that_keeps_most_counts() {
    let hour = Duration::from_secs(3600);
    let ten = Duration::from_secs(600);
    let time = |text| ("METASTORE_AUTO_COMPACTION_RETENTION", text);
    let revision = ("METASTORE_AUTO_COMPACTION_MODE", "revision");
    let revisions = |text| ("METASTORE_KEEP_REVISIONS", text);
    for (vars, expected) in [
        (&[][..], (100_000, ten)),
        (&[time("0")], (100_000, ten)),
        (&[time("1")], (1, hour)),
        (&[time("5m")], (1, ten / 2)),
        (&[time("1"), revisions("500")], (500, hour)),
        (&[time("0"), revision], (100_000, ten)),
        (&[time("1000"), revision], (1000, Duration::ZERO)),
        (&[time("1000"), revision, revisions("500")], (1000, Duration::ZERO)),
        (&[time("1000"), revision, revisions("5000")], (5000, Duration::ZERO)),
        (&[time("1"), ("METASTORE_KEEP_DURATION", "2h")], (1, hour * 2)),
    ] {
        let compaction = with(vars).unwrap().0.sidecar.compaction;
        assert_eq!((compaction.keep_revisions, compaction.keep_duration), expected, "{vars:?}");
    }
}

#[test]
fn errors_do_not_stop_the_review_of_other_variables() {
    let vars =
        [("METASTORE_NAME", "a=b"), ("METASTORE_METRICS", "extensive"), ("ETCD_DREAMS", "x")];
    let found = review(owned(&vars), |_| unreachable!("no file is named"));
    assert_eq!((found.errors.len(), found.warnings.len()), (1, 1));
    assert_eq!(found.settings.member.name, "default");
    assert_eq!(found.settings.metrics, MetricsDetail::Extensive);
    assert_eq!(found.settings.effective[0].to_string(), "METASTORE_NAME=a=b (environment)");
}

#[test]
fn an_invalid_value_gets_no_warning_too() {
    let vars = [("METASTORE_ELECTION_TIMEOUT", "100")];
    let found = review(owned(&vars), |_| unreachable!("no file is named"));
    assert_eq!((found.errors.len(), found.warnings.len()), (1, 0));
}

#[test]
fn the_effective_values_say_where_they_come_from() {
    let vars = [("METASTORE_NAME", "a")];
    let (settings, _) = with_file(&vars, "METASTORE_METRICS=extensive").unwrap();
    let lines: Vec<_> = settings.effective.iter().map(ToString::to_string).collect();
    assert_eq!(lines.len(), TABLE.len());
    assert_eq!(lines[0], "METASTORE_NAME=a (environment)");
    assert!(lines.contains(&"METASTORE_METRICS=extensive (file)".to_owned()));
    assert!(lines.contains(&"METASTORE_MAX_TXN_OPS=128 (default)".to_owned()));
}

#[test]
fn the_password_of_a_url_is_never_printed() {
    let url = "http://user:hunter2@0.0.0.0:2379";
    let member = format!("default={url}");
    let nameless = "http://user:hunter2@0.0.0.0:2380/?a=b";
    for (name, text) in [
        ("METASTORE_LISTEN_CLIENT_URLS", url),
        ("METASTORE_ADVERTISE_CLIENT_URLS", url),
        ("METASTORE_INITIAL_ADVERTISE_PEER_URLS", url),
        ("METASTORE_INITIAL_CLUSTER", &member),
        ("METASTORE_INITIAL_CLUSTER", nameless),
        ("METASTORE_SIDECAR_LISTEN", "user:hunter2@0.0.0.0:2381"),
    ] {
        let found = review(owned(&[(name, text)]), |_| unreachable!("no file is named"));
        let errors = [&found.errors[..], &found.settings.suspects.of_first_start[..]].concat();
        let [error] = &errors[..] else { panic!("{name}: {errors:?}") };
        assert_eq!(error.variable, name);
        assert!(error.to_string().contains("…@0.0.0.0:23"), "{error}");
        let lines: Vec<_> = found.settings.effective.iter().map(ToString::to_string).collect();
        let given: Vec<_> = found.settings.effective.iter().map(Effective::redacted).collect();
        let printed = format!("{error:?} {error} {lines:?} {given:?} {:?}", found.warnings);
        assert!(!printed.contains("hunter2"), "{printed}");
    }
}

#[test]
fn a_hostile_variable_stays_on_its_line() {
    let vars = [("METASTORE_\u{1b}[2J\nerror: x", "1"), ("METASTORE_NAME", "a,\u{1b}[2J\u{9b}2J")];
    assert_eq!(
        errors(&vars),
        [
            "METASTORE_\\u{1b}[2J\\nerror: x: there is no such variable; remove it",
            "METASTORE_NAME=\"a,\\u{1b}[2J\\u{9b}2J\": names are written in lists of name=url; \
             write it without commas and equals signs",
        ]
    );
    let found = review(owned(&vars), |_| unreachable!("no file is named"));
    let line = found.settings.effective[0].to_string();
    assert_eq!(line, "METASTORE_NAME=a,\\u{1b}[2J\\u{9b}2J (environment)");
}

#[test]
fn a_variable_of_another_program_in_the_file_is_a_warning() {
    let vars = [(OsString::from("METASTORE_ENV_FILE"), OsString::from("/file"))];
    let file = "METASTORE_DATA_DIR=/a\nTZ=UTC\nPATH=$PATH:/x\nhttp_proxy=http://a:1\n\
                METASTORE_INITIAL_CLUSTER=default=http://localhost:2380\nETCDCTL_ENDPOINTS=http://a:2379";
    let (_, warnings) = read(vars, |_| Ok(file.to_owned())).unwrap();
    let [warning] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(warning.reason.starts_with("line 2 has no effect"), "{warning}");
}
