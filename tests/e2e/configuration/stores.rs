//! A mistyped setting never starts another store, and core logs which store it has.

use std::fs;

use metastore_tests::eventually::eventually;
use metastore_tests::member::{START_LIMIT, core_binary, sidecar_binary};
use serde_json::Value;

use crate::site::Site;

/// Makes a store with one key, at a path below the working directory.
async fn make_store(site: &Site, path: &str) {
    let other = Site::new();
    let mut core = other.serve().await;
    other.client().set("key", "old").await;
    core.stop().await;
    move_store(&other, "data", &site.root.join(site.expand(path)).to_string_lossy());
}

fn move_store(site: &Site, from: &str, to: &str) {
    let [from, to] = [from, to].map(|path| site.root.join(site.expand(path)));
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    fs::rename(from, to).unwrap();
}

/// Asserts that core serves the store of [`make_store`]. Returns the log.
async fn assert_serves_the_store(site: &Site) -> String {
    let mut core = site.serve().await;
    assert_eq!(site.client().value("key").await, "old");
    core.stop().await;
    core.output()
}

#[tokio::test]
async fn a_suspect_setting_is_an_error_without_a_store_and_a_warning_with_one() {
    for (name, value, reason) in [
        ("metastore_data_dir", "ROOT/x", "it is not read"),
        ("METASTORE_NAME", "a\u{1b}[2Jb", "it has a control character"),
    ] {
        let mut site = Site::new();
        site.set(name, value);
        site.assert_refused(&[name, reason, "would create an empty store in 'ROOT/data'"]).await;
        make_store(&site, "data").await;
        let log = assert_serves_the_store(&site).await;
        assert!(log.lines().any(|it| it.contains("WARN") && it.contains(reason)), "{log}");
        assert_eq!(site.command("validate").await.0, Some(0));
    }
}

#[tokio::test]
async fn a_data_directory_that_was_not_expanded_is_not_created() {
    for value in ["~/store", "$HOME/store", "\"ROOT/store\"", "ROOT/store  # on the SSD"] {
        let mut site = Site::new();
        site.set("METASTORE_DATA_DIR", value);
        site.assert_refused(&["would create an empty store"]).await;
    }
    let empty = ["", "METASTORE_DATA_DIR=", "STORE=ROOT/x"];
    for content in ["METASTORE_DATA_DIR=\"~/store\""].into_iter().chain(empty) {
        Site::with_file(content).assert_refused(&["would create an empty store"]).await;
    }
}

#[tokio::test]
async fn a_setting_that_begins_to_count_never_leaves_a_store_behind() {
    let mut site = Site::new();
    make_store(&site, "data").await;
    fs::write(site.root.join("c.yml"), "data-dir: of-file").unwrap();
    let original = site.variables.clone();
    for (name, value, new) in [
        ("ETCD_DATA_DIR", "ROOT/etcd", "'ROOT/etcd'"),
        ("ETCD_NAME", "a", "'ROOT/a.etcd'"),
        ("ETCD_MAX_TXN_OPS", "5", "'ROOT/default.etcd'"),
        ("ETCD_CONFIG_FILE", "c.yml", "'ROOT/of-file'"),
        ("METASTORE_CONFIG_FILE", "c.yml", "'ROOT/of-file'"),
    ] {
        site.variables.clone_from(&original);
        site.set(name, value);
        site.assert_refused(&[new, "there is one in 'ROOT/data'"]).await;
        site.set("METASTORE_DATA_DIR", "data");
        assert_serves_the_store(&site).await;
    }
    // The way back: the last of etcd's settings is removed.
    site.variables = original;
    move_store(&site, "data", "default.etcd");
    site.assert_refused(&["'ROOT/data'", "there is one in 'ROOT/default.etcd'"]).await;
}

#[tokio::test]
async fn the_store_of_an_image_is_named_if_a_file_begins_to_count() {
    let mut site = Site::with_file("METASTORE_DATA_DIR=of-file");
    site.set("METASTORE_DEFAULT_DATA_DIR", "ROOT/volume");
    make_store(&site, "volume").await;
    site.assert_refused(&["'ROOT/of-file'", "there is one in 'ROOT/volume'"]).await;
    site.write("ETCD_NAME=a");
    assert_serves_the_store(&site).await;
}

#[tokio::test]
async fn a_pod_of_the_chart_does_not_read_stray_variables_of_etcd() {
    let mut site = Site::new();
    make_store(&site, "data").await;
    for (name, value) in [
        ("KUBERNETES_SERVICE_HOST", "127.0.0.1"),
        ("METASTORE_DATA_DIR", "ROOT/data"),
        ("METASTORE_ADMIN_SOCKET", "ROOT/admin.sock"),
        ("ETCD_NAME", "$(MY_POD_NAME)"),
        ("ETCD_DATA_DIR", "ROOT/bitnami"),
        ("ETCD_CONFIG_FILE", "missing.yml"),
        ("ETCD_AUTH_TOKEN", "jwt,priv-key=missing.pem,sign-method=RS256"),
        ("ETCD_HEARTBEAT_INTERVAL", "soon"),
        ("ETCD_START_FROM_SNAPSHOT", "yes"),
    ] {
        site.set(name, value);
    }
    let log = assert_serves_the_store(&site).await;
    assert!(log.contains("WARN ETCD_NAME: variables of etcd are not read in a pod"), "{log}");
    assert_eq!(site.command("validate").await.0, Some(0));
}

#[tokio::test]
async fn etcds_data_directory_beside_ours_is_only_a_warning() {
    let site = Site::with_file("ETCD_DATA_DIR=ROOT/etcd\nMETASTORE_DATA_DIR=store");
    assert!(site.serve().await.output().contains("WARN ETCD_DATA_DIR"));
}

#[tokio::test]
async fn single_quotes_select_a_store_whose_path_looks_like_shell_syntax() {
    let mut site = Site::new();
    make_store(&site, "moved").await;
    for path in [
        "ROOT/srv/store  # on the SSD",
        "ROOT/\"ROOT/srv/store\" # SSD",
        "ROOT/~/srv/store",
        "ROOT/${STATE_DIRECTORY}/store",
    ] {
        move_store(&site, "moved", path);
        site.write(&format!("METASTORE_DATA_DIR='{path}'"));
        assert_serves_the_store(&site).await;
        move_store(&site, path, "moved");
    }
}

#[tokio::test]
async fn the_first_log_line_says_which_store_this_is() {
    let site = Site::with_file(
        "METASTORE_DATA_DIR=./store\nMETASTORE_NAME=a\nMETASTORE_LOG_FORMAT=json\nETCD_NAME=warned",
    );
    // The second start has its newest revision only in the raft log.
    for revision in [1, 2] {
        let mut core = site.serve().await;
        site.client().set("key", "value").await;
        core.kill();
        let log = core.output();
        let lines: Vec<Value> = log.lines().map(|it| serde_json::from_str(it).unwrap()).collect();
        let opened = lines.iter().find(|line| line["revision"] == revision).expect(&log);
        // They are the same line, unless the start took 2 s.
        for line in [&lines[0], opened] {
            assert_eq!(line["data_dir"], site.expand("ROOT/store"), "{log}");
            assert_eq!(line["settings_file"], site.expand("ROOT/settings.env"));
            assert_eq!(line["name"], "a");
        }
        assert!(log.contains("ETCD_NAME"), "the lines that were held back follow: {log}");
    }
}

#[tokio::test]
async fn a_start_that_fails_or_waits_names_its_directory_too() {
    let peers = [(); 3].map(|()| metastore_tests::member::free_port());
    let [a, b, c] = peers.map(|port| format!("http://127.0.0.1:{port}"));
    let waits = format!("METASTORE_INITIAL_CLUSTER=default={a},b={b},c={c}");
    for (line, later) in
        [("METASTORE_INITIAL_CLUSTER_STATE=existing", "core stops"), (&waits, "start waits")]
    {
        let site = Site::with_file(line);
        let core = site.launch(&core_binary(), "");
        let log = eventually(later, START_LIMIT, async || {
            Some(core.output()).filter(|it| it.contains(later))
        })
        .await;
        let first = log.lines().next().unwrap();
        assert!(first.contains(&site.expand("data_dir=\"ROOT/data\" name=\"default\"")), "{log}");
    }
}

#[tokio::test]
async fn status_shows_the_data_directory_of_core() {
    let mut site =
        Site::with_file("METASTORE_DATA_DIR=of-core\nMETASTORE_ADMIN_SOCKET=ROOT/admin.sock");
    let _core = site.serve().await;
    site.set("METASTORE_DATA_DIR", "of-the-sidecar");
    let _sidecar = site.launch(&sidecar_binary(), "");
    let directory = site.expand("ROOT/of-core");
    eventually("status has the directory", START_LIMIT, async || {
        let is_row = |line: &str| line.contains("data directory") && line.contains(&directory);
        site.command("status").await.1.lines().any(is_row).then_some(())
    })
    .await;
}
