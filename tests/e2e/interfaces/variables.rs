//! The variables of a release, and those that its chart made, start both programs.

use std::collections::BTreeSet;

use metastore_tests::member::{Core, Sidecar};

use crate::{files, needs_pod, read, releases};

/// Starts both programs, and writes a key. Returns their logs. The test chooses paths and ports.
async fn serve(variables: &[(&str, &str)]) -> [String; 2] {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("admin.sock");
    let own = ["DATA_DIR", "ADMIN_SOCKET", "LISTEN_CLIENT_URLS", "SIDECAR_LISTEN", "BALLAST_BYTES"];
    let is_own = |name: &str| own.contains(&name.trim_start_matches("METASTORE_"));
    let mut variables: Vec<_> = variables.iter().copied().filter(|it| !is_own(it.0)).collect();
    variables.push(("METASTORE_ADMIN_SOCKET", socket.to_str().unwrap()));
    let core = Core::start_with(&variables).await;
    let mut sidecar = Sidecar::start(&core, &variables).await;
    assert_eq!(core.client().set("key", "value").await, 2);
    [core.output(), sidecar.process().output()]
}

#[tokio::test]
async fn all_variables_start_both_programs() {
    for release in releases() {
        let file = release.join("variables.env");
        let content = read(&file);
        let variables: Vec<_> = content.lines().map(|it| it.split_once('=').unwrap()).collect();
        serve(&variables).await;
        serve(&[("METASTORE_ENV_FILE", file.to_str().unwrap())]).await;
    }
}

#[tokio::test]
async fn the_variables_of_each_values_file_start_both_programs() {
    let mut seen = BTreeSet::new();
    for file in releases().iter().flat_map(|release| files(&release.join("values"), "env")) {
        if !needs_pod(&read(&file)) && seen.insert(read(&file)) {
            serve(&[("METASTORE_ENV_FILE", file.to_str().unwrap())]).await;
        }
    }
}

#[tokio::test]
async fn the_variable_of_the_build_does_not_stop_cargo_run() {
    let [core, _] = serve(&[("METASTORE_CACHE", "/cache")]).await;
    assert!(core.contains("WARN METASTORE_CACHE: only the build reads it"), "{core}");
}
