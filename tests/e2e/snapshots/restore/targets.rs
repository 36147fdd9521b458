//! The directory that a restore fills: one with data, one in use, a full one, and a killed restore.

use std::fs;
use std::time::Instant;

use metastore_tests::data::count;
use metastore_tests::etcd::site::{MOVE, Site, files_below, text};
use metastore_tests::member::{Core, free_port};
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use metastore_tests::volume::Volume;
use rand::RngExt;

#[tokio::test]
async fn a_target_in_use_or_with_data_is_refused_and_left_alone() {
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(3, 10).await;
    let mut core = Core::start().await;
    core.client().set("own", "1").await;
    site.restore(&file, core.data(), &[]).await.assert(69, "another process uses");
    core.stop().await;
    let before = files_below(core.data());
    site.restore(&file, core.data(), &[]).await.assert(69, "it has data");
    assert_eq!(files_below(core.data()), before);
    site.restore(&file, &site.path("etcd"), &[]).await.assert(65, "this is the data of etcd");
    core.restart().await;
    assert_eq!(core.client().value("own").await, "1");
}

#[tokio::test]
async fn etcd_refuses_a_new_a_restored_and_an_older_directory() {
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(3, 10).await;
    let restored = site.path("restored");
    site.restore(&file, &restored, &[]).await.assert(0, "restored");
    let mut new = Core::start().await;
    let mut older = Core::start().await;
    older.stop().await;
    for name in ["member", "GUARD"] {
        fs::remove_file(older.data().join(name)).unwrap();
    }
    older.restart().await;
    assert!(new.stop().await.success() && older.stop().await.success());
    for data in [restored.as_path(), new.data(), older.data()] {
        let before = files_below(data);
        let mut etcd = site.programs.launch(data, &format!("127.0.0.1:{}", free_port()));
        assert!(!etcd.ended().await.success(), "{}", etcd.output());
        assert!(etcd.output().contains("member"), "{}", etcd.output());
        assert_eq!(files_below(data), before);
    }
}

#[tokio::test]
async fn wrong_arguments_are_refused() {
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(3, 10).await;
    for (more, said) in [
        (&["--to-revision", "2"][..], "only backups"),
        (&["--to-time", "yesterday"], "2026-03-01T12:00:00Z"),
        (&["--to-time", "2026-03-01T12:00:00Z", "--to-revision", "2"], "cannot be used with"),
        (&["--bump-revision=-1"], "--bump-revision"),
        (&["--bump-revision", "9223372036854775807"], "--bump-revision"),
    ] {
        site.assert_refused(&file, more, 64, said).await;
    }
}

#[tokio::test]
async fn a_volume_without_the_space_is_refused_with_both_numbers() {
    let Some(site) = Site::new() else { return };
    let Some(volume) = Volume::new(16, "a full volume") else { return };
    let file = site.snapshot(150, 100_000).await;
    let target = volume.path().join("data");
    let ended = site.restore(&file, &target, &[]).await;
    ended.assert(74, "bytes, and the volume has");
    assert!(!target.exists() && !ended.output.contains("importing"), "{ended:?}");
}

async fn kill_restores(kills: usize) {
    const KEYS: usize = 4000;
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(KEYS, 1000).await;
    let mut random = seeded();
    let since = Instant::now();
    site.restore(&file, &site.path("timed"), MOVE).await.assert(0, "importing: 0 B of ");
    let took = since.elapsed();
    let target = site.path("data");
    let mut unfinished = 0;
    for round in 0..kills {
        let mut process =
            site.launch(&[&["restore", text(&file), "--data-dir", text(&target)], MOVE].concat());
        while !target.join("restoring").exists() && process.has_ended().is_none() {
            std::thread::yield_now();
        }
        // Each round has its own part of the restore, so that the short last steps are hit too.
        let part = (round as f64 + random.random::<f64>()) / kills as f64;
        tokio::time::sleep(took.mul_f64(part)).await;
        process.kill();
        let mut core = Core::launch_on(&target, &[]);
        if let Some(status) = core.settled().await {
            assert_eq!(status.code(), Some(65));
            assert!(core.output().contains("a restore has not finished"));
            unfinished += 1;
            site.restore(&file, &target, MOVE).await.assert(0, "restored");
            core.restart().await;
        }
        assert_eq!(count(&core.client(), "k").await, KEYS as i64);
        assert!(!target.join("restoring").exists());
        drop(core);
        fs::remove_dir_all(&target).unwrap();
    }
    eprintln!("{unfinished} of {kills} restores were killed before their end");
    assert!(unfinished > 0);
}

#[tokio::test]
async fn core_never_starts_on_a_killed_restore_and_the_same_command_then_works() {
    kill_restores(rounds(5)).await;
}

#[tokio::test]
#[ignore = "takes a minute: make test-backups"]
async fn core_never_starts_on_any_of_30_killed_restores() {
    kill_restores(30).await;
}

/// The states between the last steps last microseconds, so they are made by hand.
#[tokio::test]
async fn a_crash_between_the_last_steps_leaves_no_half_store() {
    let Some(site) = Site::new() else { return };
    let file = site.snapshot(3, 10).await;
    let target = site.path("data");
    site.restore(&file, &target, &[]).await.assert(0, "restored");
    fs::remove_file(target.join("IDENTITY")).unwrap();
    fs::write(target.join("CREATING"), "").unwrap();
    fs::create_dir(target.join("restoring")).unwrap();
    // A restore that fails does not turn the directory into an empty one either.
    site.restore(&site.path("absent.db"), &target, &[]).await.assert(65, "absent.db");
    let mut core = Core::launch_on(&target, &[]);
    assert_eq!(core.settled().await.unwrap().code(), Some(65));
    site.restore(&file, &target, &[]).await.assert(0, "restored");
    fs::write(target.join("CREATING"), "").unwrap();
    fs::create_dir(target.join("restoring")).unwrap();
    core.restart().await;
    assert_eq!(count(&core.client(), "k").await, 3);
}
