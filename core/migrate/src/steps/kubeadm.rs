//! etcd's manifest and kubeadm's configuration on a control plane node.
//!
//! On such a node, etcd runs as a static Pod. A *move in* replaces etcd's image in the Pod's
//! manifest with the image of core, which is metastore's server. A *move out* returns to etcd. The
//! ConfigMap `kubeadm-config` must name the same image, because kubeadm uses it for joins and
//! upgrades.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Map, Value, json};

use super::members;
use crate::failure::{OnPath, Result, fail};
use crate::host::manifest::{self, ETCD, ETCD_BEFORE, Manifest};
use crate::host::pods::{self, kubectl};
use crate::host::programs::{self, output, output_with_input};
use crate::host::{Host, Service, files};
use crate::rules::{Details, Hosts, RECORD_FILE, Record, Server, Step};

/// The arguments with which kubeadm writes etcd's manifest.
const ETCD_PHASE: [&str; 4] = ["init", "phase", "etcd", "local"];
/// Separates the ClusterConfiguration from the InitConfiguration in the saved configuration.
const SEPARATOR: &str = "\n---\n";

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
    future_etcd(&record.details, host.service(Server::Metastore)?)
        .map_err(|refusal| refusal.then(Step::Cancel, Hosts::All))?;
    run_with_config(programs::command("kubeadm", &ETCD_PHASE)?, &record.details).map(drop)
}

/// Has kubeadm render etcd's manifest, without changing the node. Returns its settings, and
/// fails if etcd would not find the data that is restored in the directory of `core`.
pub(super) fn future_etcd(details: &Details, core: &Service) -> Result<Service> {
    let directory = tempfile::tempdir().on("write to", std::env::temp_dir())?;
    let mut command = programs::command("kubeadm", &ETCD_PHASE)?;
    command.arg("--dry-run").env("KUBEADM_INIT_DRYRUN_DIR", directory.path());
    run_with_config(command, details)?;
    // Before release 1.32, kubeadm writes to a new directory in `tmp`.
    let in_tmp = files::entries(&directory.path().join("tmp")).unwrap_or_default();
    let places = in_tmp.into_iter().chain([directory.path().into()]);
    let mut texts = places.filter_map(|place| fs::read_to_string(place.join("etcd.yaml")).ok());
    let Some(text) = texts.next() else {
        fail!("kubeadm writes no manifest for etcd; its configuration must have etcd.local");
    };
    let manifest = Manifest::parse(&manifest::stopped_path(ETCD), text)?;

    let mut etcd = Service::of_manifest(&manifest)?;
    etcd.label = "the manifest that kubeadm writes".to_owned();
    let remedy = "correct etcd.local in the ConfigMap kubeadm-config, such as its dataDir, or give \
        --patches to `move-out prepare`";
    etcd.require_place_of(core, remedy)?;
    let on_host = manifest.host_path(etcd.settings.member.data_dir.as_ref());
    if on_host.and_then(|path| path.canonicalize().ok()).as_ref() != Some(&core.data) {
        fail!("{} does not mount the host's {}; {remedy}", etcd.label, core.data.display());
    }
    Ok(etcd)
}

/// Fails unless `etcd` uses the directory of core's last manifest, in which a move out has restored
/// the data.
pub(super) fn require_restored_directory(details: &Details, etcd: &Service) -> Result<()> {
    let Some(text) = details.metastore_configuration.clone() else { return Ok(()) };
    let core = Service::of_manifest(&Manifest::parse(Path::new(RECORD_FILE), text)?)?;
    if etcd.data != core.data {
        fail!(
            "etcd uses {}, but the moved data is in {}. Keep the clients stopped, correct the \
             directory in {} and in the ConfigMap kubeadm-config, and repeat the command. If you \
             have changed the directory on purpose, remove {RECORD_FILE}",
            etcd.data.display(),
            core.data.display(),
            etcd.label
        );
    }
    Ok(())
}

/// Runs a kubeadm command with the saved configuration on its standard input, and returns its
/// output.
fn run_with_config(mut command: Command, details: &Details) -> Result<String> {
    let config = details.kubeadm_config.as_deref().unwrap_or_default();
    let (cluster, node) = config.rsplit_once(SEPARATOR).unwrap_or_default();
    let mut node: Map<String, Value> = serde_json::from_str(node).on("read", RECORD_FILE)?;
    if let Some(directory) = &details.kubeadm_patches {
        // kubeadm refuses the option `--patches` beside `--config`.
        node.insert("patches".to_owned(), json!({"directory": directory.to_string_lossy()}));
    }
    let config = format!("{cluster}{SEPARATOR}{}\n", Value::Object(node));
    output_with_input(command.args(["--config", "/dev/stdin"]), &config)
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
    details.kubeadm_config = Some(format!("{cluster}{SEPARATOR}{node}\n"));
    details.kubeadm_patches =
        patches.map(|path| path.canonicalize().on("read", path)).transpose()?;
    pods::pull(&configured_etcd_image(details)?)
}

/// Updates the ConfigMap `kubeadm-config` to name the image of `server`.
pub(super) fn configure_image(server: Server, details: &Details) -> Result<()> {
    let old = cluster_configuration()?;
    let new = if server == Server::Metastore {
        let image = Manifest::of(ETCD)?.container.image;
        let (repository, tag) = image_parts(&image)?;
        with_image(&old, Some(repository), Some(tag))?
    } else if names_core(&old, details)? {
        with_etcd_image(&old, details)?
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
    Ok(())
}
