//! Calls to core's admin socket, as the sidecar makes them.

use hyper_util::rt::TokioIo;
use metastore_messages::admin::backups_client::BackupsClient;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

use super::programs::Core;

pub fn admin(core: &Core) -> BackupsClient<Channel> {
    BackupsClient::new(admin_channel(core))
}

pub fn admin_channel(core: &Core) -> Channel {
    let socket = core.data().join("admin.sock");
    let connect = tower::service_fn(move |_| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://core").connect_with_connector_lazy(connect)
}
