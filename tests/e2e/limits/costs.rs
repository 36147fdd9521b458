//! What counts against a rate limit: the call, and the bytes of its request and response. Calls of
//! an exempt client do not count.

use std::time::Duration;

use metastore_tests::client::assert_refused;
use metastore_tests::client::requests::{key, put};
use metastore_tests::member::Core;
use tokio::time::Instant;
use tonic::Code;

use crate::crowd::client;

const RULES: &str = "METASTORE_RATE_LIMITS";
const NO_WAIT: (&str, &str) = ("METASTORE_RATE_LIMIT_WAIT", "0");
const TOO_MANY: &str = "etcdserver: too many requests";
const VALUE_BYTES: usize = 1 << 20;

#[tokio::test]
async fn after_a_large_request_or_response_the_next_call_of_its_client_is_refused() {
    // The value takes 16 s of the rate, and the burst is worth 2 s.
    let rules = (RULES, "client:read=64KiB/128KiB,client:write=64KiB/128KiB");
    let core = Core::start_with(&[rules, NO_WAIT]).await;
    let [writer, reader, streamer, modest] = [1, 2, 3, 4].map(|last| client(&core, last));
    writer.put(put("a", vec![7; VALUE_BYTES])).await.unwrap();
    assert_refused(writer.put(put("b", "1")).await, Code::ResourceExhausted, TOO_MANY);
    reader.range(key("a")).await.unwrap();
    assert_refused(reader.range(key("b")).await, Code::ResourceExhausted, TOO_MANY);
    streamer.range_stream(key("a")).await.unwrap();
    assert_refused(streamer.range_stream(key("b")).await, Code::ResourceExhausted, TOO_MANY);
    modest.put(put("b", "1")).await.expect("each client has a rate of its own");
    modest.range(key("b")).await.expect("each client has a rate of its own");
}

#[tokio::test]
async fn a_large_response_delays_the_next_read() {
    // The value takes half a second of the rate.
    let core = Core::start_with(&[(RULES, "read=2MiB/1KiB")]).await;
    let client = client(&core, 1);
    client.put(put("a", vec![7; VALUE_BYTES])).await.unwrap();
    let since = Instant::now();
    client.range(key("a")).await.unwrap();
    client.range(key("b")).await.expect("a call may wait for a second");
    let took = since.elapsed();
    assert!(took >= Duration::from_millis(500), "{took:?}");
}

#[tokio::test]
async fn an_exempt_client_is_never_refused_and_takes_nothing_from_the_others() {
    let exempt = ("METASTORE_RATE_LIMIT_EXEMPT", "127.0.0.0/31,127.0.0.9");
    let core = Core::start_with(&[(RULES, "Put=1/1"), NO_WAIT, exempt]).await;
    for (last, is_exempt) in [(1, true), (9, true), (2, false)] {
        let client = client(&core, last);
        client.put(put("a", "1")).await.expect("the call is admitted");
        let mut refused = 0;
        for _ in 0..20 {
            refused += usize::from(client.put(put("a", "1")).await.is_err());
        }
        assert_eq!(refused == 0, is_exempt, "127.0.0.{last}: {refused} of 20 puts were refused");
    }
}
