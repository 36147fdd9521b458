//! A standby of a release goes on following, and a cluster that has taken over stays the primary.
//!
//! | sample | directories |
//! |---|---|
//! | `standby` | `first`, and its standby `second` |
//! | `changed-sites` | the same after `second` has taken over, and `first` has followed it |
//! | `moved-from-etcd` | one member that has taken over from etcd |

use std::collections::BTreeMap;
use std::path::Path;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::put;
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::observed::Data;
use metastore_tests::etcd::site::{Ended, Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary, free_port, released_binary};
use metastore_tests::operator::logged;
use tonic::Code;

use crate::kept::{Release, temporary};
use crate::responses::{ask, assert_responses};
use crate::workload::{compact, round};

const FOLLOW: &str = "METASTORE_FOLLOW";

async fn start(program: &Path, data: &Path, variables: &[(&str, &str)]) -> Core {
    let mut core = Core::launch_program(program, data, variables);
    core.ready().await;
    core
}

/// Starts the primary and its standby on the directories below `data` that have these names.
async fn start_sites(program: &Path, data: &Path, [primary, standby]: [&str; 2]) -> [Core; 2] {
    let primary = start(program, &data.join(primary), &[]).await;
    let standby = start(program, &data.join(standby), &[(FOLLOW, &primary.url())]).await;
    [primary, standby]
}

async fn take_over(standby: &Core, source: &Client, more: &[&str]) {
    let header = source.status(pb::StatusRequest {}).await.unwrap().header.unwrap();
    let id = format!("{:x}", header.cluster_id);
    let command = standby.command(&[&["take-over", "--cluster-id", &id], more].concat());
    Ended::of(command).await.assert(0, "This cluster has taken over from");
}

/// Writes a round at the source, and waits until the standby has all of it.
async fn follow_round(standby: &Core, source: &Client, number: u8) {
    round(source, number).await;
    let revision = source.set("last", [number]).await;
    let summary = async |client: &Client| {
        let hashed = client.hash_kv(pb::HashKvRequest { revision }).await.ok()?;
        // A standby copies the TTLs of leases after their keys.
        let mut ttls = BTreeMap::new();
        for lease in client.leases(pb::LeaseLeasesRequest {}).await.ok()?.leases {
            let request = pb::LeaseTimeToLiveRequest { id: lease.id, keys: false };
            ttls.insert(lease.id, client.time_to_live(request).await.ok()?.granted_ttl);
        }
        Some((hashed.hash, hashed.compact_revision, ttls))
    };
    eventually("the standby has the source's history and leases", LIMIT, async || {
        (summary(source).await? == summary(&standby.client()).await?).then_some(())
    })
    .await;
}

/// Three rounds, of which the first is compacted.
async fn follow_history(standby: &Core, source: &Client) {
    follow_round(standby, source, 1).await;
    let compacted = source.set("again", "compacted last").await;
    follow_round(standby, source, 2).await;
    compact(source, compacted).await;
    follow_round(standby, source, 3).await;
}

/// Kills both sites, and keeps their directories and the responses of each.
async fn keep_sites(release: &Release, name: &str, data: &Path, sites: &mut [Core; 2]) {
    let responses = [ask(&sites[0]).await, ask(&sites[1]).await];
    sites.iter_mut().for_each(Core::kill);
    release.pack(name, data);
    release.keep_responses(&format!("{name}-primary"), &responses[0]);
    release.keep_responses(name, &responses[1]);
}

/// Lets the release write its directories and their responses (`make keep-data`).
pub(crate) async fn keep(release: &Release) {
    let program = released_binary();
    let data = temporary();
    let mut sites = start_sites(&program, data.path(), ["first", "second"]).await;
    follow_history(&sites[1], &sites[0].client()).await;
    keep_sites(release, "standby", data.path(), &mut sites).await;

    let [mut first, second] = start_sites(&program, data.path(), ["first", "second"]).await;
    take_over(&second, &first.client(), &[]).await;
    first.stop().await;
    first.set(FOLLOW, &second.url());
    first.restart().await;
    follow_round(&first, &second.client(), 4).await;
    keep_sites(release, "changed-sites", data.path(), &mut [second, first]).await;

    let site = Site::new().expect("etcd is built");
    let etcd = site.etcd().await;
    let data = temporary();
    let mut core = start(&program, data.path(), &[(FOLLOW, &etcd.url)]).await;
    follow_history(&core, &etcd.client()).await;
    take_over(&core, &etcd.client(), &["--save-to", text(&site.path("saved"))]).await;
    round(&core.client(), 4).await;
    let responses = ask(&core).await;
    core.kill();
    release.pack("moved-from-etcd", data.path());
    release.keep_responses("moved-from-etcd", &responses);
}

/// Both sites give their kept responses, and keep their roles until the standby takes over.
async fn assert_sites_go_on(name: &str, directories: [&str; 2]) {
    for release in Release::all_with(name) {
        eprintln!("{release:?}");
        let data = release.unpacked(name);
        let [primary, standby] = start_sites(&core_binary(), data.path(), directories).await;
        assert_responses(&primary, &release.responses(&format!("{name}-primary"))).await;
        assert_responses(&standby, &release.responses(name)).await;
        let refused = standby.client().put(put("refused", "")).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);

        follow_round(&standby, &primary.client(), 5).await;
        Data::of(&standby.client()).await.assert_is(&Data::of(&primary.client()).await);
        let last = primary.client().revision().await;
        take_over(&standby, &primary.client(), &[]).await;
        assert_eq!(standby.client().set("next", "").await, last + 1);
        let refused = primary.client().put(put("late", "")).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
    }
}

#[tokio::test]
async fn a_standby_of_each_release_goes_on_following_and_takes_over() {
    assert_sites_go_on("standby", ["first", "second"]).await;
}

#[tokio::test]
async fn sites_of_each_release_keep_their_changed_roles_and_change_back() {
    assert_sites_go_on("changed-sites", ["second", "first"]).await;
}

#[tokio::test]
async fn a_member_of_each_release_that_has_taken_over_from_etcd_stays_the_primary() {
    for release in Release::all_with("moved-from-etcd") {
        eprintln!("{release:?}");
        let data = release.unpacked("moved-from-etcd");
        // The operator has forgotten to remove the setting.
        let gone = format!("http://127.0.0.1:{}", free_port());
        let mut core = start(&core_binary(), data.path(), &[(FOLLOW, &gone)]).await;
        logged(&core, "has taken over from its source, so it follows nothing").await;
        assert_responses(&core, &release.responses("moved-from-etcd")).await;
        round(&core.client(), 5).await;
        let responses = ask(&core).await;
        core.kill();
        core.restart().await;
        assert_responses(&core, &responses).await;
    }
}
