//! As many clients as the member admits, which first are idle and then use all of their buffers.

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::CallResult;
use metastore_tests::client::raw::{Raw, Responses, framed};
use metastore_tests::client::requests::{key, put, watch, watch_create};
use metastore_tests::member::raise_file_limit;
use prost::Message;

use super::table::fill_caches;
use super::target::{Target, own_address};

/// This includes about 50 MiB of the debug program's pages, which the kernel can reclaim.
const MEMORY_MAX: u64 = 480 << 20;

/// Makes a call, and waits for its first response.
async fn call(raw: &Raw, method: &str, request: &impl Message) -> CallResult<Responses> {
    let mut call = raw.call(&format!("/etcdserverpb.{method}")).await?;
    let message = framed(request.encode_to_vec());
    if method.starts_with("KV/") {
        call.send_last(message)?;
    } else {
        call.send(message)?;
    }
    let mut responses = call.responses().await?;
    responses.next().await?;
    Ok(responses)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_idle_clients_fit_and_only_the_newest_are_closed_when_they_grow() {
    let target = Target::single_member().await;
    let core = &target.core;
    let count: u32 = core.metric("metastore_connections_max").await.unwrap();
    assert!(raise_file_limit() > u64::from(count) + 500, "too few files may be open here");
    let client = core.client();
    let id = client.granted(3_600).await;
    let connect = async |number: u32| {
        let socket = target.connect(own_address(number)).await;
        let raw = Raw::over(socket, "localhost", 65_535).await?;
        let watch = call(&raw, "Watch/Watch", &watch_create(watch("event"))).await?;
        let renewals =
            call(&raw, "Lease/LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id }).await?;
        CallResult::Ok((raw, watch, renewals))
    };
    let idle: Vec<_> = stream::iter(0..count).map(connect).buffered(50).collect().await;
    let mut idle: Vec<_> = idle.into_iter().flatten().collect();
    assert!(idle.len() >= 10_000, "only {} clients were admitted", idle.len());

    let long = put("long", vec![7; 20_000]);
    join_all(idle.iter().map(|(raw, ..)| call(raw, "KV/Put", &long))).await;
    fill_caches(&client).await;
    let get = key("long");
    join_all(idle.iter().map(|(raw, ..)| call(raw, "KV/Range", &get))).await;

    client.set("event", "1").await;
    let events = join_all(idle.iter_mut().map(|(_, watch, _)| watch.next())).await;
    let served = events.iter().take_while(|event| event.is_ok()).count();
    eprintln!("{served} of {} clients stayed, with {} MiB", idle.len(), core.peak_bytes() >> 20);
    assert!(served >= 5_000 && core.peak_bytes() < MEMORY_MAX);
}
