//! metastore accepts every flag of etcd 3.7.5, with its default and another value that
//! etcd accepts.

use std::ffi::OsString;

use crate::{Input, Variable, review};

/// Flag, default (empty: none), and a second valid value. metastore refuses the second value of the
/// flags in `REFUSED`.
const FLAGS: &[(&str, &str, &str)] = &[
    ("advertise-client-urls", "http://localhost:2379", "https://store.example:443"),
    ("auth-token", "simple", "jwt,pub-key=a,priv-key=b,sign-method=RS256"),
    ("auth-token-ttl", "300", "60"),
    ("auto-compaction-mode", "periodic", "revision"),
    ("auto-compaction-retention", "0", "0.5h"),
    ("auto-tls", "false", "true"),
    ("backend-batch-interval", "0s", "10ms"),
    ("backend-batch-limit", "0", "1"),
    ("backend-bbolt-freelist-type", "", "array"),
    ("bcrypt-cost", "10", "4"),
    ("bootstrap-defrag-threshold-megabytes", "0", "100"),
    ("cert-file", "", "/tls/server.crt"),
    ("cipher-suites", "", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
    ("client-cert-allowed-hostname", "", "client.example"),
    ("client-cert-auth", "false", "true"),
    ("client-cert-file", "", "/tls/client.crt"),
    ("client-crl-file", "", "/tls/client.crl"),
    ("client-key-file", "", "/tls/client.key"),
    ("compact-hash-check-time", "1m0s", "10s"),
    ("compaction-batch-limit", "0", "10"),
    ("compaction-sleep-interval", "0s", "10ms"),
    ("config-file", "", "/etc/etcd.yaml"),
    ("corrupt-check-time", "0s", "1m"),
    ("cors", "*", "http://a.example:80"),
    ("data-dir", "", "/var/lib/etcd"),
    ("discovery-cacert", "", "/tls/ca.crt"),
    ("discovery-cert", "", "/tls/discovery.crt"),
    ("discovery-dial-timeout", "2s", "1s"),
    ("discovery-endpoints", "", "http://discovery.example:2379"),
    ("discovery-fallback", "exit", "exit"),
    ("discovery-insecure-skip-tls-verify", "false", "true"),
    ("discovery-insecure-transport", "true", "false"),
    ("discovery-keepalive-time", "2s", "1s"),
    ("discovery-keepalive-timeout", "6s", "1s"),
    ("discovery-key", "", "/tls/discovery.key"),
    ("discovery-password", "", "word"),
    ("discovery-request-timeout", "5s", "1s"),
    ("discovery-srv", "", "example.org"),
    ("discovery-srv-name", "", "blue"),
    ("discovery-token", "", "abc"),
    ("discovery-user", "", "root"),
    ("distributed-tracing-address", "localhost:4317", "collector:4317"),
    ("distributed-tracing-instance-id", "", "a"),
    ("distributed-tracing-sampling-rate", "0", "10000"),
    ("distributed-tracing-service-name", "etcd", "store"),
    ("downgrade-check-time", "5s", "1s"),
    ("election-timeout", "1000", "5000"),
    ("enable-distributed-tracing", "false", "true"),
    ("enable-grpc-gateway", "true", "false"),
    ("enable-log-rotation", "false", "true"),
    ("enable-pprof", "false", "true"),
    ("feature-gates", "", "InitialCorruptCheck=true,CompactHashCheck=true"),
    ("force-new-cluster", "false", "true"),
    ("grpc-keepalive-interval", "2h0m0s", "0s"),
    ("grpc-keepalive-min-time", "5s", "0s"),
    ("grpc-keepalive-timeout", "20s", "0s"),
    ("heartbeat-interval", "100", "10"),
    ("host-whitelist", "*", "localhost"),
    ("initial-advertise-peer-urls", "http://localhost:2380", "https://10.0.0.1:2380"),
    ("initial-cluster", "default=http://localhost:2380", "a=http://a:2380,b=http://b:2380"),
    ("initial-cluster-state", "new", "existing"),
    ("initial-cluster-token", "etcd-cluster", "blue"),
    ("initial-election-tick-advance", "true", "false"),
    ("key-file", "", "/tls/server.key"),
    ("listen-client-http-urls", "", "http://localhost:8080"),
    ("listen-client-urls", "http://localhost:2379", "http://0.0.0.0:2379"),
    ("listen-metrics-urls", "", "http://127.0.0.1:2381"),
    ("listen-peer-urls", "http://localhost:2380", "http://0.0.0.0:2380"),
    ("log-format", "json", "console"),
    ("log-level", "info", "panic"),
    ("log-outputs", "default", "stdout,/var/log/etcd.log"),
    ("log-rotation-config-json", "{\"maxsize\": 100}", "{\"maxsize\": 1}"),
    ("logger", "zap", "zap"),
    ("max-concurrent-streams", "4294967295", "0"),
    ("max-learners", "1", "2"),
    ("max-request-bytes", "1572864", "2147483648"),
    ("max-snapshots", "5", "0"),
    ("max-txn-ops", "128", "0"),
    ("max-wals", "5", "0"),
    ("memory-mlock", "false", "true"),
    ("metrics", "basic", "extensive"),
    ("name", "default", "etcd-0"),
    ("peer-auto-tls", "false", "true"),
    ("peer-cert-allowed-cn", "", "peer"),
    ("peer-cert-allowed-hostname", "", "peer.example"),
    ("peer-cert-file", "", "/tls/peer.crt"),
    ("peer-client-cert-auth", "false", "true"),
    ("peer-client-cert-file", "", "/tls/peer.crt"),
    ("peer-client-key-file", "", "/tls/peer.key"),
    ("peer-crl-file", "", "/tls/peer.crl"),
    ("peer-key-file", "", "/tls/peer.key"),
    ("peer-skip-client-san-verification", "false", "true"),
    ("peer-trusted-ca-file", "", "/tls/ca.crt"),
    ("pre-vote", "true", "false"),
    ("quota-backend-bytes", "0", "53248"),
    ("raft-read-timeout", "5s", "1s"),
    ("raft-write-timeout", "5s", "1s"),
    ("self-signed-cert-validity", "1", "2"),
    ("snapshot-catchup-entries", "5000", "0"),
    ("snapshot-count", "10000", "5"),
    ("socket-reuse-address", "false", "true"),
    ("socket-reuse-port", "false", "true"),
    ("strict-reconfig-check", "true", "false"),
    ("tls-max-version", "", "TLS1.3"),
    ("tls-min-version", "TLS1.2", "TLS1.3"),
    ("trusted-ca-file", "", "/tls/ca.crt"),
    ("unsafe-no-fsync", "false", "true"),
    ("v2-deprecation", "write-only", "gone"),
    ("wal-dir", "", "/var/lib/wal"),
    ("warning-apply-duration", "100ms", "1s"),
    ("warning-unary-request-duration", "300ms", "1s"),
    ("watch-progress-notify-interval", "0s", "50ms"),
];

/// What needs another setting, or would be unsafe to drop in silence. Each is an error with the
/// other value.
const REFUSED: &[&str] =
    &["discovery-endpoints", "discovery-token", "enable-log-rotation", "initial-cluster"];

/// The errors of a member without data.
fn refusals(review: &crate::Review) -> usize {
    review.errors.len() + review.settings.suspects.of_first_start.len()
}

/// The numbers of errors, and of warnings about this variable itself.
fn tried(name: &str, text: &str) -> (usize, usize) {
    let review = review([(OsString::from(name), OsString::from(text))], |_| Ok(String::new()));
    let own = review.warnings.iter().filter(|warning| warning.variable == name);
    (refusals(&review), own.count())
}

#[test]
fn what_etcd_takes_metastore_takes() {
    assert!(FLAGS.is_sorted());
    for (flag, default, other) in FLAGS {
        let name = flag.to_uppercase().replace('-', "_");
        let ours = format!("METASTORE_{name}");
        let etcds = format!("ETCD_{name}");
        let is_read = Variable::find(&ours).is_some();
        for (text, refused) in [(default, false), (other, REFUSED.contains(flag))] {
            let (errors, warnings) = tried(&ours, text);
            assert_eq!(errors, usize::from(refused), "{ours}={text}");
            let is_silent = is_read || refused || text.is_empty();
            assert!(is_silent || warnings == 1, "{ours}={text} has no effect, and no warning");
            assert_eq!(tried(&etcds, text).0, errors, "{etcds}={text}");
            let flags = vec![format!("--{flag}={text}").into()];
            let review = Input { flags, ..Input::default() }.review(|_| Ok(String::new()));
            assert_eq!(refusals(&review), errors, "--{flag}={text}");
        }
    }
}

#[test]
fn a_value_that_etcd_ignores_is_a_warning() {
    for (name, text) in [
        ("METASTORE_METRICS", "foo"),
        ("METASTORE_DISTRIBUTED_TRACING_ADDRESS", "collector"),
        ("METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE", "-1"),
    ] {
        assert_eq!(tried(name, text), (0, 1), "{name}={text}");
    }
    assert_eq!(tried("METASTORE_DISTRIBUTED_TRACING_ADRESS", "a:1"), (1, 0), "a misspelt name");
    let used = [
        ("METASTORE_ENABLE_DISTRIBUTED_TRACING", "true"),
        ("METASTORE_DISTRIBUTED_TRACING_ADDRESS", "a"),
    ];
    let used = review(used.map(|(name, text)| (name.into(), text.into())), |_| Ok(String::new()));
    assert_eq!(used.errors.len(), 1);
}

#[test]
fn a_slow_request_of_zero_is_the_default() {
    let unary = |text: &str| {
        let vars = [("METASTORE_WARNING_UNARY_REQUEST_DURATION".into(), text.into())];
        review(vars, |_| Ok(String::new())).settings.warnings.unary_request_duration
    };
    assert_eq!(unary("0s"), unary(""));
}
