//! An idle core returns the memory that a crowd has freed, although it is far from any limit.

use std::time::Duration;

use metastore_tests::client::gateway::{Gateway, base64};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use serde_json::json;

const CLIENTS: usize = 300;
const CROWD_MIB_MIN: u64 = 45;
/// What may remain of the crowd, such as the blocks that its lists have brought into the cache.
const REMAINDER_MIB_MAX: u64 = 20;
const SOON: Duration = Duration::from_secs(40);

fn anonymous_mib(core: &mut Core) -> u64 {
    core.process().figure("status", "RssAnon:").expect("core runs") >> 10
}

async fn returns_the_memory_of_a_crowd(mut core: Core) {
    core.ready().await;
    Values::of(1000).fill(&core.client(), "k", 0..10_000, |_| 0).await;
    let before = anonymous_mib(&mut core);
    let mut crowd = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = Gateway::connect(&core.address()).await;
        let list = json!({ "key": base64("k/"), "range_end": base64("k0") });
        client.send("POST", "/v3/kv/range", list).await;
        crowd.push(client);
    }
    // Each client reads nothing, but waits until its response has begun.
    for client in &crowd {
        client.stream.get_ref().peek(&mut [0]).await.unwrap();
    }
    let peak = anonymous_mib(&mut core);
    assert!(peak > before + CROWD_MIB_MIN, "the crowd has taken only {before} to {peak} MiB");
    drop(crowd);
    let returned =
        async || Some(anonymous_mib(&mut core)).filter(|it| *it < before + REMAINDER_MIB_MAX);
    let after = eventually(&format!("{peak} MiB fall to about {before}"), SOON, returned).await;
    eprintln!("{before} MiB, {peak} MiB with the crowd, and {after} MiB after it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_limit_the_memory_of_a_crowd_is_returned() {
    returns_the_memory_of_a_crowd(Core::launch(&[])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn far_below_a_limit_the_memory_of_a_crowd_is_returned() {
    returns_the_memory_of_a_crowd(Core::launch_with_memory(4096, &[])).await;
}
