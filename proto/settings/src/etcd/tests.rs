//! Flags, variables and YAML, from the input to the settings.

use std::ffi::OsString;
use std::time::Duration;

use proptest::prelude::*;

use crate::table::etcd::fate;
use crate::table::flags::Flag;
use crate::{Finding, Input, LogFormat, Review, Settings, split_arguments};

const FILE: &str = "--config-file c.yml";

fn words(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

/// `line` is a command line of a shell without the program. Each file has `content`.
fn reviewed(line: &str, content: &str) -> Review {
    let is_variable = |word: &&str| word.starts_with(char::is_uppercase);
    let vars =
        line.split_whitespace().take_while(is_variable).map(|it| it.split_once('=').unwrap());
    let vars: Vec<_> = vars.map(|(name, text)| (name.into(), text.into())).collect();
    let flags = words(line).split_off(vars.len());
    Input { flags, vars, lines: None }.review(|_| Ok(content.to_owned()))
}

fn settings(line: &str, content: &str) -> Settings {
    reviewed(line, content).into_result().unwrap().0
}

/// Without the warning that etcd's default turns compaction off.
fn lines(findings: &[Finding]) -> Vec<String> {
    findings
        .iter()
        .filter(|it| it.variable != "METASTORE_AUTO_COMPACT")
        .map(Finding::to_string)
        .collect()
}

fn errors(line: &str, content: &str) -> Vec<String> {
    lines(&reviewed(line, content).errors)
}

#[test]
fn each_flag_is_read_or_has_a_reason() {
    for flag in Flag::all() {
        assert!(flag.variable().is_some() != fate(&flag.with_prefix("")).is_some(), "{flag:?}");
        let is_bool = flag.variable().map(|row| row.kind.is_switch());
        assert!(is_bool.is_none_or(|it| it == flag.is_switch), "{flag:?}");
    }
}

#[test]
fn a_flag_has_each_spelling_of_go() {
    for line in ["--name a", "-name a", "--name=a", "-name=a", "--name b --name a", "--name a --"] {
        assert_eq!(settings(line, "").member.name, "a", "{line}");
    }
    assert_eq!(settings("--name --auto-tls", "").member.name, "--auto-tls");
    assert_eq!(settings("--name a --name=", "").member.name, "default");
    for (end, is_on) in [("", true), ("=True", true), ("=1", true), ("=t", true), ("=F", false)] {
        let line = format!("--force-new-cluster{end} --name a");
        assert_eq!(settings(&line, "").member.force_new_cluster, u32::from(is_on), "{line}");
    }
    let line = "--experimental-watch-progress-notify-interval 1m30s --quota-backend-bytes -1";
    let read = settings(line, "");
    assert_eq!(read.watch.progress_notify_interval, Duration::from_secs(90));
    assert_eq!(read.store.quota_backend_bytes, -1);
}

#[test]
fn all_errors_of_a_command_line_come_at_once() {
    let line = "--nmae a --auto-tls false --ballast-bytes=1 --max-txn-ops many -- --name";
    assert_eq!(
        errors(line, "")[..4],
        [
            "--nmae: there is no such flag; did you mean --name?",
            "argument 4 (after --auto-tls): it is not a valid flag; write --auto-tls=false",
            "--ballast-bytes: there is no such flag; set the variable METASTORE_BALLAST_BYTES",
            "argument 9 (after --max-txn-ops): it is not a valid flag; remove it, or put a value \
             with spaces in quotes",
        ]
    );
    assert!(errors(line, "")[4].starts_with("--max-txn-ops=\"many\": "));
    assert_eq!(errors("--name", ""), ["--name: it needs a value; write --name=VALUE"]);
}

#[test]
fn a_question_counts_where_a_flag_may_stand() {
    for (line, own) in [
        ("--name a -h", "-h"),
        ("--auto-tls -version", "--version"),
        ("--name --help", ""),
        ("-- --help", ""),
        ("validate --name a --explain", "validate --explain"),
    ] {
        assert_eq!(split_arguments(words(line), |_, name| name == "name").1, words(own), "{line}");
    }
}

#[test]
fn a_secret_is_never_printed() {
    for (line, content) in [
        ("--discovery-password hunter2", ""),
        ("--discovery-token=hunter2", ""),
        ("--root-password -hunter2", ""),
        ("--name --discovery-password=hunter2", ""),
        ("--auth-token hunter2", ""),
        ("--auto-tls hunter2", ""),
        ("--advertise-client-urls http://u:hunter2@a:1", ""),
        ("ETCD_ROOT_PASSWORD=hunter2", ""),
        (FILE, "discovery-config: {token: hunter2}\nroot-password: hunter2"),
        (FILE, "ETCD_ROOT_PASSWORD=hunter2"),
    ] {
        let printed = format!("{:?}", reviewed(line, content));
        assert!(!printed.contains("hunter2"), "{line}");
    }
}

#[test]
fn the_precedence_is_flag_ours_file_variable() {
    for (line, name, warnings) in [
        ("METASTORE_NAME=ours --name flag", "flag", 1),
        ("METASTORE_NAME=ours ETCD_NAME=etcds", "ours", 1),
        ("METASTORE_NAME=ours ETCD_NAME=ours", "ours", 0),
        ("METASTORE_NAME=ours --config-file c.yml", "ours", 1),
        ("ETCD_NAME=etcds --name flag --config-file c.yml", "file", 2),
        ("ETCD_CONFIG_FILE=c.yml --name flag", "file", 1),
        ("ETCD_NAME=etcds ETCD_PORT=tcp://10.0.0.1:2379", "etcds", 0),
    ] {
        let (read, warned) = reviewed(line, "name: file").into_result().unwrap();
        assert_eq!(
            (&*read.member.name, lines(&warned).len()),
            (name, warnings),
            "{line}: {warned:?}"
        );
    }
    let conflict =
        "ETCD_NAME: conflicting environment variable is shadowed by --name; remove one of the two";
    assert_eq!(errors("ETCD_NAME=a --name a", ""), [conflict]);
}

#[test]
fn the_defaults_are_etcds_only_in_its_way() {
    for line in ["--name a", "ETCD_NAME=a", FILE, "ETCD_NAME=a METASTORE_BALLAST_BYTES=1MiB"] {
        let read = settings(line, "name: a");
        assert_eq!(read.member.data_dir.to_str(), Some("a.etcd"), "{line}");
        assert_eq!(read.member.initial_cluster_token, "etcd-cluster");
        assert!(read.is_like_etcd() && read.log.format == LogFormat::Json);
        assert!(!read.sidecar.compaction.auto_compact);
        assert!(read.change_to(&read).settings.is_like_etcd());
    }
    for line in [
        "",
        "ETCD_PORT=tcp://a:1 ETCD_VER=3",
        "ETCD_ENABLE_V2=true ETCD_SNAPSHOT_COUNT=5",
        "METASTORE_DATA_DIR=./data ETCD_NAME=a",
    ] {
        let read = settings(line, "");
        assert_eq!(read.member.data_dir.to_str(), Some("./data"), "{line}");
        assert_eq!(read.member.initial_cluster_token, "metastore-cluster");
        assert!(!read.is_like_etcd() && read.log.format == LogFormat::Text);
        assert!(read.sidecar.compaction.auto_compact);
    }
    let compacts = |line| settings(line, "").sidecar.compaction.auto_compact;
    assert!(
        compacts("--auto-compaction-retention 1") && !compacts("--auto-compaction-retention 0")
    );
    settings("--name a --initial-cluster default=http://localhost:2380", "");
}

#[test]
fn the_defaults_of_an_image_yield_to_each_way() {
    let image = "METASTORE_DEFAULT_DATA_DIR=/i METASTORE_DEFAULT_LISTEN_CLIENT_URLS=http://[::]:1";
    for (line, directory, url) in [
        ("", "/i", "http://[::]:1"),
        ("ETCD_DATA_DIR=/e", "/e", "http://[::]:1"),
        ("--name a", "/i", "http://localhost:2379"),
        ("--data-dir /f --listen-client-urls http://[::1]:2", "/f", "http://[::1]:2"),
    ] {
        let read = settings(&format!("{image} {line}"), "");
        assert_eq!(read.member.data_dir.to_str(), Some(directory), "{line}");
        assert_eq!(read.listen.client_urls[0].text, url, "{line}");
    }
}

#[test]
fn a_forgotten_variable_never_splits_a_cluster() {
    let forces = |line| settings(line, "").member.force_new_cluster == 1;
    assert!(forces("ETCD_FORCE_NEW_CLUSTER=true"));
    assert!(!forces("METASTORE_DATA_DIR=/d ETCD_FORCE_NEW_CLUSTER=true"));
}

#[test]
fn a_line_of_etcd_in_the_settings_file_is_an_error_only_if_it_counts() {
    let line = "METASTORE_ENV_FILE=f METASTORE_DATA_DIR=/d";
    assert!(errors(line, "ETCD_NAME=$HOST")[0].contains("line 1 (ETCD_NAME)"));
    assert_eq!(settings(line, "ETCD_NAME=$HOST\nMETASTORE_NAME=a").member.name, "a");
}

#[test]
fn yaml_has_blocks_lists_aliases_and_nanoseconds() {
    let content = "\
Name: 007
data-dir:
quota-backend-bytes: 8.589934592e+09
heartbeat-interval: 50
watch-progress-notify-interval: 5000000000
client-transport-security: &tls
  cert-file: /c
  key-file: /k
peer-transport-security:
  <<: *tls
  key-file: /peer
  allowed-cn: [a, b]
";
    let read = settings(FILE, content);
    assert_eq!(read.member.data_dir.to_str(), Some("007.etcd"));
    assert_eq!(read.store.quota_backend_bytes, 8 << 30);
    assert_eq!(read.raft.heartbeat_interval, Duration::from_millis(50));
    assert_eq!(read.watch.progress_notify_interval, Duration::from_secs(5));
    let peer = read.tls.peer;
    assert_eq!(peer.cert_file.unwrap().path, read.tls.client.cert_file.unwrap().path);
    assert_eq!(peer.key_file.unwrap().path.to_str(), Some("/peer"));
    assert_eq!(peer.allowed_cn, ["a", "b"]);
    for (letter, is_on) in [("y", true), ("N", false)] {
        let read = settings(FILE, &format!("force-new-cluster: {letter}"));
        assert_eq!(read.member.force_new_cluster, u32::from(is_on));
    }
    for empty in ["", "# nothing", "---\n", "{}"] {
        assert_eq!(settings(FILE, empty).member.name, "default");
    }
}

#[test]
fn a_finding_about_yaml_names_key_and_line() {
    for (content, expected) in [
        ("\nname: [a]", "c.yml line 2: name: it is a list"),
        ("name: {a: b}", "c.yml line 1: name: it is a map"),
        ("\n\nmax-txn-ops: many", "c.yml line 3: max-txn-ops=\"many\": not a whole number"),
        ("peer-transport-security: true", "c.yml line 1: peer-transport-security: it is not a map"),
        (
            "client-transport-security:\n  allowed-cn: [a]",
            "line 2: client-transport-security.allowed-cn",
        ),
        ("proxy: on", "c.yml line 1: proxy: there is no proxy mode"),
        ("name: a\nb: 'c", "--config-file=\"c.yml\": line 2 is not valid"),
        ("# \u{a0}\nname:\u{a0}a", "line 2 contains the invisible character U+00A0"),
        ("name: a\ndata-dir:\u{200b}/d\nb: c", "line 2 contains the invisible character U+200B"),
        ("name: e\u{301}\nb: 'c", "unclosed quote; correct the file"),
        ("- \u{a0}", "plain space, or else write lines such as name: a"),
        ("name:\u{200d}a", "line 1 contains the invisible character U+200D"),
        ("- a", "line 1 begins no map"),
        ("a: &a [*a]", "line 1 is not valid"),
    ] {
        let found = errors(FILE, content);
        assert!(found.len() == 1 && found[0].contains(expected), "{content}: {found:?}");
    }
    assert_eq!(
        lines(&reviewed(FILE, "nmae: a\ncert-file: /c\ndata-dir: /d").warnings),
        [
            "c.yml line 1: nmae: there is no such key, so it has no effect; did you mean name?",
            "c.yml line 2: cert-file: it has no effect at the top level, as in etcd; write it as \
             client-transport-security.cert-file",
        ]
    );
}

#[test]
fn a_blank_data_dir_beside_other_keys_is_a_warning() {
    let warns = |line: &str| {
        let warnings = lines(&reviewed(line, "name: a\ndata-dir:").warnings);
        warnings.iter().any(|it| it.starts_with("c.yml line 2: data-dir: it is empty"))
    };
    assert!(warns(FILE));
    assert!(!warns(&format!("METASTORE_DATA_DIR=/d {FILE}")));
}

#[test]
fn a_file_that_cannot_be_read_causes_no_warning_about_defaults() {
    let review = reviewed(FILE, "auto-compaction-retention: 1h\nname: 'a");
    assert_eq!((review.errors.len(), review.warnings), (1, Vec::new()));
}

#[test]
fn a_message_names_other_settings_in_the_operators_way() {
    for (line, expected) in [
        ("--election-timeout 100", "--heartbeat-interval"),
        ("ETCD_ELECTION_TIMEOUT=100", "ETCD_HEARTBEAT_INTERVAL"),
        (FILE, " heartbeat-interval"),
        ("METASTORE_HEARTBEAT_INTERVAL=90 --election-timeout 100", "METASTORE_HEARTBEAT_INTERVAL"),
    ] {
        let found = errors(line, "election-timeout: 100");
        assert!(found[0].contains(expected), "{line}: {found:?}");
    }
}

proptest! {
    #[test]
    fn any_text_is_read_or_refused(
        line in "(--?(name|auto-tls|x|)(=.{0,3})? |[a-z]{1,3} ){0,6}",
        content in "((name|<<|a|peer-transport-security): ?|[&*]a |[-\\[\\]{},'\"|>!?\n\t ]|\\PC){0,30}",
    ) {
        let flags = words(&format!("{FILE} {line}"));
        let review = Input { flags, ..Input::default() }.review(|_| Ok(content.clone()));
        for finding in review.errors.iter().chain(&review.warnings) {
            prop_assert!(!finding.to_string().contains(char::is_control));
        }
    }
}
