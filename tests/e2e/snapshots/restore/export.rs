//! The data directory of a stopped metastore as the source of `export` and of `restore`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{key, put};
use metastore_tests::cluster::Members;
use metastore_tests::etcd::site::{MOVE, Site, files_below, text};
use metastore_tests::member::Core;
use metastore_tests::operator::{ROOT, enable_auth};
use pb::alarm_request::AlarmAction;
use pb::auth_client::AuthClient;

use metastore_tests::etcd::observed::{Data, as_root};

#[tokio::test]
async fn a_killed_store_is_exported_with_its_log_and_stays_untouched() {
    let Some(site) = Site::new() else { return };
    let mut core = Core::start().await;
    let file = site.path("out.db");
    core.client().set("flushed", [1; 5000]).await;
    core.stop().await;
    core.restart().await;
    let data = core.data().to_owned();
    let export = ["export", text(&data), text(&file)];
    site.core(&export).await.assert(69, "core is running");
    core.client().set("only in the log", "1").await;
    let expected = Data::of(&core.client()).await;
    core.kill();
    let before = files_below(&data);
    // What a killed export leaves.
    fs::write(site.path("out.db.part"), vec![1; 1 << 20]).unwrap();
    fs::create_dir_all(site.path("out.db.metastore-scratch/state")).unwrap();
    site.core(&export).await.assert(0, "exported");
    site.core(&["export", text(&data), text(&data.join("out.db"))]).await.assert(64, "inside");
    assert_eq!(files_below(&data), before);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!site.path("out.db.part").exists() && !site.path("out.db.metastore-scratch").exists());
    Data::of(&site.programs.serve(&file).await.client()).await.assert_is(&expected);
}

#[tokio::test]
async fn a_failed_export_leaves_the_older_file() {
    let Some(site) = Site::new() else { return };
    let mut core = Core::start().await;
    let file = site.path("out.db");
    core.stop().await;
    site.core(&["export", text(core.data()), text(&file)]).await.assert(0, "exported");
    let older = fs::read(&file).unwrap();
    fs::remove_file(core.data().join("state/CURRENT")).unwrap();
    site.core(&["export", text(core.data()), text(&file)]).await.assert(65, "CURRENT");
    assert!(fs::read(&file).unwrap() == older);
    let link = site.path("link");
    std::os::unix::fs::symlink(&file, &link).unwrap();
    site.core(&["export", text(core.data()), text(&link)]).await.assert(64, "not a regular file");
    let part = site.path("other.db.part");
    fs::write(&part, "source").unwrap();
    site.core(&["export", text(&part), text(&site.path("other.db"))]).await.assert(64, "source");
    assert_eq!(fs::read(&part).unwrap(), b"source");
    assert!(!site.path("out.db.part").exists() && !site.path("out.db.metastore-scratch").exists());
}

#[tokio::test]
async fn a_member_of_a_cluster_is_restored_without_its_members_alarms_and_tokens() {
    let Some(site) = Site::new() else { return };
    let root = [("METASTORE_BCRYPT_COST", "4")];
    let mut members = Members::start(3, &root).await;
    let leader = members.leader().await;
    let client = members.client(leader);
    let header = client.put(put("a", "1")).await.unwrap().header.unwrap();
    client.alarms(AlarmAction::Activate, pb::AlarmType::Nospace).await;
    enable_auth(&client).await;
    let [name, password] = ROOT.map(str::to_owned);
    let login = pb::AuthenticateRequest { name, password };
    let token = async |core: &Core| {
        let mut auth = AuthClient::new(core.client().channel());
        auth.authenticate(login.clone()).await.unwrap().into_inner().token
    };
    let old_token = token(&members.cores[leader]).await;
    members.cores[leader].stop().await;
    let core = site.serve(members.cores[leader].data(), MOVE).await;
    let read = async |token: String| {
        let mut request = tonic::Request::new(key("a"));
        request.metadata_mut().insert("token", token.parse().unwrap());
        core.client().kv().range(request).await
    };
    assert!(read(old_token).await.unwrap_err().message().contains("invalid auth token"));
    let found = read(token(&core).await).await.unwrap().into_inner();
    assert_eq!(found.kvs[0].mod_revision, header.revision);
    assert_ne!(found.header.unwrap().cluster_id, header.cluster_id);
    let mut auth = as_root(&core.client()).await;
    auth.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
    assert_eq!(core.client().alarms(AlarmAction::Get, pb::AlarmType::None).await, []);
    let listed = core.client().member_list(pb::MemberListRequest::default()).await.unwrap();
    assert_eq!(listed.members.len(), 1);
}

#[tokio::test]
async fn entries_that_are_not_known_to_be_committed_are_applied_with_a_warning() {
    let Some(site) = Site::new() else { return };
    let mut members = Members::start(2, &[("METASTORE_ELECTION_TIMEOUT", "2000")]).await;
    let leader = members.leader().await;
    members.cores[1 - leader].pause();
    members.client(leader).put(put("open", "1")).await.unwrap_err();
    members.cores[leader].kill();
    let target = site.path("data");
    site.restore(members.cores[leader].data(), &target, MOVE).await.assert(0, "warning: the last");
    let mut core = Core::launch_on(&target, &[]);
    core.ready().await;
    assert_eq!(core.client().value("open").await, "1");
}

#[tokio::test]
async fn an_export_replaces_only_an_empty_file_or_a_snapshot() {
    let Some(site) = Site::new() else { return };
    let mut core = Core::start().await;
    let file = site.path("out.db");
    core.client().set("a", "1").await;
    core.stop().await;
    let export = ["export", text(core.data()), text(&file)];
    let notes = "the notes of an operator";
    fs::write(&file, notes).unwrap();
    site.core(&export).await.assert(69, "is not a snapshot");
    assert_eq!(fs::read_to_string(&file).unwrap(), notes);
    fs::write(&file, "").unwrap();
    site.core(&export).await.assert(0, "exported");
    site.core(&export).await.assert(0, "exported");
    let packed = site.path("out.db.gz");
    site.core(&["export", text(core.data()), text(&packed)]).await.assert(64, "does not compress");
    assert!(!packed.exists());
    site.restore(core.data(), &file, &[]).await.assert(69, "it is a file");
}
