//! A cluster whose network the tests control.

use metastore_tests::cluster::{Members, launch};
use metastore_tests::member::{Core, free_port};
use metastore_tests::relay::Relays;

pub(crate) struct World {
    pub(crate) members: Members,
    pub(crate) relays: Relays,
}

impl World {
    pub(crate) async fn start(count: usize) -> Self {
        Self::start_with(count, &[]).await
    }

    /// Every member gets the variables `settings`.
    pub(crate) async fn start_with(count: usize, settings: &[(&str, &str)]) -> Self {
        Self::start_by(count, settings, launch).await
    }

    /// `launch` starts each member.
    pub(crate) async fn start_by(
        count: usize,
        settings: &[(&str, &str)],
        launch: impl Fn(&[String], usize, &[(&str, &str)]) -> Core,
    ) -> Self {
        let ports: Vec<_> = (0..count).map(|_| free_port()).collect();
        let relays = Relays::start(&ports);
        let urls = relays.urls.iter().enumerate();
        let list: Vec<_> = urls.map(|(index, url)| format!("m{index}={url}")).collect();
        let start = |(index, port): (usize, &u16)| {
            let listen = format!("http://127.0.0.1:{port}");
            let more = [&[("METASTORE_LISTEN_PEER_URLS", listen.as_str())], settings].concat();
            launch(&list, index, &more)
        };
        let cores = ports.iter().enumerate().map(start).collect();
        let mut members = Members { list, cores };
        members.ready().await;
        Self { members, relays }
    }
}
