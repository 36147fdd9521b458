//! The settings that the sidecar reloads while it runs.

use std::path::PathBuf;

use metastore_settings::{
    CompactionSettings, DiskSettings, FreshStart, HealthSettings, HttpSettings, Settings,
};

/// The reloadable settings, and a few fixed values that the server needs. Tasks read the newest
/// value from a watch channel whenever they need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunable {
    /// The absolute path of the data directory, which never changes. The report shows it until core
    /// has reported its own path.
    pub data_dir: PathBuf,
    /// Whether the sidecar runs in Kubernetes. This never changes.
    pub is_in_pod: bool,
    /// Which web pages are allowed. This never changes.
    pub http: HttpSettings,
    pub health: HealthSettings,
    pub disk: DiskSettings,
    pub compaction: CompactionSettings,
    pub fresh_start: Option<FreshStart>,
}

impl From<&Settings> for Tunable {
    fn from(settings: &Settings) -> Self {
        let sidecar = &settings.sidecar;
        Self {
            data_dir: settings.member.absolute_data_dir(),
            is_in_pod: is_in_pod(),
            http: settings.http.clone(),
            health: sidecar.health.clone(),
            disk: sidecar.disk.clone(),
            compaction: sidecar.compaction.clone(),
            fresh_start: settings.member.fresh_start,
        }
    }
}

/// Whether the process runs in Kubernetes, where kubelet sets this variable in every container.
pub fn is_in_pod() -> bool {
    std::env::var_os("KUBERNETES_SERVICE_HOST").is_some_and(|host| !host.is_empty())
}

#[cfg(test)]
impl Default for Tunable {
    /// The settings without any variable, on a host.
    fn default() -> Self {
        let none: [(std::ffi::OsString, std::ffi::OsString); 0] = [];
        let read = metastore_settings::read(none, |path| std::fs::read_to_string(path));
        Self { is_in_pod: false, ..Self::from(&read.unwrap().0) }
    }
}
