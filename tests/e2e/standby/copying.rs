//! `restore` from a running source, and the sources that it refuses.

use std::net::TcpListener;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::etcd::observed::Data;
use metastore_tests::etcd::site::{Ended, Site, text};
use metastore_tests::etcd::workload::Workload;
use metastore_tests::member::{Core, Sidecar, free_port};
use metastore_tests::operator::{ROOT, enable_auth};
use metastore_tests::seed::seeded;

use crate::harness::standby_of;

/// Panics if the restore leaves a directory.
async fn refused(site: &Site, url: &str, more: &[&str]) -> Ended {
    let target = site.path("refused");
    let ended = site.core(&[&["restore", url, "--data-dir", text(&target)], more].concat()).await;
    assert!(!target.exists(), "{ended:?}");
    ended
}

#[tokio::test]
async fn a_restore_copies_the_first_member_that_responds_and_shows_progress() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    Workload::new(&etcd.client(), &mut seeded()).run().await;
    let urls = format!("http://127.0.0.1:{},{}", free_port(), etcd.url);
    let data = site.path("data");
    let ended =
        site.core(&["restore", &urls, "--data-dir", text(&data), "--bump-revision=0"]).await;
    ended.assert(0, "downloading: ");
    let mut core = Core::launch_on(&data, &[]);
    core.ready().await;
    Data::of(&core.client()).await.assert_is(&Data::of(&etcd.client()).await);
    core.client().set("the copy", "accepts writes").await;
}

#[tokio::test]
async fn a_source_that_is_down_silent_or_not_etcd_is_refused_in_a_sentence() {
    let Some(site) = Site::new() else { return };
    let core = Core::start().await;
    let sidecar = Sidecar::start(&core, &[]).await;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for (url, sentence) in [
        (format!("http://127.0.0.1:{}", free_port()), "cannot connect to the source"),
        (format!("http://{}", silent.local_addr().unwrap()), "does not respond: timeout"),
        (format!("http://{}", sidecar.address()), "client port of etcd or metastore"),
        (format!("https://{}", core.address()), "the TLS handshake with the source"),
    ] {
        let Ended { code, output } = refused(&site, &url, &[]).await;
        assert!(matches!(code, Some(64 | 69)) && output.contains(sentence), "{code:?}: {output}");
    }
}

#[tokio::test]
async fn wrong_credentials_are_refused_and_never_shown() {
    const PASSWORD: &str = "hunter2";
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let request = pb::AuthUserAddRequest {
        name: "ann".to_owned(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    let mut auth = pb::auth_client::AuthClient::new(etcd.client().channel());
    auth.user_add(request).await.unwrap();
    enable_auth(&etcd.client()).await;
    let in_url = etcd.url.replace("//", "//root:hunter2@");
    for (url, more, sentence) in [
        (&*etcd.url, &[][..], "requires a user"),
        (&etcd.url, &["--user", "root:hunter2"], "refuses the user or the password"),
        (&etcd.url, &["--user", "ann:hunter2"], "denies the permission"),
        (&etcd.url, &["--user", "root"], "give the password"),
        (&etcd.url, &["--cacert", "ca.crt"], "certificates require https://"),
        (&etcd.url.to_uppercase(), &["--cacert", "ca.crt"], "certificates require https://"),
        (&etcd.url, &["--user", "root", "--password-file", "/no/file"], "password file /no/file"),
        (&in_url, &[], "a URL with a user or a password"),
        ("/no/snapshot", &["--user", "root:hunter2"], "are for a running source"),
        ("/no/snapshot", &["--follow"], "requires a running source"),
    ] {
        let ended = refused(&site, url, more).await;
        ended.assert(64, sentence);
        assert!(!ended.output.contains(PASSWORD), "{ended:?}");
    }
    let user = ROOT.join(":");
    let data = site.path("data");
    site.core(&["restore", &etcd.url, "--user", &user, "--data-dir", text(&data)])
        .await
        .assert(0, "2 users");
}

#[tokio::test]
async fn a_standby_can_be_copied_but_not_followed() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    let standby = standby_of(&site, &source.url(), &[]).await;
    refused(&site, &standby.url(), &["--follow"]).await.assert(64, "is a standby itself");
    site.core(&["restore", &standby.url(), "--data-dir", text(&site.path("data"))])
        .await
        .assert(0, "restored");
}
