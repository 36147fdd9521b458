//! Clients that send bursts of writes, and give up before a distant source can respond. In turn,
//! they cancel their calls, and lose their connection. They delete a missing key, so that a checker
//! can account for every revision.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::session::in_time;
use crate::client::requests::delete;
use crate::client::{Access, Client};

const BURST: usize = 200;
const TIMEOUT: Duration = Duration::from_millis(25);

/// The clients stop when this is dropped.
pub struct Impatient {
    _clients: JoinSet<()>,
}

impl Impatient {
    /// `pause` separates the bursts.
    pub fn start(urls: &[String], pause: Duration) -> Self {
        Self::start_as(&Access::default(), urls, pause)
    }

    pub(super) fn start_as(access: &Access, urls: &[String], pause: Duration) -> Self {
        let run = |url: &String| give_up_again_and_again(access.clone(), url.clone(), pause);
        Self { _clients: urls.iter().map(run).collect() }
    }
}

async fn give_up_again_and_again(access: Access, url: String, pause: Duration) {
    loop {
        if let Some(client) = connect(&access, &url).await {
            drop(timeout(TIMEOUT, burst(&client)).await);
            // The member gets the cancellations while the connection stays.
            sleep(pause).await;
        }
        die(&access, &url).await;
        sleep(pause).await;
    }
}

/// The first call makes the handshakes, which would otherwise use up the time of a burst.
async fn connect(access: &Access, url: &str) -> Option<Client> {
    let client = in_time(access.connect(url)).await.ok()?;
    in_time(client.status(<_>::default())).await.ok()?;
    Some(client)
}

async fn burst(client: &Client) {
    join_all((0..BURST).map(|_| client.delete(delete("impatient")))).await;
}

/// The member sees the connection end without a frame of HTTP/2, as after a kill.
async fn die(access: &Access, url: &str) {
    let (scheme, address) = url.split_once("://").unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near_url = format!("{scheme}://{}", listener.local_addr().unwrap());
    let passing = async {
        let (mut near, _) = listener.accept().await?;
        let mut far = TcpStream::connect(address).await?;
        tokio::io::copy_bidirectional(&mut near, &mut far).await
    };
    let calling = async {
        let client = connect(access, &near_url).await?;
        timeout(TIMEOUT, burst(&client)).await.ok()
    };
    tokio::select! {
        _ended = passing => {}
        _ended = calling => {}
    }
}
