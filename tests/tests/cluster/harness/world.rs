//! A cluster whose network and disk the tests control.

use metastore_tests::cluster::{Members, launch, launch_on};
use metastore_tests::member::{Core, free_port};
use metastore_tests::relay::Relays;
use metastore_tests::volume::Volume;

pub(crate) struct World {
    pub(crate) members: Members,
    pub(crate) relays: Relays,
    /// The last member has its data here. The last field, so that it is unmounted when no process
    /// uses it.
    pub(crate) volume: Option<Volume>,
}

impl World {
    pub(crate) async fn start(count: usize, volume: Option<Volume>) -> Self {
        Self::start_with(count, volume, &[]).await
    }

    /// Every member gets the variables `settings`.
    pub(crate) async fn start_with(
        count: usize,
        volume: Option<Volume>,
        settings: &[(&str, &str)],
    ) -> Self {
        let world = Self::start_by(count, settings, |list, index, more| match &volume {
            Some(volume) if index == count - 1 => {
                launch_on(&volume.path().join("data"), list, index, more)
            }
            _ => launch(list, index, more),
        })
        .await;
        Self { volume, ..world }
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
        Self { members, relays, volume: None }
    }
}
