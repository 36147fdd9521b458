//! Large indexes of table files that the average length of the keys does not show.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use metastore_tests::client::requests::key;
use metastore_tests::client::{Client, numbered};
use metastore_tests::data::Values;

use crate::container::{Container, assert_modest, ready};
use crate::inputs::{create, leased, padded, repeated, scaled};

const LONG_KEYS: usize = 7000;
const ROUNDS: usize = 6;
const READS: usize = 400;
const READERS: usize = 32;
/// Such a value stays beside its key, and compresses well, so that a file has many blocks.
static VALUE: [u8; 900] = [7; 900];

/// Reads long keys from everywhere at once, so that each file's index is needed.
async fn read_scattered(client: &Client, long: impl Fn(usize) -> Bytes) {
    let read = async |number: usize| {
        let request = key(long(number * 1777 % scaled(LONG_KEYS)));
        let response = repeated(async || client.range(request.clone()).await).await;
        assert_eq!(response.expect("a key").kvs.len(), 1);
    };
    stream::iter(0..READS).for_each_concurrent(READERS, read).await;
}

/// Puts the keys that `long` numbers, and then gigabytes of short ones.
async fn fits(long: impl Fn(usize) -> Bytes) {
    let container = Container::new();
    let mut core = container.launch(&[]);
    ready(&mut core).await;
    let client = core.client();
    create(&client, (0..scaled(LONG_KEYS)).map(|it| leased(long(it), "v".into(), 0))).await;
    for round in 0..ROUNDS {
        // A few short keys lie among the long ones, so that compactions rewrite those.
        let short = |number: usize| match number % 5000 {
            0 => padded(&numbered("k", number / 5000 * 70), 60, &numbered("", round)),
            rest => numbered(["a", "z"][rest % 2], number * ROUNDS + round),
        };
        let puts = (0..scaled(500_000)).map(|it| leased(short(it), VALUE[..].into(), 0));
        create(&client, puts).await;
        read_scattered(&client, &long).await;
        assert_modest(&mut core, &format!("round {round}"));
    }
    // The readers open the files, and RocksDB then reads each index once as a whole.
    assert!(core.stop().await.success());
    core.launch_again();
    ready(&mut core).await;
    read_scattered(&core.client(), &long).await;
    assert_modest(&mut core, "a restart");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_keys_that_compress_well_fit_among_short_ones() {
    fits(|number| padded(&numbered("k", number / 250 * 250), 16 << 10, &numbered("", number)))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pairs_of_long_random_keys_fit_among_short_ones() {
    let random = Values::of(16_000);
    fits(|number| {
        let pair = number / 2 * 2;
        [numbered("k", pair), random.get(pair), numbered("", number)].concat().into()
    })
    .await;
}
