//! A damaged block stays at its member, and the member gets intact files from the others.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use metastore_core::store::engine::rocks::{OpenMode, RocksEngine};
use metastore_core::store::{Batch, Column, Engine};
use metastore_tests::client::numbered;
use metastore_tests::client::requests::{prefix, put};
use metastore_tests::cluster::{FIRST_SEGMENT, LIMIT, Members};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{id_of, logged, make_leader, mark_for_snapshot, replace};

const VALUES: usize = 30;
/// Such values lie in the column `values`, which HashKV does not read.
const VALUE_BYTES: usize = 50_000;
const CHECK_OFTEN: (&str, &str) = ("METASTORE_CORRUPT_CHECK_TIME", "1s");
const REPLACED: &str = "has installed a snapshot";
const DAMAGED: &str = "metastore_files_damaged";

/// The largest table of a column. A table has the name of its column among its properties.
fn table_of(data: &Path, column: &str) -> PathBuf {
    let files = fs::read_dir(data.join("state")).unwrap().map(|file| file.unwrap().path());
    let is_of_column = |path: &PathBuf| {
        let name = format!("name{column}");
        // A running member may have merged a table of another column, and removed it.
        fs::read(path).is_ok_and(|table| table.windows(name.len()).any(|it| it == name.as_bytes()))
    };
    let tables = files.filter(|path| path.extension().is_some_and(|it| it == "sst"));
    tables.filter(is_of_column).max_by_key(|path| path.metadata().unwrap().len()).expect("a table")
}

/// Flips one bit in the middle of a file.
fn flip(path: &Path) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    let middle = file.metadata().unwrap().len() / 2;
    file.read_exact_at(&mut byte, middle).unwrap();
    file.write_all_at(&[byte[0] ^ 1], middle).unwrap();
}

async fn filled(more: &[(&str, &str)]) -> Members {
    let members = Members::start(3, more).await;
    Values::of(VALUE_BYTES).fill(&members.client(0), "v", 0..VALUES, |_| 0).await;
    members
}

/// Stops a member when it has all writes. Its data is in tables then.
async fn stop(core: &mut Core) {
    eventually("it has all writes", LIMIT, async || core.client().range(prefix("none")).await.ok())
        .await;
    assert!(core.stop().await.success());
}

async fn damage_values(core: &mut Core) {
    stop(core).await;
    flip(&table_of(core.data(), "values"));
    core.restart().await;
}

/// Every member returns every value, and none has found damage since it installed a snapshot.
async fn assert_healthy(members: &mut Members) {
    members.ready().await;
    let values = Values::of(VALUE_BYTES);
    for index in 0..members.cores.len() {
        let kvs = members.client(index).range(prefix("v/")).await.unwrap().kvs;
        assert_eq!(kvs.len(), VALUES);
        kvs.iter().enumerate().for_each(|(number, kv)| values.assert_is(kv, "v", number));
    }
}

/// The member `receiver` has refused the files of the leader 0, which has replaced them.
async fn assert_damage_has_not_spread(members: &mut Members, receiver: usize) {
    assert!(members.cores[receiver].output().contains("is damaged, and is not installed"));
    logged(&members.cores[0], "so another member is asked to lead").await;
    logged(&members.cores[0], REPLACED).await;
    assert_healthy(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_gets_no_damaged_files() {
    let mut members = filled(&[]).await;
    damage_values(&mut members.cores[0]).await;
    make_leader(&members, 0).await;
    replace(&mut members, 2).await;
    assert_damage_has_not_spread(&mut members, 2).await;
    replace(&mut members, 1).await;
    assert_healthy(&mut members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_wrong_data_gets_no_damaged_files() {
    let mut members = filled(&[]).await;
    damage_values(&mut members.cores[0]).await;
    make_leader(&members, 0).await;
    stop(&mut members.cores[2]).await;
    mark_for_snapshot(members.cores[2].data(), "DIFFERS");
    members.cores[2].restart().await;
    assert_damage_has_not_spread(&mut members, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_behind_gets_no_damaged_files() {
    // Of such a volume the log may take 10 MiB.
    let mut members = filled(&[("METASTORE_DISK_CAPACITY_BYTES", "200MiB")]).await;
    make_leader(&members, 0).await;
    members.cores[2].kill();
    for number in 0..60 {
        members.client(0).set(numbered("k", number % 5), vec![7; 1 << 20]).await;
    }
    eventually("the others have removed the entries that it lacks", LIMIT, async || {
        let mut others = members.cores[..2].iter();
        others.all(|core| !core.data().join(FIRST_SEGMENT).exists()).then_some(())
    })
    .await;
    flip(&table_of(members.cores[0].data(), "values"));
    members.cores[2].launch_again();
    logged(&members.cores[2], REPLACED).await;
    assert_damage_has_not_spread(&mut members, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_periodic_check_finds_a_block_that_no_client_reads() {
    let mut members = filled(&[CHECK_OFTEN]).await;
    stop(&mut members.cores[1]).await;
    members.cores[1].restart().await;
    logged(&members.cores[1], "ready to serve").await;
    flip(&table_of(members.cores[1].data(), "values"));
    logged(&members.cores[1], REPLACED).await;
    assert_healthy(&mut members).await;
    let origin = members.cores[1].data().join("state/ORIGIN");
    eventually("a comparison confirms the snapshot", LIMIT, async || {
        (!origin.exists()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_alone_names_its_damaged_file_and_serves_the_rest() {
    let mut core = Core::start_with(&[CHECK_OFTEN]).await;
    Values::of(VALUE_BYTES).fill(&core.client(), "v", 0..VALUES, |_| 0).await;
    damage_values(&mut core).await;
    logged(&core, "it has no other member to copy from").await;
    let table = table_of(core.data(), "values");
    assert!(core.output().contains(table.to_str().unwrap()), "{table:?}");
    eventually(DAMAGED, LIMIT, async || (core.metric(DAMAGED).await == Some(1)).then_some(()))
        .await;
    core.client().set("it takes", "writes").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_read_finds_damage_installs_a_snapshot() {
    let mut members = filled(&[]).await;
    damage_values(&mut members.cores[0]).await;
    make_leader(&members, 0).await;
    let before = id_of(&members.cores[0]).await;
    members.client(0).range(prefix("v/")).await.unwrap_err();
    logged(&members.cores[0], REPLACED).await;
    assert_healthy(&mut members).await;
    assert_eq!(id_of(&members.cores[0]).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_compaction_finds_damage_installs_a_snapshot() {
    let mut members = filled(&[]).await;
    Values::of(1000).fill(&members.client(0), "s", 0..300, |_| 0).await;
    stop(&mut members.cores[0]).await;
    flip(&table_of(members.cores[0].data(), "latest"));
    // A second table that overlaps the first one, with the same rows: RocksDB merges the two.
    let state = members.cores[0].data().join("state");
    let engine = RocksEngine::open(&state, OpenMode::Existing, 1 << 20).unwrap();
    let mut batch = Batch::default();
    for key in [numbered("s", 0), numbered("v", VALUES - 1)] {
        let row = engine.newest().get(Column::Latest, &key).unwrap().unwrap();
        batch.put(Column::Latest, &[&key], &[&row]);
    }
    engine.write(&batch).unwrap();
    // The compaction may fail here already. The member repeats it.
    engine.flush().ok();
    // A compaction needs two tables in level 0, and the damaged one may have left that level.
    engine.write(&batch).and_then(|()| engine.flush()).ok();
    drop(engine);
    members.cores[0].launch_again();
    eventually(REPLACED, LIMIT, async || {
        members.client(1).put(put(numbered("s", 0), "2")).await.ok();
        members.cores[0].output().contains(REPLACED).then_some(())
    })
    .await;
    assert_healthy(&mut members).await;
}

/// Two voters: the healthy one has no leader while the other one is away.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_store_does_not_open_keeps_its_log_and_its_id() {
    let mut members = Members::start(2, &[]).await;
    Values::of(VALUE_BYTES).fill(&members.client(0), "v", 0..VALUES, |_| 0).await;
    let before = id_of(&members.cores[0]).await;
    let damages: [fn(&Path); 3] = [
        |data| fs::remove_file(table_of(data, "values")).unwrap(),
        |data| flip(&data.join("state/CURRENT")),
        |data| fs::remove_dir_all(data.join("state")).unwrap(),
    ];
    for (round, damage) in (1..).zip(damages) {
        stop(&mut members.cores[0]).await;
        damage(members.cores[0].data());
        members.cores[0].restart().await;
        assert_healthy(&mut members).await;
        assert_eq!(members.cores[0].output().matches(REPLACED).count(), round);
        assert_eq!(id_of(&members.cores[0]).await, before);
        assert!(members.cores[0].data().join(FIRST_SEGMENT).exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_are_all_damaged_say_so_and_go_on() {
    let mut members = filled(&[CHECK_OFTEN]).await;
    for core in &mut members.cores {
        eventually("it has all writes", LIMIT, async || {
            core.client().range(prefix("none")).await.ok()
        })
        .await;
    }
    for core in &mut members.cores {
        assert!(core.stop().await.success());
        flip(&table_of(core.data(), "values"));
    }
    members.cores.iter_mut().for_each(Core::launch_again);
    for core in &members.cores {
        logged(core, "no healthy member sends a snapshot").await;
    }
    members.client(0).range(prefix("v/")).await.unwrap_err();
    logged(&members.cores[0], "it restarts and replaces them").await;
    members.ready().await;
    members.client(0).set("it takes", "writes").await;
    assert!(members.cores.iter().all(|core| !core.output().contains(REPLACED)));
}
