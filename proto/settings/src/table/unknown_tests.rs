use super::*;

fn message(name: &str, text: &str) -> String {
    match classify(name, text) {
        Verdict::Silence => String::new(),
        Verdict::Warning(found) => format!("warning: {found}"),
        Verdict::Discovery(found) | Verdict::ConfigError(found) => format!("error: {found}"),
    }
}

/// All that Kubernetes sets for a Service with two ports, of which one has a name.
fn links_of(service: &str) -> Vec<(String, String)> {
    let prefix = service.to_uppercase().replace('-', "_");
    let mut links = vec![
        (format!("{prefix}_SERVICE_HOST"), "10.0.0.1".to_owned()),
        (format!("{prefix}_SERVICE_PORT"), "2379".to_owned()),
        (format!("{prefix}_SERVICE_PORT_CLIENT"), "2379".to_owned()),
        (format!("{prefix}_SERVICE_PORT_PROBE_2"), "2381".to_owned()),
        (format!("{prefix}_PORT"), "tcp://10.0.0.1:2379".to_owned()),
    ];
    for (port, protocol) in [(2379, "TCP"), (2381, "TCP"), (53, "UDP"), (54, "SCTP")] {
        let url = format!("{}://10.0.0.1:{port}", protocol.to_lowercase());
        let name = format!("{prefix}_PORT_{port}_{protocol}");
        links.push((format!("{name}_PROTO"), protocol.to_lowercase()));
        links.push((format!("{name}_PORT"), port.to_string()));
        links.push((format!("{name}_ADDR"), "10.0.0.1".to_owned()));
        links.push((name, url));
    }
    links
}

#[test]
fn links_to_services_are_no_error() {
    let longest = format!("metastore-{}", "s".repeat(LABEL_MAX - "metastore-".len()));
    for service in ["metastore", "metastore-headless", "metastore-0", "etcd", &longest] {
        for (name, text) in links_of(service) {
            assert_eq!(classify(&name, &text), Verdict::Silence, "{name}={text}");
        }
    }
    let service = longest.to_uppercase().replace('-', "_");
    let longest = format!("{service}_SERVICE_PORT_{}", "P".repeat(LABEL_MAX));
    assert_eq!((longest.len(), classify(&longest, "2379")), (140, Verdict::Silence));
}

#[test]
fn a_name_that_is_too_long_for_kubernetes_is_cut() {
    let name = format!("METASTORE_SERVICE_PORT_{}", "P".repeat(NAME_MAX));
    let Verdict::ConfigError(error) = classify(&name, "") else { panic!("{name}") };
    assert_eq!(error.variable.chars().count(), NAME_MAX + 1);
    assert!(error.variable.ends_with("P…") && error.remedy == "remove it");
}

#[test]
fn the_links_of_other_releases_are_not_looked_at() {
    use std::ffi::OsString;

    let others = ["my-metastore", "my-metastore-headless", "postgres"];
    let vars = others.into_iter().flat_map(links_of);
    let vars = vars.map(|(name, text)| (OsString::from(name), OsString::from(text)));
    let review = crate::review(vars, |_| unreachable!("no file is named"));
    assert!(review.errors.is_empty() && review.warnings.is_empty(), "{review:?}");
}

#[test]
fn what_only_resembles_a_service_link_is_unknown() {
    for (name, text) in [
        ("METASTORE_PORT", "2379"),
        ("METASTORE_PORT_X_TCP", "1"),
        ("METASTORE_PORT_2379_TCP_ADDR_X", "1"),
        ("METASTORE_PORT_2379_SSH", "1"),
        ("METASTORE_PORT_2379", "1"),
        ("METASTORE_SERVICE", "1"),
    ] {
        assert!(matches!(classify(name, text), Verdict::ConfigError(_)), "{name}");
    }
}

#[test]
fn a_misspelt_name_gets_a_suggestion_if_it_resembles_any() {
    for (name, remedy) in [
        ("METASTORE_KEEP_REVISION", "did you mean METASTORE_KEEP_REVISIONS?"),
        ("METASTORE_ELECTION_TIMOUT", "did you mean METASTORE_ELECTION_TIMEOUT?"),
        ("METASTORE_TRUSTED_CA", "did you mean METASTORE_TRUSTED_CA_FILE?"),
        ("METASTORE_Name", "did you mean METASTORE_NAME?"),
        ("METASTORE_DREAMS_PER_NIGHT", "remove it"),
        ("METASTORE_", "remove it"),
    ] {
        let expected = format!("error: {name}: there is no such variable; {remedy}");
        assert_eq!(message(name, "hunter2"), expected, "the value may be a secret");
    }
}

#[test]
fn both_prefixes_are_treated_alike() {
    for (setting, text, outcome) in [
        ("WAL_DIR", "/wal", "warning: the log is in the data directory; remove it".to_owned()),
        (
            "LOG_OUTPUT",
            "stdout",
            "warning: etcd 3.4 renamed it; set METASTORE_LOG_OUTPUTS instead".to_owned(),
        ),
        ("DISCOVERY", "false", "warning: this is off in any case; remove it".to_owned()),
    ] {
        let (kind, rest) = outcome.split_once(' ').unwrap();
        for prefix in [PREFIX, ETCD_PREFIX] {
            let name = format!("{prefix}{setting}");
            assert_eq!(message(&name, text), format!("{kind} {name}: {rest}"));
        }
    }
}

#[test]
fn a_variable_of_etcd_is_a_warning_that_names_ours() {
    for (name, expected) in [
        ("ETCD_NAME", "variables of etcd are not read in a pod of the chart; set METASTORE_NAME"),
        (
            "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL",
            "variables of etcd are not read in a pod of the chart; set METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL",
        ),
        ("ETCD_DREAMS", "metastore has no such setting; remove it"),
    ] {
        assert_eq!(message(name, "hunter2"), format!("warning: {name}: {expected}"));
    }
}

#[test]
fn the_cluster_of_etcd_is_an_error_until_ours_is_set() {
    let listed = "a=http://a:2380,b=http://b:2380";
    for (setting, text) in [("INITIAL_CLUSTER", listed), ("INITIAL_CLUSTER_STATE", "existing")] {
        let name = format!("{ETCD_PREFIX}{setting}");
        let ours = format!("{PREFIX}{setting}");
        assert_eq!(unread_cluster(&name, text, |_| false).unwrap().remedy, format!("set {ours}"));
        assert_eq!(unread_cluster(&name, text, |name| name == ours), None);
    }
}

#[test]
fn a_port_never_loses_the_protection_of_an_unread_variable_in_silence() {
    for (name, text, has_peers, is_set, is_error) in [
        ("ETCD_CERT_FILE", "/tls.crt", false, false, true),
        ("ETCD_CERT_FILE", "/tls.crt", false, true, false),
        ("ETCD_CLIENT_CERT_AUTH", "true", false, false, true),
        ("ETCD_CLIENT_CERT_AUTH", "false", false, false, false),
        ("ETCD_PEER_CERT_ALLOWED_CN", "peer", true, false, true),
        ("ETCD_PEER_CERT_ALLOWED_CN", "peer", false, false, false),
        ("ETCD_TLS_MIN_VERSION", "TLS1.3", true, false, false),
    ] {
        assert_eq!(unread_tls(name, text, has_peers, |_| is_set).is_some(), is_error, "{name}");
    }
}
