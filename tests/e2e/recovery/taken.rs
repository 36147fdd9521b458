//! A core that cannot start says why, and with which code.

use std::fs;

use metastore_tests::member::Core;

async fn refused(mut core: Core) -> (Option<i32>, String) {
    let ended = core.process().ended().await;
    (ended.code(), core.output())
}

#[tokio::test]
async fn a_second_core_on_a_port_is_turned_away() {
    let core = Core::start().await;
    let (code, output) = refused(Core::launch_at(core.port(), &[])).await;
    assert_eq!(code, Some(69), "{output}");
    assert!(output.contains(&core.port().to_string()), "{output}");
    assert!(output.contains("METASTORE_LISTEN_CLIENT_URLS"), "{output}");
    core.client().set("a", "the first is unharmed").await;
}

#[tokio::test]
async fn a_second_core_on_a_directory_is_turned_away() {
    let core = Core::start().await;
    let (code, output) = refused(Core::launch_on(core.data(), &[])).await;
    assert_eq!(code, Some(69), "{output}");
    assert!(output.contains(&core.data().display().to_string()), "{output}");
    core.client().set("a", "the first is unharmed").await;
}

#[tokio::test]
async fn every_error_in_the_environment_is_reported_at_once() {
    let variables = [
        ("METASTORE_ELECTION_TIMEOUT", "soon"),
        ("METASTORE_MAX_TXN_OPS", "many"),
        ("METASTORE_LISTEN_CLIENT_URLS", "http://nowhere.example:1"),
        ("METASTORE_NO_SUCH_THING", "1"),
        ("METASTORE_BLOCK_CACHE_BYTES", "64 parrots"),
    ];
    let (code, output) = refused(Core::launch(&variables)).await;
    assert_eq!(code, Some(64), "{output}");
    for (name, _) in variables {
        assert!(output.contains(name), "{name} is not told: {output}");
    }
}

#[tokio::test]
async fn a_socket_path_that_is_too_long_is_a_configuration_error() {
    let long = format!("/tmp/{}/admin.sock", "x".repeat(120));
    let (code, output) = refused(Core::launch(&[("METASTORE_ADMIN_SOCKET", &long)])).await;
    assert_eq!(code, Some(64), "{output}");
    assert!(output.contains("METASTORE_ADMIN_SOCKET"), "{output}");
}

#[tokio::test]
async fn the_data_of_another_program_is_refused_and_left_alone() {
    for (name, said) in
        [("member", "metastore-core restore"), ("base", "METASTORE_DATA_DIR must be")]
    {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(name)).unwrap();
        let (code, output) = refused(Core::launch_on(dir.path(), &[])).await;
        assert_eq!(code, Some(65), "{output}");
        assert!(output.contains(said), "{output}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is written there");
    }
}

/// If such a member finds no data, its volume may not be mounted.
#[tokio::test]
async fn a_member_of_an_existing_cluster_makes_no_new_one() {
    let existing = ("METASTORE_INITIAL_CLUSTER_STATE", "existing");
    let (code, output) = refused(Core::launch(&[existing])).await;
    assert_eq!(code, Some(65), "{output}");
    assert!(output.contains("is the volume mounted?"), "{output}");

    let mut core = Core::start().await;
    core.client().set("a", "1").await;
    core.stop().await;
    core.set(existing.0, existing.1);
    core.restart().await;
    assert_eq!(core.client().value("a").await, "1");
}

#[tokio::test]
async fn too_few_open_files_are_refused() {
    for files in [20, 46, 64, 200] {
        let (code, output) = refused(Core::launch_limited(files, &[])).await;
        assert_eq!(code, Some(71), "{files}: {output}");
        assert!(output.contains("open files"), "{files}: {output}");
    }
}

#[tokio::test]
async fn a_cache_beyond_the_memory_of_the_machine_is_refused() {
    for cache in ["100TiB", "1000TiB", "9000000000000000000"] {
        let (code, output) = refused(Core::launch(&[("METASTORE_BLOCK_CACHE_BYTES", cache)])).await;
        assert_eq!(code, Some(71), "{cache}: {output}");
        assert!(output.contains("MiB of memory; set a smaller cache"), "{cache}: {output}");
    }
}

/// RocksDB aborts when it is asked for a cache of 0 bytes.
#[tokio::test]
async fn a_member_without_a_cache_serves() {
    let core = Core::start_with(&[("METASTORE_BLOCK_CACHE_BYTES", "0")]).await;
    core.client().set("a", "1").await;
    assert_eq!(core.client().value("a").await, "1");
}
