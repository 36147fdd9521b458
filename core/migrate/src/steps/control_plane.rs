//! The commands that only a control plane node of kubeadm has: they start the API server, update
//! kubeadm's configuration, and change core's image.

use super::kubeadm::{check_image, configure_image};
use super::{health, verify};
use crate::failure::{Result, fail};
use crate::host::manifest::{self, API_SERVER, ETCD, Manifest};
use crate::host::{Host, files, pods, programs, records};
use crate::output::say;
use crate::rules::{Details, Record, Route, Server};

fn running_server(host: &Host) -> Result<Server> {
    match host.running_server()? {
        Some(server) => Ok(server),
        None => {
            fail!("neither etcd nor metastore runs on this node; see `metastore-migrate status`")
        }
    }
}

/// Waits until every member votes, then starts this node's API server and waits until it is ready.
pub(super) fn start_api_server(host: &Host) -> Result<()> {
    programs::find("kubectl")?;
    // Fail before the wait if the manifest cannot be read.
    Manifest::of(API_SERVER)?;
    say("Waiting until every member votes.");
    health::wait_for_all_voters(host, running_server(host)?)?;
    pods::start(API_SERVER)?;
    pods::wait_for_api_server()?;
    say("The API server is ready.");
    Ok(())
}

/// Returns this host and the details of its last migration. Fails unless the store runs as
/// kubeadm's static Pod and no migration is in progress between a stop and a start.
fn require_kubeadm_node() -> Result<(Host, Details)> {
    let record = records::load()?;
    let host = Host::detect(record.as_ref());
    if host.route != Route::Kubeadm {
        fail!("the store of this host does not run as kubeadm's static Pod");
    }
    if record.as_ref().is_some_and(Record::is_in_outage) {
        fail!("the migration of this node has not finished; see `metastore-migrate status`");
    }
    Ok((host, record.map(|record| record.details).unwrap_or_default()))
}

/// Updates the ConfigMap `kubeadm-config` to name the image of the server that runs on this node.
pub(crate) fn configure() -> Result<()> {
    let (host, details) = require_kubeadm_node()?;
    let server = running_server(&host)?;
    configure_image(server, &details)?;
    say(&format!("kubeadm now uses the image of {server} for joins and upgrades."));
    Ok(())
}

/// Restarts core with another image, and then makes sure that the API server runs.
pub(crate) fn change_image(image: &str) -> Result<()> {
    let (host, _details) = require_kubeadm_node()?;
    // Core may be down, for example because of its image, so its data is the evidence.
    if !host.state_of(Server::Metastore)?.has_data {
        fail!("this node does not run core");
    }
    check_image(Some(image), &host)?;
    let current = Manifest::of(ETCD)?;
    if current.container.image != image {
        let changed = current.with_image(image)?;
        // Stopping a member that serves could cost the quorum, so all voters must be available. A
        // member that does not serve can always be restarted, for example to return to the earlier
        // image.
        if health::serves(&host, Server::Metastore) {
            health::require_all_voters(&host, Server::Metastore)?;
        }
        pods::stop(ETCD)?;
        files::write(&manifest::stopped_path(ETCD), &changed.text, 0o600)?;
    }
    pods::start(ETCD)?;
    if !manifest::active_path(API_SERVER).exists() {
        verify::wait()?;
    }
    start_api_server(&host)?;
    say("When all nodes have this image, run `metastore-migrate kubeadm configure` once.");
    Ok(())
}
