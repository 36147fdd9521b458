use std::ffi::OsString;

use super::*;
use crate::{Review, review};

type Vars<'a> = &'a [(&'a str, &'a str)];

fn reviewed(vars: Vars<'_>) -> Review {
    let vars = vars.iter().map(|(name, text)| (OsString::from(name), OsString::from(text)));
    review(vars, |_| unreachable!("no file is named"))
}

fn warnings(vars: Vars<'_>) -> Vec<Warning> {
    let review = reviewed(vars);
    assert_eq!(review.errors, []);
    review.warnings
}

#[test]
fn an_invalid_value_causes_no_warning_about_its_default() {
    let review = reviewed(&[("METASTORE_AUTO_COMPACTION_RETENTION", "-1")]);
    assert_eq!((review.errors.len(), review.warnings), (1, vec![]));
}

const PUBLIC: (&str, &str) = ("METASTORE_LISTEN_CLIENT_URLS", "http://10.0.0.1:2379");
const TEN_GIB: (&str, &str) = ("METASTORE_DISK_CAPACITY_BYTES", "10GiB");

/// For each rule: the variables, the one that is named and a part of the reason.
const WARNED: &[(Vars<'static>, &str, &str)] = &[
    (
        &[
            ("METASTORE_NAME", "a"),
            ("METASTORE_INITIAL_CLUSTER", "a=http://127.0.0.1:2380,b=http://127.0.0.1:1"),
        ],
        "METASTORE_INITIAL_CLUSTER",
        "at most 0 of 2 members may be down at once, as with 1",
    ),
    (
        &[
            ("METASTORE_NAME", "a"),
            ("METASTORE_INITIAL_CLUSTER", "a=http://localhost:1,b=http://b:1,c=http://c:1"),
        ],
        "METASTORE_INITIAL_CLUSTER",
        "other hosts cannot connect to http://localhost:1",
    ),
    (
        &[("METASTORE_LISTEN_CLIENT_URLS", "http://127.0.0.1:0")],
        PUBLIC.0,
        "tells each client the address",
    ),
    (&[PUBLIC], PUBLIC.0, "without TLS"),
    (
        &[("METASTORE_INITIAL_ADVERTISE_PEER_URLS", "http://0.0.0.0:2380")],
        "METASTORE_INITIAL_ADVERTISE_PEER_URLS",
        "others cannot connect to http://0.0.0.0:2380: it means every address",
    ),
    (
        &[("METASTORE_ELECTION_TIMEOUT", "999ms")],
        "METASTORE_ELECTION_TIMEOUT",
        "elect a new leader",
    ),
    (&[("METASTORE_MAX_REQUEST_BYTES", "11MiB")], "METASTORE_MAX_REQUEST_BYTES", "10MiB"),
    (&[("METASTORE_BLOCK_CACHE_BYTES", "7MiB")], "METASTORE_BLOCK_CACHE_BYTES", "indices"),
    (&[("METASTORE_BALLAST_BYTES", "0")], "METASTORE_BALLAST_BYTES", "may not start again"),
    (&[("METASTORE_MAX_TXN_OPS", "2000000")], "METASTORE_MAX_TXN_OPS", "at most 1000000"),
    (
        &[("METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL", "50ms")],
        "METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL",
        "the interval is 100ms",
    ),
    (
        &[("METASTORE_QUOTA_BACKEND_BYTES", "11GiB"), TEN_GIB],
        "METASTORE_QUOTA_BACKEND_BYTES",
        "before it reaches this quota",
    ),
    (
        &[("METASTORE_SHUTDOWN_GRACE", "25s")],
        "METASTORE_SIDECAR_SHUTDOWN_GRACE",
        "while core still stops",
    ),
    (&[("METASTORE_LIVENESS_WINDOW", "9s")], "METASTORE_LIVENESS_WINDOW", "stalls"),
    (
        &[("METASTORE_AUTO_COMPACTION_MODE", "revision")],
        "METASTORE_AUTO_COMPACTION_MODE",
        "no effect without METASTORE_AUTO_COMPACTION_RETENTION",
    ),
    (
        &[("METASTORE_AUTO_COMPACT", "false"), ("METASTORE_KEEP_REVISIONS", "5")],
        "METASTORE_KEEP_REVISIONS",
        "METASTORE_AUTO_COMPACT is false",
    ),
    (
        &[("METASTORE_AUTO_COMPACTION_RETENTION", "30m"), ("METASTORE_CHECK_INTERVAL", "1h")],
        "METASTORE_CHECK_INTERVAL",
        "longer than METASTORE_AUTO_COMPACTION_RETENTION",
    ),
    (
        &[("METASTORE_AUTO_COMPACTION_RETENTION", "10000")],
        "METASTORE_AUTO_COMPACTION_RETENTION",
        "a number without a unit counts hours",
    ),
    (
        &[
            ("METASTORE_AUTO_COMPACTION_RETENTION", "1h"),
            ("METASTORE_AUTO_COMPACTION_MODE", "revision"),
        ],
        "METASTORE_AUTO_COMPACTION_RETENTION",
        "while METASTORE_AUTO_COMPACTION_MODE is revision",
    ),
    (
        &[("METASTORE_AUTO_COMPACTION_RETENTION", "0"), ("METASTORE_AUTO_COMPACT", "true")],
        "METASTORE_AUTO_COMPACTION_RETENTION",
        "METASTORE_AUTO_COMPACT=true overrides it",
    ),
    (
        &[("METASTORE_AUTO_COMPACTION_RETENTION", "0"), ("METASTORE_KEEP_REVISIONS", "5")],
        "METASTORE_KEEP_REVISIONS",
        "METASTORE_AUTO_COMPACTION_RETENTION is 0",
    ),
    (
        &[("METASTORE_KEEP_REVISIONS", "999"), ("METASTORE_KEEP_DURATION", "0")],
        "METASTORE_KEEP_DURATION",
        "its revision compacted",
    ),
];

#[test]
fn each_rule_names_the_variable() {
    for (vars, variable, reason) in WARNED {
        let found = warnings(vars);
        let [warning] = &found[..] else { panic!("{vars:?}: {found:?}") };
        assert_eq!(warning.variable, *variable, "{vars:?}");
        assert!(warning.reason.contains(reason), "{vars:?}: {warning}");
        assert!(!warning.remedy.is_empty());
    }
}

#[test]
fn advice_names_no_value_that_is_wrong_itself() {
    let slow = [("METASTORE_HEARTBEAT_INTERVAL", "6s"), ("METASTORE_ELECTION_TIMEOUT", "50s")];
    assert_eq!(warnings(&slow)[0].remedy, "shorten METASTORE_HEARTBEAT_INTERVAL");
    let small =
        [("METASTORE_QUOTA_BACKEND_BYTES", "1GiB"), ("METASTORE_DISK_CAPACITY_BYTES", "130MiB")];
    assert!(warnings(&small)[0].remedy.starts_with("raise METASTORE_DISK_CAPACITY_BYTES"));
}

#[test]
fn good_values_have_no_warning() {
    let good: &[Vars<'_>] = &[
        &[],
        &[("METASTORE_LISTEN_CLIENT_URLS", "http://127.0.0.1:2379,http://[::1]:1")],
        &[("METASTORE_ELECTION_TIMEOUT", "1s"), ("METASTORE_HEARTBEAT_INTERVAL", "100ms")],
        &[("METASTORE_MAX_REQUEST_BYTES", "10MiB")],
        &[("METASTORE_QUOTA_BACKEND_BYTES", "8GiB"), TEN_GIB],
        &[("METASTORE_QUOTA_BACKEND_BYTES", "95GiB"), ("METASTORE_DISK_CAPACITY_BYTES", "100GiB")],
        &[("METASTORE_QUOTA_BACKEND_BYTES", "-1"), TEN_GIB],
        &[("METASTORE_AUTO_COMPACT", "false")],
        &[("METASTORE_AUTO_COMPACTION_RETENTION", "0")],
        &[("METASTORE_AUTO_COMPACT", "false"), ("METASTORE_AUTO_COMPACTION_RETENTION", "0")],
        &[("METASTORE_AUTO_COMPACTION_RETENTION", "1")],
        &[("METASTORE_AUTO_COMPACTION_RETENTION", "1"), ("METASTORE_KEEP_DURATION", "9000h")],
        &[
            ("METASTORE_AUTO_COMPACTION_RETENTION", "+1000"),
            ("METASTORE_AUTO_COMPACTION_MODE", "revision"),
        ],
        &[
            ("METASTORE_AUTO_COMPACTION_RETENTION", "30m"),
            ("METASTORE_AUTO_COMPACTION_MODE", "periodic"),
        ],
        &[("METASTORE_KEEP_REVISIONS", "1000"), ("METASTORE_KEEP_DURATION", "0")],
        &[("METASTORE_KEEP_REVISIONS", "1")],
    ];
    for vars in good {
        assert_eq!(warnings(vars), [], "{vars:?}");
    }
}

#[test]
fn clients_of_other_hosts_need_an_address() {
    let any = ("METASTORE_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379");
    let told = |vars: Vars<'_>| {
        let found = warnings(vars).into_iter().filter(|it| !it.reason.contains("without TLS"));
        found.map(|it| it.variable).collect::<Vec<_>>()
    };
    assert_eq!(told(&[any]), ["METASTORE_LISTEN_CLIENT_URLS"]);
    for (urls, expected) in [
        ("http://a:2379", &[][..]),
        ("http://localhost:2379,http://a:2379", &[]),
        ("http://localhost:2379", &["METASTORE_ADVERTISE_CLIENT_URLS"]),
        ("http://127.0.0.1:2379,http://[::1]:2379", &["METASTORE_ADVERTISE_CLIENT_URLS"]),
        ("http://a:2379,http://0.0.0.0:2379", &["METASTORE_ADVERTISE_CLIENT_URLS"]),
        ("http://a:0", &["METASTORE_ADVERTISE_CLIENT_URLS"]),
    ] {
        assert_eq!(told(&[any, ("METASTORE_ADVERTISE_CLIENT_URLS", urls)]), expected, "{urls}");
    }
}
