//! Starts TLS for the client port and the peer port. Each port that uses TLS gets two threads. One
//! performs the handshakes, so that a flood of clients cannot delay connections between members.
//! The other reloads the port's certificate files.

use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use metastore_domain::Fault;
use metastore_settings::Settings;

use crate::server::threads;
use crate::tls::{self, Reloader, Side};

/// The size of the blocking pool of a handshake thread, which is used for DNS lookups.
const POOL: usize = 4;

/// The data directory must already be locked, because a self-signed certificate is stored there.
pub(crate) fn start(settings: &Settings) -> Result<(), Fault> {
    if settings.tls.client.serves_tls {
        start_port(Side::Client, settings)?;
    }
    // A member that listens in plain text may still have to call a member that has changed to TLS.
    // So peer TLS is also started if only its files are configured, but a failure is then not
    // fatal.
    let peer = &settings.tls.peer;
    if settings.needs_peer_tls() {
        start_port(Side::Peer, settings)?;
    } else if (peer.has_certificate() || peer.trusted_ca_file.is_some())
        && let Err(fault) = start_port(Side::Peer, settings)
    {
        tracing::warn!("core cannot call other members with TLS: {fault}");
    }
    Ok(())
}

fn start_port(side: Side, settings: &Settings) -> Result<(), Fault> {
    let (sender, opened) = sync_channel(1);
    let settings = settings.clone();
    threads::spawn_serving(format!("tls-{}", side.name()), POOL, move |runtime| {
        let reloader = Reloader::open(side, &settings, runtime.handle().clone());
        let is_open = reloader.is_ok();
        if sender.send(reloader).is_ok() && is_open {
            // Drive the runtime for ever. The listeners spawn their tasks on it.
            runtime.block_on(std::future::pending::<()>());
        }
    })?;
    let opened =
        opened.recv().map_err(|_gone| Fault::system("a thread ended when it was started"))?;
    let mut reloader = opened.map_err(Fault::setting)?;
    tls::install(Arc::clone(&reloader.port));
    threads::spawn(format!("reload-{}", side.name()), move || {
        loop {
            std::thread::sleep(Reloader::INTERVAL);
            reloader.poll();
        }
    })?;
    Ok(())
}
