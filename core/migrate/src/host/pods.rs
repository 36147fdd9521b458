//! Stops and starts kubeadm's static Pods, and calls the Kubernetes API of this node.

use std::process::Command;

use super::files;
use super::manifest::{self, API_SERVER, Manifest};
use super::programs::{self, Progress, output, output_of, wait_until};
use crate::failure::{Result, fail};

/// Whether the container runtime has a ready sandbox for the Pod.
fn has_ready_sandbox(pod: &str) -> Result<bool> {
    let component = format!("component={pod}");
    let ready = ["pods", "--quiet", "--state=ready", "--namespace=kube-system"];
    let labels = ["--label", "tier=control-plane", "--label", &component];
    let sandbox_ids = output_of("crictl", &[ready, labels].concat())?;
    Ok(!sandbox_ids.trim().is_empty())
}

/// Whether the Pod runs, or has a manifest from which the kubelet is about to start it.
pub(crate) fn is_running(pod: &str) -> Result<bool> {
    Ok(manifest::active_path(pod).exists() || has_ready_sandbox(pod)?)
}

/// Moves the Pod's manifest out of the kubelet's directory, and waits until the Pod has stopped.
pub(crate) fn stop(pod: &str) -> Result<()> {
    // Check that crictl works before the manifest is moved, because the wait below needs it.
    has_ready_sandbox(pod)?;
    let active = manifest::active_path(pod);
    let stopped = manifest::stopped_path(pod);
    if active.exists() {
        // An earlier stopped manifest is kept as a backup file.
        if stopped.exists() {
            files::rename(&stopped, &stopped.with_extension("yaml~"))?;
        }
        files::rename(&active, &stopped)?;
    }
    wait_until(|| {
        if !has_ready_sandbox(pod)? {
            return Ok(Progress::Done);
        }
        Ok(Progress::Waiting(format!("the kubelet has not stopped the Pod {pod}")))
    })
}

pub(crate) fn start(pod: &str) -> Result<()> {
    let active = manifest::active_path(pod);
    if active.exists() {
        return Ok(());
    }
    files::rename(&manifest::stopped_path(pod), &active)
}

/// Pulls an image, unless the node already has it.
pub(crate) fn pull(image: &str) -> Result<()> {
    // A missing crictl is reported as such, and not as a failed pull.
    programs::find("crictl")?;
    if output_of("crictl", &["inspecti", image]).is_err()
        && let Err(error) = output_of("crictl", &["pull", image])
    {
        fail!("cannot pull the image {image}; load it on this node. {}", error.reason);
    }
    Ok(())
}

pub(crate) fn kubectl(arguments: &[&str]) -> Result<Command> {
    let config = "--kubeconfig=/etc/kubernetes/admin.conf";
    let mut command = programs::command(
        "kubectl",
        &[config, "--namespace=kube-system", "--request-timeout=30s"],
    )?;
    command.args(arguments);
    Ok(command)
}

/// The address and the port of this node's API server.
pub(crate) fn api_server() -> Result<(String, String)> {
    let manifest = Manifest::of(API_SERVER)?;
    let Some(address) = manifest.flag("advertise-address") else {
        fail!("{} lacks --advertise-address", manifest.path.display());
    };
    Ok((address, manifest.flag("secure-port").unwrap_or_else(|| "6443".to_owned())))
}

pub(crate) fn wait_for_api_server() -> Result<()> {
    let (address, port) = api_server()?;
    let host = if address.contains(':') { format!("[{address}]") } else { address };
    let server = format!("--server=https://{host}:{port}");
    let mut readiness = kubectl(&[&server, "get", "--raw", "/readyz"])?;
    wait_until(|| Ok(Progress::of(output(&mut readiness))))
}
