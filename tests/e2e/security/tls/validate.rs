//! `metastore-core validate` finds what would stop a member with these TLS files.

use std::process::Command;

use metastore_tests::member::core_binary;

use crate::harness::chains::Chain;
use crate::harness::files::Files;
use crate::harness::server::{Settings, Site, setting};
use metastore_tests::pki::{Authority, LOCAL, Leaf, in_days};

pub(super) struct Report {
    pub(super) is_valid: bool,
    pub(super) output: String,
}

impl Report {
    /// Asserts that a line begins with `start`, which is "error: VARIABLE" or "warning: VARIABLE".
    #[track_caller]
    fn assert_has(&self, start: &str, reason: &str) {
        let is_it = |line: &str| line.starts_with(start) && line.contains(reason);
        assert!(self.output.lines().any(is_it), "{start}, {reason}: {}", self.output);
        assert_eq!(self.is_valid, start.starts_with("warning"), "{}", self.output);
    }

    #[track_caller]
    fn assert_silent_about_files(&self) {
        assert!(self.is_valid && !self.output.contains("_FILE="), "{}", self.output);
    }
}

fn validate(settings: &Settings) -> Report {
    let directory = Files::new();
    let mut command = Command::new(core_binary());
    command.env_clear().arg("validate").env("METASTORE_DATA_DIR", directory.path("data"));
    let ended = command.envs(settings.prefixed("METASTORE")).output().unwrap();
    assert!(matches!(ended.status.code(), Some(0 | 64)), "{ended:?}");
    assert!(!std::fs::exists(directory.path("data")).unwrap(), "validate writes nothing");
    Report { is_valid: ended.status.success(), output: String::from_utf8(ended.stdout).unwrap() }
}

fn as_member(site: &Site) -> Settings {
    let url = "https://127.0.0.1:2380";
    site.for_peers().with("LISTEN_PEER_URLS", url).with("INITIAL_ADVERTISE_PEER_URLS", url)
}

fn for_clients(files: Settings) -> Settings {
    let url = "https://127.0.0.1:2379";
    files.with("LISTEN_CLIENT_URLS", url).with("ADVERTISE_CLIENT_URLS", url)
}

pub(super) fn validate_member(chain: &Chain) -> Report {
    let site = Site::new();
    site.install(&chain.leaf);
    site.files.write("ca.crt", &chain.trusted);
    validate(&as_member(&site))
}

#[test]
fn sound_files_have_no_finding() {
    let site = Site::new();
    validate(&for_clients(site.demanding()).and(&as_member(&site))).assert_silent_about_files();
    validate(&for_clients(setting("AUTO_TLS", true))).assert_silent_about_files();
}

#[test]
fn files_with_which_core_does_not_start_are_errors() {
    let weak = Chain::new("weak", "| key:rsa:1024").leaf;
    let site = Site::new();
    let settings = for_clients(site.demanding());
    let other = site.ca.issue("other");
    for (leaf, variable, reason) in [
        (Leaf { key: other.key, ..site.leaf.clone() }, "KEY", "does not match"),
        (Leaf { key: other.certificate, ..site.leaf.clone() }, "KEY", "has no private key"),
        (weak, "CERT", "has an RSA key of 1024 bits"),
    ] {
        site.install(&leaf);
        validate(&settings).assert_has(&format!("error: METASTORE_{variable}_FILE"), reason);
        let start = format!("error: METASTORE_PEER_{variable}_FILE");
        validate(&as_member(&site)).assert_has(&start, reason);
        // No URL needs the peer files, so core starts without them.
        validate(&site.for_peers()).assert_has(&start.replace("error", "warning"), reason);
    }
    site.install(&site.leaf);
    site.files.write("ca.crl", "0123");
    validate(&settings).assert_has("error: METASTORE_CLIENT_CRL_FILE", "not a whole");
}

#[test]
fn a_certificate_that_other_members_refuse_is_an_error() {
    let site = Site::new();
    let member = as_member(&site);
    let start = "error: METASTORE_PEER_CERT_FILE";
    let list = site.files.write("ca.crl", site.ca.revoke(&[&site.leaf]));
    for (more, reason) in [
        (setting("PEER_CERT_ALLOWED_CN", "etcd"), "none of the allowed CommonNames"),
        (setting("PEER_CERT_ALLOWED_HOSTNAME", "etcd.test"), "none of the allowed host names"),
        (setting("PEER_CRL_FILE", list), "is revoked"),
    ] {
        validate(&member.clone().and(&more)).assert_has(start, reason);
    }
    for (leaf, reason) in [
        (Authority::new("another CA").issue("member"), "ends at the issuer 'another CA'"),
        (site.ca.issue_for("member", LOCAL, in_days(-1)), "has expired"),
        (site.ca.issue_for("member", &["127.0.0.9"], in_days(1)), "for the host '127.0.0.1'"),
        (site.ca.issue_to_server(LOCAL), "lacks the extended key usage clientAuth"),
    ] {
        site.install(&leaf);
        validate(&member).assert_has(start, reason);
    }
    // With a second pair for calls, the first only has to serve.
    let calling = |leaf: Leaf| {
        setting("PEER_CLIENT_CERT_FILE", site.files.write("caller.crt", leaf.certificate))
            .with("PEER_CLIENT_KEY_FILE", site.files.write("caller.key", leaf.key))
            .and(&member)
    };
    validate(&calling(site.ca.issue("caller"))).assert_silent_about_files();
    validate(&calling(Authority::new("another CA").issue("caller")))
        .assert_has("error: METASTORE_PEER_CLIENT_CERT_FILE", "is not signed by a trusted CA");
}

#[test]
fn a_certificate_that_clients_may_refuse_is_a_warning() {
    let site = Site::new();
    for (leaf, reason) in [
        (Authority::new("another CA").issue("server"), "is not signed by a trusted CA"),
        (site.ca.issue_for("server", LOCAL, in_days(-1)), "has expired"),
        (site.ca.issue_for("server", &["127.0.0.9"], in_days(1)), "for the host '127.0.0.1'"),
    ] {
        site.install(&leaf);
        validate(&for_clients(site.demanding())).assert_has("warning: METASTORE_CERT_FILE", reason);
    }
}

#[test]
fn an_unusable_ca_is_a_warning_and_an_error_if_it_is_the_only_one() {
    let site = Site::new();
    let weak = Chain::new("weak", "key:rsa:1024 |").trusted;
    for (cas, severity) in [(site.ca.pem() + &weak, "warning"), (weak, "error")] {
        site.files.write("ca.crt", cas);
        validate(&for_clients(site.demanding()))
            .assert_has(&format!("{severity}: METASTORE_TRUSTED_CA_FILE"), "RSA key of 1024 bits");
    }
}
