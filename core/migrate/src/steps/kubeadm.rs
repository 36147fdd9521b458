//! The steps that only a kubeadm control plane node needs.
//!
//! On such a node, etcd runs as a static Pod. A *move in* replaces etcd's image in the Pod's
//! manifest with the image of core, which is metastore's server. A *move out* returns to etcd. The
//! ConfigMap `kubeadm-config` must name the same image, because kubeadm uses it for joins and
//! upgrades.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::{health, members};
use crate::failure::{OnPath, Result, fail};
use crate::host::manifest::{self, API_SERVER, ETCD, ETCD_BEFORE, Manifest};
use crate::host::pods::{self, kubectl};
use crate::host::programs::{self, output, output_with_input};
use crate::host::{Host, files, records};
use crate::output::say;
use crate::rules::{Details, Record, Route, Server};

/// Splits an image into its repository and its tag. kubeadm requires the name `etcd` between them.
fn image_parts(image: &str) -> Result<(&str, &str)> {
    match image.rsplit_once("/etcd:") {
        Some(parts) => Ok(parts),
        None => fail!("kubeadm requires an image of the form REPOSITORY/etcd:TAG, and not {image}"),
    }
}

/// Checks that `image` has the form that kubeadm requires and is not etcd's image, and pulls it.
pub(super) fn check_image(image: Option<&str>, host: &Host) -> Result<()> {
    let image = image.unwrap_or_default();
    image_parts(image)?;
    let current = Manifest::of(ETCD)?;
    if current.container.image == image && !host.runs_core(&current) {
        fail!("{image} is the image of etcd; name that of core");
    }
    pods::pull(image)
}

/// Returns etcd's manifest with core's image, and with all members in `--initial-cluster`. The list
/// that kubeadm writes contains only some of the members.
pub(super) fn core_manifest(record: &Record) -> Result<Manifest> {
    let image = record.details.image.as_deref().unwrap_or_default();
    let list = members::format_list(&record.targets);
    Manifest::of(ETCD)?.with_image(image)?.with_flag("initial-cluster", &list)
}

/// Saves a copy of etcd's manifest for an undo. Does nothing if the manifest already runs core.
pub(super) fn save_etcd_manifest(host: &Host) -> Result<()> {
    let current = Manifest::of(ETCD)?;
    if host.runs_core(&current) {
        return Ok(());
    }
    files::write(Path::new(ETCD_BEFORE), &current.text, 0o600)
}

/// Restores the saved copy of etcd's manifest if the move in has changed anything: the manifest
/// runs core, or etcd's directory `member` was renamed to `member.old` (`has_old_member`).
///
/// The copy is written outside kubelet's directory of manifests, so the Pod does not start yet.
pub(super) fn restore_etcd_manifest(host: &Host, has_old_member: bool) -> Result<()> {
    if has_old_member || host.runs_core(&Manifest::of(ETCD)?) {
        let before = Manifest::read(Path::new(ETCD_BEFORE))?;
        files::write(&manifest::stopped_path(ETCD), &before.text, 0o600)?;
    }
    Ok(())
}

/// Has kubeadm write a new manifest for etcd if the Pod is stopped and its manifest still runs
/// core. The copy from before the move in is not used, because Kubernetes may have been upgraded
/// since.
pub(super) fn regenerate_etcd_manifest(host: &Host, record: &Record) -> Result<()> {
    if manifest::active_path(ETCD).exists() || !host.runs_core(&Manifest::of(ETCD)?) {
        return Ok(());
    }
    let mut command = programs::command("kubeadm", &["init", "phase", "etcd", "local"])?;
    if let Some(patches) = &record.details.kubeadm_patches {
        command.arg("--patches").arg(patches);
    }
    run_with_config(command, &record.details).map(drop)
}

/// Runs a kubeadm command with the saved configuration on its standard input, and returns its
/// output.
fn run_with_config(mut command: Command, details: &Details) -> Result<String> {
    let config = details.kubeadm_config.as_deref().unwrap_or_default();
    output_with_input(command.args(["--config", "/dev/stdin"]), config)
}

/// Asks kubeadm which image of etcd it uses with the saved configuration.
pub(super) fn configured_etcd_image(details: &Details) -> Result<String> {
    let listed =
        run_with_config(programs::command("kubeadm", &["config", "images", "list"])?, details)?;
    match listed.lines().find(|image| image.contains("/etcd:")) {
        Some(image) => Ok(image.to_owned()),
        None => fail!("kubeadm names no image of etcd; its configuration must have etcd.local"),
    }
}

fn cluster_configuration() -> Result<String> {
    let field = "--output=jsonpath={.data.ClusterConfiguration}";
    output(&mut kubectl(&["get", "configmap", "kubeadm-config", field])?)
}

fn parsed(configuration: &str) -> Result<Value> {
    serde_saphyr::from_str(configuration).on("read", "the ConfigMap kubeadm-config")
}

/// The fields `imageRepository` and `imageTag` of `etcd.local` in a ClusterConfiguration.
struct ChosenImage {
    repository: Option<String>,
    tag: Option<String>,
}

fn chosen_image(configuration: &str) -> Result<ChosenImage> {
    let document = parsed(configuration)?;
    let field = |name| Some(document.pointer(&format!("/etcd/local/{name}"))?.as_str()?.to_owned());
    Ok(ChosenImage { repository: field("imageRepository"), tag: field("imageTag") })
}

/// Returns `configuration` with the given image in `etcd.local`. `None` removes a field, so that
/// kubeadm uses its default. Nothing is changed in the cluster.
fn with_image(configuration: &str, repository: Option<&str>, tag: Option<&str>) -> Result<String> {
    let patch = json!({"etcd": {"local": {"imageRepository": repository, "imageTag": tag}}});
    let local = ["patch", "--local", "--filename=-", "--type=merge", "--output=yaml", "--patch"];
    output_with_input(kubectl(&local)?.arg(patch.to_string()), configuration)
}

fn with_etcd_image(configuration: &str, details: &Details) -> Result<String> {
    let repository = details.etcd_image_repository.as_deref();
    with_image(configuration, repository, details.etcd_image_tag.as_deref())
}

/// Whether the configuration selects core's image: its tag contains "metastore", or equals the tag
/// of the image in `details`.
fn names_core(configuration: &str, details: &Details) -> Result<bool> {
    let Some(tag) = chosen_image(configuration)?.tag else { return Ok(false) };
    let suffix = format!(":{tag}");
    let is_recorded = details.image.as_ref().is_some_and(|image| image.ends_with(&suffix));
    Ok(tag.contains("metastore") || is_recorded)
}

/// Copies kubeadm's choice of etcd's image to `details`, unless kubeadm already uses core's image.
pub(super) fn remember_etcd_image(details: &mut Details) -> Result<()> {
    let configuration = cluster_configuration()?;
    if !names_core(&configuration, details)? {
        let image = chosen_image(&configuration)?;
        details.etcd_image_repository = image.repository;
        details.etcd_image_tag = image.tag;
    }
    Ok(())
}

/// Prepares a move out. Saves kubeadm's configuration in `record` while the API server is still
/// available, and pulls etcd's image.
pub(super) fn prepare_for_etcd(record: &mut Record, patches: Option<&Path>) -> Result<()> {
    let details = &mut record.details;
    // The manifest still names core's image. `remember_etcd_image` needs it to recognize that
    // image in kubeadm's configuration.
    details.image = Some(Manifest::of(ETCD)?.container.image);
    remember_etcd_image(details)?;
    let cluster = with_etcd_image(&cluster_configuration()?, details)?;
    let (address, _port) = pods::api_server()?;
    let node = json!({
        "apiVersion": parsed(&cluster)?.get("apiVersion"),
        "kind": "InitConfiguration",
        "nodeRegistration": {"name": record.name},
        "localAPIEndpoint": {"advertiseAddress": address},
    });
    details.kubeadm_config = Some(format!("{cluster}\n---\n{node}\n"));
    details.kubeadm_patches =
        patches.map(|path| path.canonicalize().on("read", path)).transpose()?;
    pods::pull(&configured_etcd_image(details)?)
}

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
    let old = cluster_configuration()?;
    let new = if server == Server::Metastore {
        let image = Manifest::of(ETCD)?.container.image;
        let (repository, tag) = image_parts(&image)?;
        with_image(&old, Some(repository), Some(tag))?
    } else if names_core(&old, &details)? {
        with_etcd_image(&old, &details)?
    } else {
        old
    };
    let patch = json!({"data": {"ClusterConfiguration": new}}).to_string();
    output(&mut kubectl(&[
        "patch",
        "configmap",
        "kubeadm-config",
        "--type=merge",
        "--patch",
        &patch,
    ])?)?;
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
    start_api_server(&host)?;
    say("When all nodes have this image, run `metastore-migrate kubeadm configure` once.");
    Ok(())
}
