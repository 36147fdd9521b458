//! Many calls of one client at the same time.

use std::net::Ipv4Addr;
use std::time::Duration;

use metastore_tests::client::{CallResult, Client};
use metastore_tests::member::Core;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The client with this address: 127.0.0.`last`.
pub(crate) fn client(core: &Core, last: u8) -> Client {
    Client::from_address(&core.url(), Ipv4Addr::new(127, 0, 0, last).into())
}

/// How the calls of a crowd have ended.
#[derive(Debug, Default)]
pub(crate) struct Ended {
    pub(crate) well: usize,
    pub(crate) refused: usize,
}

/// Repeats a call on `lanes` lanes for this time. Any error but "too many requests" fails the test.
pub(crate) async fn repeat<F, T>(lanes: usize, time: Duration, call: impl Fn(usize) -> F) -> Ended
where
    F: Future<Output = CallResult<T>> + Send + 'static,
    T: Send + 'static,
{
    let end = Instant::now() + time;
    let mut ended = Ended::default();
    let mut calls = JoinSet::new();
    let mut number = 0;
    while Instant::now() < end || !calls.is_empty() {
        while Instant::now() < end && calls.len() < lanes {
            calls.spawn(call(number));
            number += 1;
        }
        match calls.join_next().await {
            Some(Ok(Ok(_))) => ended.well += 1,
            Some(Ok(Err(status))) if status.message() == "etcdserver: too many requests" => {
                ended.refused += 1;
            }
            Some(Ok(Err(status))) => panic!("{status:?}"),
            Some(Err(panicked)) => panic!("{panicked}"),
            None => {}
        }
    }
    ended
}
