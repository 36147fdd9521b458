//! Loads for the shape of watch responses, which programs rely on although the API does not promise
//! it. Each panics if the shape differs from etcd's.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;

use metastore_tests::client::requests::{watch_create, watch_prefix};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, revision};
use metastore_tests::data::Values;

/// The revision of each event in a response.
pub(crate) fn revisions(response: &pb::WatchResponse) -> Vec<i64> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect()
}

/// Writers that put keys at the same moment, and watches that are up to date.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Together {
    pub writers: usize,
    pub value_bytes: usize,
    pub rounds: usize,
    /// The watches on each stream. Even ids watch every key, and odd ids those of one writer.
    pub watches: i64,
}

/// What the watches of one stream have received: the headers by watch id.
pub(crate) type Received = BTreeMap<i64, Vec<i64>>;

impl Together {
    /// Opens a stream at each of `clients`, and spreads the writers over them. Panics unless each
    /// response contains one revision, which is also in its header. In each round another watch is
    /// created and cancelled during the writes. Returns how many responses each watch has got.
    pub(crate) async fn run(self, clients: &[Client]) -> Vec<BTreeMap<i64, usize>> {
        let mut streams = join_all(clients.iter().map(|client| self.open(client))).await;
        let mut counts = vec![BTreeMap::new(); streams.len()];
        let value = Values::of(self.value_bytes).get(0);
        for round in 0..self.rounds {
            let put = async |(writer, client): (usize, &Client)| {
                client.set(format!("k/{writer}/{round}"), &value).await
            };
            let writes = join_all((0..self.writers).zip(clients.iter().cycle()).map(put));
            let reads = join_all(streams.iter_mut().map(|stream| self.read(stream)));
            let (written, received) = tokio::join!(writes, reads);
            for (received, counts) in received.into_iter().zip(&mut counts) {
                for (id, headers) in received {
                    assert_eq!(headers, self.expected(id, &written), "watch {id} of {self:?}");
                    *counts.entry(id).or_default() += headers.len();
                }
            }
        }
        counts
    }

    fn writer_of(self, id: i64) -> Option<usize> {
        (id % 2 == 1).then_some(id as usize / 2 % self.writers)
    }

    fn expected(self, id: i64, written: &[i64]) -> Vec<i64> {
        let mut revisions = self.writer_of(id).map_or(written.to_vec(), |it| vec![written[it]]);
        revisions.sort_unstable();
        revisions
    }

    async fn open(self, client: &Client) -> Watching {
        let prefix = |id| self.writer_of(id).map_or("k/".to_owned(), |it| format!("k/{it}/"));
        let creates = (0..self.watches).map(|id| watch_create(watch_prefix(prefix(id))));
        let mut stream = Watching::open(client, creates).await.unwrap();
        for _ in 0..self.watches {
            assert!(stream.next().await.created);
        }
        stream
    }

    async fn read(self, stream: &mut Watching) -> Received {
        let count = |id| self.writer_of(id).map_or(self.writers, |_| 1);
        let mut missing: usize = (0..self.watches).map(count).sum();
        let mut received = Received::new();
        stream.create(watch_prefix("other/")).await;
        let mut is_cancelled = false;
        while missing > 0 || !is_cancelled {
            let response = stream.next().await;
            if response.created {
                stream.cancel(response.watch_id).await;
            } else if response.canceled {
                is_cancelled = true;
            } else {
                let header = revision(&response.header);
                assert_eq!(revisions(&response), [header], "{self:?}");
                received.entry(response.watch_id).or_default().push(header);
                missing -= 1;
            }
        }
        received
    }
}

/// Reads until each of `watches` has `events` events. Panics if a response with events has no newer
/// header than the previous one of its watch. Fragments count as one response.
pub(crate) async fn read_history(stream: &mut Watching, watches: usize, events: usize) -> Received {
    let mut received = Received::new();
    let mut missing = watches * events;
    while missing > 0 {
        let response = stream.next().await;
        assert!(!response.canceled, "{response:?}");
        missing -= response.events.len();
        if !response.events.is_empty() && !response.fragment {
            received.entry(response.watch_id).or_default().push(revision(&response.header));
        }
    }
    for (id, headers) in &received {
        assert!(headers.is_sorted_by(|one, next| one < next), "watch {id}: {headers:?}");
    }
    received
}
