//! The power fails in the middle of writes, again and again. Unlike after `kill -9`, the page cache
//! is lost.

use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use metastore_tests::member::Core;
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use metastore_tests::volume::Volume;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::load::Load;

const ROUNDS: usize = 8;
const WATCHERS: usize = 3;
const VOLUME_MIB: u64 = 1024;

const NO_SYNC: &str = r#"
extern "C" int fsync(int) { return 0; }
extern "C" int fdatasync(int) { return 0; }
extern "C" int sync_file_range(int, long, long, unsigned) { return 0; }
"#;

/// Cuts the power in the middle of writes again and again; panics when something is lost.
async fn cut_again_and_again(volume: Volume, mut core: Core, mut random: StdRng) {
    let mut load = Load::start(&core, WATCHERS).await;
    let rounds = rounds(ROUNDS);
    for round in 0..rounds {
        let target = random.random_range(1..600);
        let cut = |core: &mut Core| {
            // Core must not answer after the cut: a sync that was under way may return without an
            // error.
            core.pause();
            volume.cut_power();
            core.kill();
        };
        let acknowledged = load.write_until(&mut core, round, target, cut).await;
        volume.remount();
        core.restart().await;
        load.check(&core, &acknowledged).await;
    }
    eprintln!("{} acknowledged writes over {rounds} power cuts", load.acknowledged_total);
    load.stop().await;
    core.kill();
}

async fn start(volume: &Volume) -> Core {
    let mut core = Core::launch_on(&volume.path().join("data"), &[]);
    core.ready().await;
    core
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_loses_nothing_acknowledged() {
    if let Some(volume) = Volume::new(VOLUME_MIB, "power cuts") {
        let core = start(&volume).await;
        cut_again_and_again(volume, core, seeded()).await;
    }
}

/// Shows that the test above can fail: it does, if core's syncs do nothing.
#[test]
fn a_core_that_does_not_sync_is_found_out() {
    let Some(volume) = Volume::new(VOLUME_MIB, "power cuts without sync") else { return };
    let dir = tempfile::tempdir().unwrap();
    let library = without_sync(dir.path());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let unsynced = async {
        // What a new directory needs is synced; what is written later is not.
        let mut core = start(&volume).await;
        assert_eq!(core.stop().await.code(), Some(0));
        core.set("LD_PRELOAD", library.to_str().unwrap());
        core.restart().await;
        cut_again_and_again(volume, core, seeded()).await;
    };
    let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(unsynced)));
    let panic = result.expect_err("power cuts lost nothing, though nothing was synced");
    let why = panic.downcast::<String>().unwrap();
    assert!(why.contains("is lost") || why.contains("ended instead of serving"), "{why}");
}

/// A library that replaces libc's syncs. Needs the C++ compiler, as the build of RocksDB does.
fn without_sync(dir: &Path) -> PathBuf {
    let source = dir.join("nosync.cc");
    let library = dir.join("nosync.so");
    std::fs::write(&source, NO_SYNC).unwrap();
    let mut compiler = Command::new("c++");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source);
    assert!(compiler.status().unwrap().success(), "c++ cannot compile {NO_SYNC}");
    library
}

/// Tests with network namespaces copy all mounts, while they run beside the tests of power cuts.
#[test]
fn the_harness_mounts_a_volume_again_that_another_namespace_holds() {
    let Some(volume) = Volume::new(64, "a power cut") else { return };
    let file = volume.path().join("file");
    std::fs::write(&file, "synced").unwrap();
    volume.sync();
    let mut holder = Command::new("unshare");
    holder.args(["--mount", "sh", "-c", "echo; read line"]);
    let mut holder = holder.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    volume.cut_power();
    volume.remount();
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "synced");
    std::fs::write(&file, "written").unwrap();
    holder.wait().unwrap();
}
