//! A random store moves from metastore to etcd and from etcd to metastore, by snapshot and by
//! directory, and clients see no difference.

use std::path::Path;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::etcd::observed::{self, Data, Users};
use metastore_tests::etcd::programs::{Programs, run};
use metastore_tests::etcd::workload::{LONG_KEYS, Workload};
use metastore_tests::member::{Core, core_binary};
use metastore_tests::operator::{ROOT, enable_auth};
use metastore_tests::seed::seeded;
use rand::rngs::StdRng;

const CORE: &[(&str, &str)] = &[("METASTORE_BCRYPT_COST", "4"), LONG_KEYS];

/// What clients see of a store whose auth is on.
struct Expected {
    data: Data,
    users: Users,
}

impl Expected {
    /// Fills the store, and turns auth on.
    async fn write(client: &Client, random: &mut StdRng) -> Self {
        Workload::new(client, random).run().await;
        let data = Data::of(client).await;
        enable_auth(client).await;
        Self { data, users: Users::of(client).await }
    }

    /// Turns auth off.
    async fn assert_in(&self, client: &Client, way: &str) {
        eprintln!("{way}");
        assert_eq!(Users::of(client).await, self.users, "{way}");
        let mut root = observed::as_root(client).await;
        root.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
        Data::of(client).await.assert_is(&self.data);
    }
}

async fn into_etcd(programs: &Programs, random: &mut StdRng, dir: &Path) {
    let mut core = Core::start_with(CORE).await;
    let expected = Expected::write(&core.client(), random).await;
    let saved = dir.join("saved.db");
    let exported = dir.join("exported.db");
    programs.save(&core.url(), &ROOT.join(":"), &saved).await;
    assert!(core.stop().await.success());
    run(&core_binary(), &[&"export", &core.data(), &exported]).await;
    for (file, way) in [(saved, "to etcd by snapshot"), (exported, "to etcd by directory")] {
        let etcd = programs.serve(&file).await;
        let client = etcd.client();
        expected.assert_in(&client, way).await;
        // bbolt splits, merges and frees the pages that core wrote.
        Workload::new(&client, random).change_keys(50).await;
        client.wipe().await;
    }
}

async fn out_of_etcd(programs: &Programs, random: &mut StdRng, dir: &Path) {
    let data = dir.join("etcd");
    let saved = dir.join("etcd.db");
    let restored = dir.join("restored");
    let mut etcd = programs.start(&data).await;
    let expected = Expected::write(&etcd.client(), random).await;
    programs.save(&etcd.url, &ROOT.join(":"), &saved).await;
    etcd.process.stop().await;
    programs.restore(&saved, &restored).await;
    for (source, way) in [
        (saved, "from etcd by snapshot"),
        (data, "from etcd by directory"),
        (restored, "from etcd by the directory of etcdutl"),
    ] {
        let target = source.with_file_name(way.replace(' ', "-"));
        run(&core_binary(), &[&"restore", &source, &"--data-dir", &target, &"--bump-revision=0"])
            .await;
        let mut core = Core::launch_on(&target, CORE);
        core.ready().await;
        expected.assert_in(&core.client(), way).await;
    }
}

async fn both_ways(tools: &str) {
    let Some(programs) = Programs::of(tools) else { return };
    let mut random = seeded();
    let dir = tempfile::tempdir().unwrap();
    into_etcd(&programs, &mut random, dir.path()).await;
    out_of_etcd(&programs, &mut random, dir.path()).await;
}

#[tokio::test]
async fn a_random_store_moves_to_etcd_3_7_and_from_it() {
    both_ways("etcd").await;
}

#[tokio::test]
#[ignore = "builds another etcd: make test-backups"]
async fn a_random_store_moves_to_etcd_3_6_and_from_it() {
    both_ways("etcd-3.6").await;
}

#[tokio::test]
#[ignore = "builds another etcd: make test-backups"]
async fn a_random_store_moves_to_etcd_3_5_and_from_it() {
    both_ways("etcd-3.5").await;
}
