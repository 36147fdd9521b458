//! Core does not serve without a credential if the settings suggest that nobody has chosen that.

use metastore_tests::member::core_binary;

use crate::site::Site;

const LISTEN: &str = "METASTORE_LISTEN_CLIENT_URLS";

/// With the variable of the Dockerfile in place of a listen URL.
fn image() -> Site {
    let mut site = Site::new();
    let position = site.variables.iter().position(|(name, _)| name == LISTEN).unwrap();
    let (_, url) = site.variables.remove(position);
    site.set("METASTORE_DEFAULT_LISTEN_CLIENT_URLS", &url.replace("127.0.0.1", "0.0.0.0"));
    site
}

#[tokio::test]
async fn the_image_serves_its_default_address_only_with_a_credential_or_a_permission() {
    let site = image();
    site.assert_refused(&["_PASSWORD_FILE", "METASTORE_ALLOW_UNAUTHENTICATED=true"]).await;
    assert_eq!(site.launch(&core_binary(), "validate").ended().await.code(), Some(64));

    for (name, value) in [
        ("METASTORE_ROOT_PASSWORD", "word"),
        ("ETCD_ROOT_PASSWORD", "word"),
        ("METASTORE_ALLOW_UNAUTHENTICATED", "true"),
        ("ALLOW_NONE_AUTHENTICATION", "yes"),
    ] {
        let mut site = image();
        site.set(name, value);
        site.set("METASTORE_BCRYPT_COST", "4");
        site.serve().await;
    }
}

#[tokio::test]
async fn a_command_in_the_container_of_a_core_with_flags_needs_no_credential() {
    let site = image();
    let url = site.variables.last().unwrap().1.replace("0.0.0.0", "127.0.0.1");
    let flags = format!("--data-dir data --listen-client-urls {url} --advertise-client-urls {url}");
    let _core = site.serve_with(&flags).await;
    let mut probe = site.launch(&core_binary(), "probe live");
    assert_eq!(probe.ended().await.code(), Some(0), "{}", probe.output());
    assert!(!probe.output().contains("settings"), "{}", probe.output());
}

#[tokio::test]
async fn a_prohibition_to_run_without_a_credential_is_obeyed_at_any_address() {
    let mut site = Site::new();
    site.set("ALLOW_NONE_AUTHENTICATION", "no");
    site.assert_refused(&["ALLOW_NONE_AUTHENTICATION", "no password or certificate"]).await;
    site.set("METASTORE_ROOT_PASSWORD", "word");
    site.set("METASTORE_BCRYPT_COST", "4");
    site.serve().await;
}

#[tokio::test]
async fn an_empty_root_password_stops_the_start() {
    for prefix in ["METASTORE", "ETCD"] {
        for suffix in ["", "_FILE"] {
            let name = format!("{prefix}_ROOT_PASSWORD{suffix}");
            for value in ["", "\n"] {
                let mut site = Site::new();
                site.variables.push((name.clone(), value.to_owned()));
                assert_is_empty(&site, &name).await;
            }
            let mut site = Site::new();
            site.write_bytes(format!("METASTORE_DATA_DIR=data\n{name}=\n").as_bytes());
            assert_is_empty(&site, &name).await;
        }
    }
}

async fn assert_is_empty(site: &Site, name: &str) {
    let printed = site.assert_refused(&["it is empty"]).await;
    assert!(printed.contains(name), "{printed}");
}
