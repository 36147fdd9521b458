//! Lets a released program write the files of `kept.rs` (`make keep-data`).

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use metastore_messages::etcdserverpb::alarm_request::AlarmAction;
use metastore_tests::cluster::{Members, launch_by};
use metastore_tests::member::{Core, released_binary};

use crate::kept::{Release, reserve_peers, run, temporary, with_host_names};
use crate::responses::{ask, assert_responses};
use crate::workload::{alarm, compact, large_delete, round};

/// A store makes a time mark with the first write that comes ten seconds after the last mark.
const MARK_INTERVAL: Duration = Duration::from_millis(10_500);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes to the tree, and needs a released program: make keep-data"]
async fn a_release_writes_its_directories() {
    let commit = std::env::var("METASTORE_TESTS_COMMIT").expect("the commit of the program");
    let release = Release::of(&commit);
    keep_single(&release).await;
    keep_three(&release).await;
    crate::users::keep(&release).await;
    crate::standby::keep(&release).await;
}

fn launch(data: &Path, variables: &[(&str, &str)]) -> Core {
    Core::launch_program(&released_binary(), data, variables)
}

/// Leaves data in files and in memory, compacted history, time marks and an alarm.
async fn first_writes(cores: &mut [Core]) -> i64 {
    round(&cores[0].client(), 1).await;
    let before = cores[0].client().set("again", "compacted").await;
    round(&cores[0].client(), 2).await;
    let later = cores[0].client().set("again", "compacted last").await;
    compact(&cores[0].client(), before).await;
    tokio::time::sleep(MARK_INTERVAL).await;
    round(&cores[0].client(), 3).await;
    for core in cores.iter_mut() {
        assert!(core.stop().await.success());
        core.restart().await;
    }
    tokio::time::sleep(MARK_INTERVAL).await;
    round(&cores[0].client(), 4).await;
    alarm(&cores[0].client(), AlarmAction::Activate).await;
    later
}

/// Each kind of command.
async fn last_writes(core: &Core, compacted: i64) {
    let client = core.client();
    alarm(&client, AlarmAction::Deactivate).await;
    round(&client, 5).await;
    compact(&client, compacted).await;
    large_delete(&client).await;
    client.set("last", "1").await;
    alarm(&client, AlarmAction::Activate).await;
}

async fn keep_single(release: &Release) {
    let data = temporary();
    let earlier = temporary();
    let mut cores = [launch(data.path(), &[])];
    cores[0].ready().await;
    let compacted = first_writes(&mut cores).await;
    let [mut core] = cores;
    let state = data.path().join("state");
    core.pause();
    run(Command::new("cp").arg("-R").arg(&state).arg(earlier.path()));
    core.resume();
    last_writes(&core, compacted).await;
    let responses = ask(&core).await;
    core.kill();

    release.pack("single", data.path());
    std::fs::remove_dir_all(&state).unwrap();
    std::fs::rename(earlier.path().join("state"), &state).unwrap();
    release.pack("replay", data.path());
    release.keep_responses("single", &responses);
    for name in ["single", "replay"] {
        let data = release.unpacked(name);
        let mut core = launch(data.path(), &[]);
        core.ready().await;
        assert_responses(&core, &responses).await;
    }
}

async fn keep_three(release: &Release) {
    let data = temporary();
    let (list, _lock) = reserve_peers();
    let list = with_host_names(&list);
    let member = |index: usize| {
        let data = data.path().join(format!("m{index}"));
        launch_by(|variables| launch(&data, variables), &list, index, &[])
    };
    let mut members = Members { cores: (0..3).map(member).collect(), list };
    members.ready().await;
    let compacted = first_writes(&mut members.cores).await;
    // This member lacks the last writes. The next version must get them from the logs of the
    // others.
    let behind = if members.leader().await == 2 { 1 } else { 2 };
    members.cores[behind].kill();
    last_writes(&members.cores[0], compacted).await;
    let responses = ask(&members.cores[0]).await;
    members.cores.iter_mut().for_each(Core::kill);
    release.pack("three", data.path());
    release.keep_responses("three", &responses);
}
