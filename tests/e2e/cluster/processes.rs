//! The process of a member: its restart, its copies, its directories, and its limits.

use std::fs;

use metastore_messages::etcdserverpb::RangeRequest;
use metastore_tests::client::numbered;
use metastore_tests::client::requests::{key, put};
use metastore_tests::cluster::{FIRST_SEGMENT, LIMIT, Members, launch_on, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, copy_directory};
use metastore_tests::operator::replace;
use tonic::Code;

use crate::harness::preload::Preload;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_members_serve_their_peers_on_several_threads() {
    let mut members = Members::start(3, &[("METASTORE_SERVING_THREADS", "8")]).await;
    let pid = members.cores[0].process().pid();
    let names = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let names = names.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    assert!(names.filter(|name| name == "peers\n").count() >= 4);
    for round in 0..3 {
        let leader = members.leader().await;
        members.cores[leader].kill();
        members.cores[leader].restart().await;
        let writers = (0..30).map(|number| {
            let request = put(numbered("key", 30 * round + number), vec![7; 100_000]);
            let client = members.client(number % 3);
            let put = async move || client.put(request.clone()).await.ok();
            eventually("a write succeeds", LIMIT, put)
        });
        futures_util::future::join_all(writers).await;
    }
    members.assert_same_history().await;
    members.assert_have("key", 90).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_process_on_a_copy_of_a_directory_ends_and_stays_out() {
    let mut members = Members::start(3, &[]).await;
    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("data");
    members.cores[2].stop().await;
    copy_directory(members.cores[2].data(), &copy);
    members.cores[2].restart().await;
    members.client(2).set("a", "1").await;
    members.leader().await;

    let mut elsewhere = members.list.clone();
    elsewhere[2] = list(3).remove(2);
    let mut second = launch_on(&copy, &elsewhere, 2, &[]);
    assert_eq!(second.process().ended().await.code(), Some(65));
    let urls = members.urls();
    assert!(
        second.output().contains(&format!("another process runs as this member, at {}", urls[2]))
    );
    let has_logged = |core: &Core| core.output().contains("two processes run as the same member");
    assert!(members.cores[..2].iter().any(has_logged));
    members.client(2).set("b", "1").await;
    let listed = members.client(0).member_list(Default::default()).await.unwrap().members;
    assert!(listed.iter().any(|member| member.peer_ur_ls == [urls[2].clone()]), "{listed:?}");

    // The copy lacks what the first process has acknowledged since.
    members.cores[2].kill();
    second.launch_again();
    assert_eq!(second.process().ended().await.code(), Some(65));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_names_of_new_directories_are_synced() {
    let preload = Preload::new();
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    let mut core = Core::launch_on(&root.join("new/data"), &preload.with(&[]));
    core.ready().await;
    let synced = |preload: &Preload| fs::read_to_string(preload.file("synced")).unwrap();
    for parent in [root.join("new"), root] {
        assert!(synced(&preload).lines().any(|path| parent.to_str() == Some(path)), "{parent:?}");
    }

    let mut members = Members::start(3, &[]).await;
    preload.with(&[]).into_iter().for_each(|(name, value)| members.cores[2].set(name, value));
    replace(&mut members, 2).await;
    // Core syncs the directory once for `CREATING`, and once more before the first file comes.
    let data = members.cores[2].data().canonicalize().unwrap();
    let synced = synced(&preload);
    let data = data.to_str().unwrap();
    let after_mark = synced.lines().skip_while(|path| *path != format!("{data}/CREATING"));
    let before_files = after_mark.take_while(|path| !path.contains("/incoming"));
    assert_eq!(before_files.filter(|path| *path == data).count(), 2, "{synced}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_while_old_files_of_the_log_are_removed() {
    let preload = Preload::new();
    let core = Core::start_with(&preload.with(&[])).await;
    fs::write(preload.file("hold"), "").unwrap();
    let client = core.client();
    for number in 0..60 {
        client.set(numbered("k", number % 5), vec![7; 1 << 20]).await;
    }
    eventually("a removal hangs", LIMIT, async || preload.file("held").exists().then_some(()))
        .await;
    // Enough for further files of the log.
    for number in 0..10 {
        client.set(numbered("k", number), vec![7; 1 << 20]).await;
    }
    let first = core.data().join(FIRST_SEGMENT);
    assert!(first.exists());
    fs::remove_file(preload.file("hold")).unwrap();
    eventually("the file is gone", LIMIT, async || (!first.exists()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_put_reaches_a_member_that_has_started_with_a_lower_limit() {
    // A busy machine needs seconds to copy the value.
    let mut members = Members::start(2, &[("METASTORE_ELECTION_TIMEOUT", "4s")]).await;
    members.cores[0].set("METASTORE_MAX_REQUEST_BYTES", "100MiB");
    members.cores[0].stop().await;
    members.cores[0].restart().await;
    if let Err(status) = members.client(0).put(put("large", vec![7; 70 << 20])).await {
        // After a timeout the write goes on.
        assert!([Code::Unavailable, Code::Cancelled].contains(&status.code()), "{status}");
    }
    eventually("the other member has the key", LIMIT, async || {
        let counting = RangeRequest { count_only: true, ..key("large") };
        (members.client(1).range(counting).await.ok()?.count == 1).then_some(())
    })
    .await;
}
