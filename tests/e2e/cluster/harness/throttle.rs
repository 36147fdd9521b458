//! A cgroup that limits the CPU of one process.

use std::path::{Path, PathBuf};

/// Dropping it ends the limit.
pub(crate) struct Throttle {
    group: PathBuf,
    home: PathBuf,
    pid: u32,
}

impl Throttle {
    /// `None` where the test may not make such a group. It is below the group of the test.
    pub(crate) fn new(pid: u32, percent: u32) -> Option<Self> {
        let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
        let path = |controller: &str| {
            let lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            let mut own = lines.filter(|(names, _)| names.split(',').any(|it| it == controller));
            own.next().map(|(_, path)| path)
        };
        let (home, file) = match path("cpu") {
            Some(path) => (format!("/sys/fs/cgroup/cpu{path}"), "cpu.cfs_quota_us"),
            None => (format!("/sys/fs/cgroup{}", path("")?), "cpu.max"),
        };
        let group = Path::new(&home).join(format!("metastore-incident-{pid}"));
        std::fs::create_dir(&group).ok()?;
        let throttle = Self { group, home: home.into(), pid };
        // A period has 100,000 µs.
        std::fs::write(throttle.group.join(file), (1000 * percent).to_string()).ok()?;
        std::fs::write(throttle.group.join("cgroup.procs"), pid.to_string()).ok()?;
        Some(throttle)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // The process may have ended.
        drop(std::fs::write(self.home.join("cgroup.procs"), self.pid.to_string()));
        drop(std::fs::remove_dir(&self.group));
    }
}
