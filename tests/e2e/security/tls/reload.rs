//! Files that change while the member runs.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::time::Duration;

use metastore_tests::client::requests::watch;
use metastore_tests::eventually::eventually;
use tokio::time::Instant;

use crate::harness::dial::tls;
use crate::harness::server::{Server, Site};
use metastore_tests::pki::{Authority, LOCAL, Leaf, in_days};

const FAILED: &str = "metastore_tls_reload_failed{port=\"client\"}";
/// The promised times: files are read again, and a connection without its right ends.
const READ_WITHIN: Duration = Duration::from_secs(10);
const ENDS_WITHIN: Duration = Duration::from_secs(30);

async fn until_served(server: &Server, leaf: &Leaf) {
    let is_served = async || server.dial.is_served(leaf).await.then_some(());
    eventually("the new certificate is served", READ_WITHIN, is_served).await;
}

/// Kubernetes writes a new directory, and then replaces one symbolic link.
fn mount(site: &Site, directory: &str, leaf: &Leaf) {
    fs::create_dir(site.files.path(directory)).unwrap();
    site.files.write(&format!("{directory}/tls.crt"), &leaf.certificate);
    site.files.write(&format!("{directory}/tls.key"), &leaf.key);
    symlink(directory, site.files.path("..data_tmp")).unwrap();
    fs::rename(site.files.path("..data_tmp"), site.files.path("..data")).unwrap();
}

#[tokio::test]
async fn a_secret_that_kubernetes_swaps_is_served_and_connections_stay() {
    let site = Site::new();
    mount(&site, "..first", &site.leaf);
    for name in ["tls.crt", "tls.key"] {
        fs::remove_file(site.files.path(name)).unwrap();
        symlink(format!("..data/{name}"), site.files.path(name)).unwrap();
    }
    let server = site.start(&site.demanding()).await;
    let mut watches = server.caller().watch(watch("a")).await.unwrap();
    let renewed = site.ca.issue_for("server", LOCAL, in_days(400));
    mount(&site, "..second", &renewed);
    fs::remove_dir_all(site.files.path("..first")).unwrap();
    until_served(&server, &renewed).await;
    let expiry = "metastore_tls_expiry_timestamp_seconds{file=\"cert_file\"}";
    server.until_metric(expiry, renewed.not_after as f64).await;
    server.caller().set("a", "1").await.unwrap();
    assert_eq!(watches.event().await, "a");
}

/// After `spoil`, the old files serve and core warns. When all files are good, they serve.
async fn assert_outlives(spoil: impl FnOnce(&Site, &Leaf)) {
    let site = Site::new();
    let server = site.start(&site.demanding()).await;
    assert_eq!(server.metric(FAILED).await, Some(0.0));
    let renewed = site.ca.issue("server");
    let from = server.core.output().len();
    spoil(&site, &renewed);
    server.until_metric(FAILED, 1.0).await;
    assert!(server.dial.is_served(&site.leaf).await);
    assert_eq!(server.dial.get("/readyz").await.unwrap().0, 200);
    assert!(!server.dial.with_tls(site.anonymous()).is_let_in().await);
    let names_it = |line: &str| line.contains("WARN") && line.contains("_FILE");
    let has_warned = async || server.core.output()[from..].lines().any(names_it).then_some(());
    eventually("a warning names the variable", READ_WITHIN, has_warned).await;

    site.files.write("ca.crt", site.ca.pem());
    site.files.write("ca.crl", site.ca.revoke(&[]));
    site.install(&renewed);
    until_served(&server, &renewed).await;
    server.until_metric(FAILED, 0.0).await;
}

#[tokio::test]
async fn files_that_cannot_be_used_leave_the_old_ones_serving() {
    let half = |text: &str| text[..text.len() / 2].to_owned();
    // Side by side, because each waits for two reloads.
    tokio::join!(
        // Half written.
        assert_outlives(|site, new| drop(site.files.write("tls.crt", half(&new.certificate)))),
        // Swapped one by one.
        assert_outlives(|site, new| drop(site.files.write("tls.crt", &new.certificate))),
        // Gone.
        assert_outlives(|site, _| fs::remove_file(site.files.path("ca.crl")).unwrap()),
        // Huge.
        assert_outlives(|site, _| {
            let file = File::options().write(true).open(site.files.path("tls.key")).unwrap();
            file.set_len(8 << 30).unwrap();
        }),
        // Expired.
        assert_outlives(|site, _| site.install(&site.ca.issue_for("server", LOCAL, in_days(-1)))),
        // A good pair is not used beside a list of CAs that is half written.
        assert_outlives(|site, new| {
            site.files.write("ca.crt", site.ca.pem() + &half(&Authority::new("next").pem()));
            site.install(new);
        }),
    );
}

/// After `change`, the connection of `doomed` ends, and that of another client stays.
async fn assert_shut_out(site: &Site, doomed: &Leaf, change: impl FnOnce()) {
    let server = site.start(&site.demanding()).await;
    let dial = server.dial.with_tls(tls(&site.ca.pem(), Some(doomed)));
    let mut kept = server.caller().watch(watch("a")).await.unwrap();
    let mut ending = dial.caller().watch(watch("a")).await.unwrap();
    change();
    let start = Instant::now();
    while ending.next().await.unwrap_err().code() == tonic::Code::DeadlineExceeded {
        assert!(start.elapsed() < ENDS_WITHIN, "the idle connection is still open");
    }
    assert!(start.elapsed() < ENDS_WITHIN);
    assert!(!dial.is_let_in().await, "it resumes its session");
    server.caller().set("a", "1").await.unwrap();
    assert_eq!(kept.event().await, "a");
}

#[tokio::test]
async fn a_connection_ends_when_its_certificate_is_revoked() {
    let site = Site::new();
    let doomed = site.ca.issue("doomed");
    let revoke = || drop(site.files.write("ca.crl", site.ca.revoke(&[&doomed])));
    assert_shut_out(&site, &doomed, revoke).await;
}

#[tokio::test]
async fn a_connection_ends_when_its_ca_is_removed() {
    let site = Site::new();
    let other = Authority::new("another CA");
    site.files.write("ca.crt", site.ca.pem() + &other.pem());
    let remove = || drop(site.files.write("ca.crt", site.ca.pem()));
    assert_shut_out(&site, &other.issue("doomed"), remove).await;
}
