//! Clients that hold compacted history by reading slowly, while others overwrite the keys.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::numbered;
use metastore_tests::client::requests::{prefix, put};
use metastore_tests::member::Core;
use rand::Rng;
use tokio::time::{MissedTickBehavior, interval};
use tonic::{Code, Status, Streaming};

const KEYS: usize = 40;
const VALUE_BYTES: usize = 500_000;
/// Each round overwrites 20 MB. All together are more than the share of the disk.
const ROUNDS: usize = 40;

async fn count(mut list: Streaming<pb::RangeStreamResponse>) -> Result<usize, Status> {
    let mut keys = 0;
    while let Some(part) = list.message().await? {
        keys += part.range_response.unwrap().kvs.len();
    }
    Ok(keys)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_that_are_not_read_do_not_fill_the_disk() {
    let settings =
        [("METASTORE_DISK_CAPACITY_BYTES", "700MiB"), ("METASTORE_BALLAST_BYTES", "1MiB")];
    let core = Core::start_with(&settings).await;
    let client = core.client();
    let mut value = vec![0; VALUE_BYTES];
    let mut lists = Vec::new();
    rand::rng().fill_bytes(&mut value);
    let mut pace = interval(Duration::from_millis(30));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for round in 0..ROUNDS {
        for number in 0..KEYS {
            pace.tick().await;
            let written = client.put(put(numbered("k", number), &value)).await;
            written.unwrap_or_else(|status| panic!("round {round}: {status}"));
        }
        if round % 5 == 0 {
            lists.push(core.client().kv().range_stream(prefix("k")).await.unwrap().into_inner());
        }
        let revision = client.revision().await;
        client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    }
    let mut ends = Vec::new();
    for list in lists {
        ends.push(count(list).await.map_err(|status| status.code()));
    }
    assert_eq!(ends[0], Err(Code::OutOfRange), "the oldest list is compacted");
    assert!(ends.iter().all(|end| matches!(end, Ok(KEYS) | Err(Code::OutOfRange))), "{ends:?}");
}
