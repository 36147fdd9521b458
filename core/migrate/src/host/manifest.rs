//! Reads and edits the manifests of kubeadm's static Pods. A Pod is stopped by moving its manifest
//! from the kubelet's directory to the parent directory.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::failure::{OnPath, Result, fail};

pub(crate) const ETCD: &str = "etcd";
pub(crate) const API_SERVER: &str = "kube-apiserver";
/// The copy of etcd's manifest from before the migration to metastore.
pub(crate) const ETCD_BEFORE: &str = "/etc/kubernetes/etcd.yaml.before";

pub(crate) fn active_path(pod: &str) -> PathBuf {
    format!("/etc/kubernetes/manifests/{pod}.yaml").into()
}

pub(crate) fn stopped_path(pod: &str) -> PathBuf {
    format!("/etc/kubernetes/{pod}.yaml").into()
}

/// The current location of a Pod's manifest, whether the Pod is active or stopped.
pub(crate) fn path(pod: &str) -> Option<PathBuf> {
    [active_path(pod), stopped_path(pod)].into_iter().find(|path| path.exists())
}

#[derive(Deserialize)]
struct Pod {
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    containers: Vec<Container>,
    #[serde(default)]
    volumes: Vec<Volume>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    name: String,
    host_path: Option<HostPath>,
}

#[derive(Debug, Deserialize)]
struct HostPath {
    path: PathBuf,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Mount {
    name: String,
    mount_path: PathBuf,
    sub_path: PathBuf,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Container {
    pub image: String,
    command: Vec<String>,
    args: Vec<String>,
    pub env: Vec<Variable>,
    volume_mounts: Vec<Mount>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Variable {
    pub name: String,
    pub value: String,
}

#[derive(Debug)]
pub(crate) struct Manifest {
    pub path: PathBuf,
    pub text: String,
    pub container: Container,
    volumes: Vec<Volume>,
}

impl Manifest {
    pub(crate) fn of(pod: &str) -> Result<Self> {
        Self::read(&path(pod).unwrap_or_else(|| active_path(pod)))
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        Self::parse(path, fs::read_to_string(path).on("read", path)?)
    }

    pub(crate) fn parse(path: &Path, text: String) -> Result<Self> {
        let pod: Pod = serde_saphyr::from_str(&text).on("read", path)?;
        let Ok([container]) = <[Container; 1]>::try_from(pod.spec.containers) else {
            fail!("{} must have exactly one container", path.display());
        };
        Ok(Self { path: path.to_owned(), text, container, volumes: pod.spec.volumes })
    }

    /// Where `path`, a path in the container, is on the host. It is `None` unless a volume of the
    /// kind `hostPath` contains it.
    pub(crate) fn host_path(&self, path: &Path) -> Option<PathBuf> {
        let mounts = self.container.volume_mounts.iter();
        let containing = mounts.filter(|mount| path.starts_with(&mount.mount_path));
        let mount = containing.max_by_key(|mount| mount.mount_path.components().count())?;
        let volume = self.volumes.iter().find(|volume| volume.name == mount.name)?;
        let rest = path.strip_prefix(&mount.mount_path).ok()?;
        Some(volume.host_path.as_ref()?.path.join(&mount.sub_path).join(rest))
    }

    /// The command line without the program.
    pub(crate) fn arguments(&self) -> Vec<String> {
        self.container.command.iter().chain(&self.container.args).skip(1).cloned().collect()
    }

    /// The value of the last `--name=VALUE` argument.
    pub(crate) fn flag(&self, name: &str) -> Option<String> {
        let start = format!("--{name}=");
        self.arguments().iter().rev().find_map(|word| word.strip_prefix(&start).map(str::to_owned))
    }

    pub(crate) fn with_image(&self, image: &str) -> Result<Self> {
        let is_image = |line: &str| line.trim_start_matches([' ', '-']).starts_with("image:");
        let changed = self.replacing(is_image, &self.container.image, image)?;
        if changed.container.image != image {
            fail!("cannot change the image in {}; write it on one line", self.path.display());
        }
        Ok(changed)
    }

    pub(crate) fn with_flag(&self, name: &str, value: &str) -> Result<Self> {
        let old = format!("--{name}={}", self.flag(name).unwrap_or_default());
        let changed = self.replacing(|_line| true, &old, &format!("--{name}={value}"))?;
        if changed.flag(name).as_deref() != Some(value) {
            fail!("cannot change --{name} in {}; write it as --{name}=VALUE", self.path.display());
        }
        Ok(changed)
    }

    /// Replaces the last occurrence of `old` in each chosen line. The text is edited directly, so
    /// that comments and unknown fields are preserved.
    fn replacing(&self, is_chosen: impl Fn(&str) -> bool, old: &str, new: &str) -> Result<Self> {
        let edited = |line: &str| match line.rsplit_once(old) {
            Some((before, after)) if is_chosen(line) => format!("{before}{new}{after}"),
            Some(_) | None => line.to_owned(),
        };
        Self::parse(&self.path, self.text.split_inclusive('\n').map(edited).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_on_the_volume_of_its_innermost_mount() {
        let text = "spec:\n  containers:\n  - volumeMounts:\n    - {name: a, mountPath: /var}\n    \
                    - {name: b, mountPath: /var/etcd, subPath: c}\n    - {name: d, mountPath: /tmp}\n  \
                    volumes:\n  - {name: a, hostPath: {path: /a}}\n  - {name: b, hostPath: {path: /b}}\n  \
                    - {name: d, emptyDir: {}}\n";
        let manifest = Manifest::parse(Path::new("etcd.yaml"), text.to_owned()).unwrap();
        for (path, expected) in
            [("/var/x", Some("/a/x")), ("/var/etcd", Some("/b/c")), ("/tmp", None), ("/srv", None)]
        {
            assert_eq!(manifest.host_path(Path::new(path)), expected.map(PathBuf::from), "{path}");
        }
    }

    #[test]
    fn an_edit_changes_only_the_image_and_the_flag() {
        let text = "spec:\n  containers:\n  - command:\n    - etcd\n    # ours\n    \
                    - '--initial-cluster=a=http://a:1'\n    - --initial-cluster-state=existing\n    \
                    image: etcd\n    name: etcd\n";
        let manifest = Manifest::parse(Path::new("etcd.yaml"), text.to_owned()).unwrap();
        let list = "a=http://a:1,b=http://b:1";
        let changed = manifest.with_image("r/etcd:1").unwrap().with_flag("initial-cluster", list);
        let expected = text.replace("a=http://a:1", list).replace("image: etcd", "image: r/etcd:1");
        assert_eq!(changed.unwrap().text, expected);
        assert!(manifest.with_flag("name", "a").is_err());
    }
}
