//! A keep-alive stream that stays open. An unexpected end is a failure of the test.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::Client;

const RESPONSE_LIMIT: Duration = Duration::from_secs(30);
const QUEUE: usize = 4096;

#[derive(Debug)]
pub struct KeepAlive {
    requests: mpsc::Sender<pb::LeaseKeepAliveRequest>,
    responses: Streaming<pb::LeaseKeepAliveResponse>,
}

impl KeepAlive {
    /// Opens a stream that requires a leader, as etcd's client does.
    pub async fn led(client: &Client) -> Self {
        let (requests, queue) = mpsc::channel(QUEUE);
        let request = client.led_request(ReceiverStream::new(queue));
        let responses = client.lease().lease_keep_alive(request).await.unwrap().into_inner();
        Self { requests, responses }
    }

    pub fn send(&self, id: i64) {
        self.requests.try_send(pb::LeaseKeepAliveRequest { id }).unwrap();
    }

    /// The id and the TTL in the next response.
    pub async fn response(&mut self) -> (i64, i64) {
        let next = timeout(RESPONSE_LIMIT, self.responses.message()).await.expect("a response");
        let response = next.unwrap().expect("the stream stays open");
        (response.id, response.ttl)
    }

    /// Waits for the error that ends the stream.
    pub async fn error(mut self) -> Status {
        timeout(RESPONSE_LIMIT, self.responses.message()).await.expect("an error").unwrap_err()
    }

    /// Returns the TTL. The next response must be for this lease.
    pub async fn renew(&mut self, id: i64) -> i64 {
        self.send(id);
        let (renewed, ttl) = self.response().await;
        assert_eq!(renewed, id);
        ttl
    }
}

/// `KeepAliveOnce` of etcd's Go client repeats a renewal at once after `Unavailable`.
pub async fn assert_renewal_is_refused_after_a_pause(client: &Client, id: i64) {
    let asked_at = Instant::now();
    assert_eq!(client.keep_alive(&[id]).await.unwrap_err().code(), Code::Unavailable);
    assert!(asked_at.elapsed() >= Duration::from_millis(250), "a Go client would spin");
}
