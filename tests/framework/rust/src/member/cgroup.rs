//! A cgroup below that of the test, in which the kernel limits the memory of processes.

use std::fs;
use std::path::PathBuf;

use super::process::Process;

/// It must be dropped after its processes have ended, or it cannot be removed.
#[derive(Debug)]
pub struct Cgroup(PathBuf);

impl Cgroup {
    /// An empty group. `None` without root or cgroup v1.
    pub fn new(mib: u64) -> Option<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let (_, own) = groups.lines().find_map(|line| line.split_once(":memory:"))?;
        let id = rand::random::<u64>();
        let group = Self(format!("/sys/fs/cgroup/memory{own}/metastore-test-{id:x}").into());
        fs::create_dir(&group.0).ok()?;
        fs::write(group.0.join("memory.limit_in_bytes"), (mib << 20).to_string()).unwrap();
        Some(group)
    }

    /// A group for a process that already runs.
    pub fn limit(process: &Process, mib: u64) -> Option<Self> {
        let group = Self::new(mib)?;
        let pid = process.pid().to_string();
        fs::write(group.processes(), &pid).unwrap();
        eprintln!("the kernel limits process {pid} to {mib} MiB");
        Some(group)
    }

    /// The file to which a process writes its id to enter the group.
    pub fn processes(&self) -> PathBuf {
        self.0.join("cgroup.procs")
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        fs::remove_dir(&self.0).ok();
    }
}
