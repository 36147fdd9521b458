//! Runs a member in 512 MiB, and checks its peak of memory.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::{self, Limit};
use metastore_tests::backups::commands::{temporary, text};
use metastore_tests::client::http;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Cgroup, Core, core_binary};
use tempfile::TempDir;

const LIMIT_MIB: u64 = 512;
const PEAK_MIB_MAX: u64 = 450;
/// The longest wait for one step, which may move gigabytes.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(300);

/// The data and the limit of one member. Core always sizes itself by the limit. The kernel enforces
/// it only for root with cgroup v1. A container must be dropped after its core.
pub(crate) struct Container {
    directory: TempDir,
    cgroup: Option<Cgroup>,
}

impl Container {
    pub(crate) fn new() -> Self {
        let container = Self { directory: temporary(), cgroup: Cgroup::new(LIMIT_MIB) };
        fs::create_dir(container.failpoints()).unwrap();
        Limit::MemoryBytes.shrink(&container.failpoints(), (LIMIT_MIB << 20) as usize).unwrap();
        container
    }

    pub(crate) fn is_enforced(&self) -> bool {
        self.cgroup.is_some()
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    pub(crate) fn failpoints(&self) -> PathBuf {
        self.directory.path().join("failpoints")
    }

    /// Starts the core under test. Does not wait until it serves.
    pub(crate) fn launch(&self, variables: &[(&str, &str)]) -> Core {
        self.launch_program(&core_binary(), variables)
    }

    pub(crate) fn launch_program(&self, program: &Path, variables: &[(&str, &str)]) -> Core {
        let enter = self.cgroup.as_ref().map(|it| format!("echo $$ >'{}'", text(&it.processes())));
        let script = self.directory.path().join("start");
        let lines =
            format!("#!/bin/sh -e\n{}\nexec '{}'\n", enter.unwrap_or_default(), text(program));
        fs::write(&script, lines).unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
        let failpoints = self.failpoints();
        let own = [(failpoints::DIRECTORY, text(&failpoints))];
        Core::launch_program(&script, &self.data(), &[&own, variables].concat())
    }
}

/// As [`Core::ready`], for a start that may have a long entry to apply.
pub(crate) async fn ready(core: &mut Core) {
    eventually("core serves", STEP_TIMEOUT, async || {
        assert_eq!(core.process().has_ended(), None, "core has ended instead of serving");
        (http::get(&core.address(), "/readyz").await.ok()?.status == 200).then_some(())
    })
    .await;
}

/// Panics if core has ended, or has come near its limit since its start.
#[track_caller]
pub(crate) fn assert_modest(core: &mut Core, step: &str) {
    assert_eq!(core.process().has_ended(), None, "{step}: core has ended");
    let peak_mib = core.peak_bytes() >> 20;
    eprintln!("{step}: {peak_mib} MiB");
    assert!(peak_mib < PEAK_MIB_MAX, "{step}: {peak_mib} MiB of memory");
}

/// The state of a member, once it has applied all that is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hash {
    pub revision: i64,
    pub hash: u32,
}

pub(crate) async fn hash(core: &Core) -> Hash {
    let client = core.client();
    let revision = crate::inputs::newest_revision(&client).await;
    let hash = client.hash_kv(pb::HashKvRequest { revision }).await.expect("a hash").hash;
    Hash { revision, hash }
}
