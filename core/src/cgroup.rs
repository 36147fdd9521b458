//! Reads the memory and CPU limits that cgroups impose on this process, and how often the CPU limit
//! throttles it. Both cgroup v1 and cgroup v2 are supported.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use metastore_messages::failpoints::Limit;

/// One processor, in thousandths.
pub(crate) const ONE_CPU: u64 = 1000;
/// cgroup v1 says "no limit" with a very large number.
const NO_LIMIT: u64 = 1 << 60;
const ROOT: &str = "/sys/fs/cgroup";

/// The lowest limits among the cgroups of this process. A field is `None` if there is no limit, or
/// if the limit is not known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The memory above which the kernel kills or throttles the process.
    pub memory_bytes: Option<u64>,
    pub cpu_thousandths: Option<u64>,
}

pub(crate) fn limits() -> Limits {
    let limits = read_limits(&read_memberships(), Path::new(ROOT));
    Limits { memory_bytes: least(limits.memory_bytes, simulated_memory_limit()), ..limits }
}

/// The memory limit that a test has set through a failpoint, if any.
fn simulated_memory_limit() -> Option<u64> {
    let bytes = Limit::MemoryBytes.or(usize::MAX) as u64;
    (bytes < NO_LIMIT).then_some(bytes)
}

/// The content of `/proc/self/cgroup`. It is empty if the file cannot be read, so no limit is
/// found.
fn read_memberships() -> String {
    std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// Parses lines such as `3:cpu,cpuacct:/pod/core` into the controllers of a hierarchy and the path
/// of the group. The list of controllers is empty for cgroup v2.
fn hierarchies(memberships: &str) -> impl Iterator<Item = (&str, &str)> {
    memberships.lines().filter_map(|line| {
        let (_hierarchy_id, rest) = line.split_once(':')?;
        rest.split_once(':')
    })
}

/// `memberships` is the content of `/proc/self/cgroup`, and `root` is the directory where cgroups
/// are mounted.
fn read_limits(memberships: &str, root: &Path) -> Limits {
    let mut limits = Limits::default();
    for (controllers, path) in hierarchies(memberships) {
        let is_version_two = controllers.is_empty();
        if is_version_two {
            let groups = group_and_ancestors(root, path);
            limits.add_memory(&groups, memory_limit_v2);
            limits.add_cpu(&groups, cpu_limit_v2);
        }
        if has_controller(controllers, "memory") {
            let groups = group_and_ancestors(&root.join("memory"), path);
            limits.add_memory(&groups, memory_limit_v1);
        }
        if has_controller(controllers, "cpu") {
            let groups = group_and_ancestors(&root.join("cpu"), path);
            limits.add_cpu(&groups, cpu_limit_v1);
        }
    }
    limits
}

fn has_controller(controllers: &str, name: &str) -> bool {
    controllers.split(',').any(|controller| controller == name)
}

/// A container may see only its own group. `memory.stat` also covers the ancestors that are not
/// mounted.
fn memory_limit_v1(group: &Path) -> Option<u64> {
    let own = read_number(&group.join("memory.limit_in_bytes"));
    let stat = read(&group.join("memory.stat")).unwrap_or_default();
    least(own, number_after(&stat, "hierarchical_memory_limit "))
}

/// Above `memory.high`, the kernel throttles all threads until they have freed memory, which stops
/// a member as surely as the kill at `memory.max`.
fn memory_limit_v2(group: &Path) -> Option<u64> {
    least(read_number(&group.join("memory.max")), read_number(&group.join("memory.high")))
}

fn cpu_limit_v1(group: &Path) -> Option<u64> {
    let quota = read(&group.join("cpu.cfs_quota_us"))?;
    let period = read(&group.join("cpu.cfs_period_us"))?;
    thousandths(&quota, &period)
}

fn cpu_limit_v2(group: &Path) -> Option<u64> {
    let text = read(&group.join("cpu.max"))?;
    let (quota, period) = text.split_once(' ')?;
    thousandths(quota, period)
}

impl Limits {
    fn add_memory(&mut self, groups: &[PathBuf], read_limit: fn(&Path) -> Option<u64>) {
        let numbers = groups.iter().filter_map(|group| read_limit(group));
        let limit = numbers.filter(|bytes| *bytes < NO_LIMIT).min();
        self.memory_bytes = least(self.memory_bytes, limit);
    }

    fn add_cpu(&mut self, groups: &[PathBuf], read_limit: fn(&Path) -> Option<u64>) {
        let limit = groups.iter().filter_map(|group| read_limit(group)).min();
        self.cpu_thousandths = least(self.cpu_thousandths, limit);
    }
}

/// Counts of the periods in which the scheduler enforces a CPU quota. The order of the fields
/// matters: the value with more throttled periods compares as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Periods {
    /// The periods in which a group was throttled.
    pub throttled: u64,
    /// All periods in which it ran.
    pub all: u64,
}

/// The periods so far, for each group that contains this process.
#[derive(Debug, Default)]
pub(crate) struct Throttling(HashMap<PathBuf, Periods>);

impl Throttling {
    /// Returns the periods since the last call, for the group that was throttled most often.
    pub(crate) fn sample(&mut self) -> Periods {
        self.sample_of(&read_memberships(), Path::new(ROOT))
    }

    fn sample_of(&mut self, memberships: &str, root: &Path) -> Periods {
        let groups = hierarchies(memberships).flat_map(|(controllers, path)| match controllers {
            "" => group_and_ancestors(root, path),
            _ if has_controller(controllers, "cpu") => group_and_ancestors(&root.join("cpu"), path),
            _ => Vec::new(),
        });
        let totals = groups.filter_map(|group| Some((group.clone(), periods(&group)?)));
        let before = std::mem::replace(&mut self.0, totals.collect());
        // A group is skipped if it is new, or if its counters have gone back.
        let increases = self.0.iter().filter_map(|(group, now)| {
            let earlier = before.get(group)?;
            Some(Periods {
                throttled: now.throttled.checked_sub(earlier.throttled)?,
                all: now.all.checked_sub(earlier.all)?,
            })
        });
        increases.max().unwrap_or_default()
    }
}

/// Both versions have these two lines in `cpu.stat`.
fn periods(group: &Path) -> Option<Periods> {
    let text = read(&group.join("cpu.stat"))?;
    let throttled = number_after(&text, "nr_throttled ")?;
    Some(Periods { throttled, all: number_after(&text, "nr_periods ")? })
}

/// The number in the line of `text` that begins with `name`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok())
}

/// The directories of a group and of all its ancestors, whose limits apply too. In a container,
/// `path` may be the group's path on the host, while its files are directly in `root`. The last
/// directory, which is `root`, covers that case.
fn group_and_ancestors(root: &Path, path: &str) -> Vec<PathBuf> {
    let path = Path::new(path.trim_start_matches('/'));
    path.ancestors().map(|group| root.join(group)).collect()
}

fn read(path: &Path) -> Option<String> {
    Some(std::fs::read_to_string(path).ok()?.trim().to_owned())
}

fn read_number(path: &Path) -> Option<u64> {
    read(path)?.parse().ok()
}

/// A cgroup's CPU quota in thousandths of a processor. `None` for "max" and "-1": no limit.
fn thousandths(quota: &str, period: &str) -> Option<u64> {
    let quota: u64 = quota.parse().ok()?;
    let period: u64 = period.parse().ok()?;
    quota.checked_mul(ONE_CPU)?.checked_div(period)
}

fn least(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    [one, other].into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files below a directory that stands for `/sys/fs/cgroup`.
    fn mounted(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        root
    }

    #[test]
    fn the_least_limit_of_version_two_holds() {
        let root = mounted(&[
            ("pod/core/memory.max", "536870912"),
            ("pod/core/cpu.max", "max 100000"),
            ("pod/memory.max", "268435456"),
            ("pod/cpu.max", "50000 100000"),
        ]);
        let limits = read_limits("0::/pod/core\n", root.path());
        assert_eq!(limits.memory_bytes, Some(256 << 20));
        assert_eq!(limits.cpu_thousandths, Some(500));
        let none = mounted(&[("memory.max", "max"), ("cpu.max", "max 100000")]);
        assert_eq!(read_limits("0::/", none.path()), Limits::default());
    }

    #[test]
    fn memory_high_is_a_limit_in_the_group_and_in_its_parent() {
        for (files, expected) in [
            ([("a/b/memory.max", "max"), ("a/b/memory.high", "512")], Some(512)),
            ([("a/b/memory.max", "2048"), ("a/b/memory.high", "512")], Some(512)),
            ([("a/b/memory.max", "256"), ("a/b/memory.high", "512")], Some(256)),
            ([("a/b/memory.max", "2048"), ("a/memory.high", "512")], Some(512)),
            ([("a/b/memory.max", "max"), ("a/b/memory.high", "max")], None),
        ] {
            let limits = read_limits("0::/a/b\n", mounted(&files).path());
            assert_eq!(limits.memory_bytes, expected, "{files:?}");
        }
    }

    #[test]
    fn version_one_reports_the_limit_of_a_parent_that_is_not_mounted() {
        const NONE: &str = "9223372036854771712";
        for (own, inherited, expected) in
            [(NONE, "512", Some(512)), ("2048", "512", Some(512)), (NONE, NONE, None)]
        {
            let stat =
                format!("rss 7\nhierarchical_memory_limit {inherited}\nhierarchical_memsw_limit 9");
            let root =
                mounted(&[("memory/memory.limit_in_bytes", own), ("memory/memory.stat", &stat)]);
            assert_eq!(read_limits("4:memory:/pod/core\n", root.path()).memory_bytes, expected);
        }
    }

    #[test]
    fn version_one_has_a_tree_for_each_controller() {
        let root = mounted(&[
            ("memory/memory.limit_in_bytes", "134217728"),
            ("cpu/cpu.cfs_quota_us", "150000"),
            ("cpu/cpu.cfs_period_us", "100000"),
        ]);
        // The paths are the host's, as in a container without a view of its own.
        let groups = "12:memory:/kubepods/abc\n3:cpu,cpuacct:/kubepods/abc\n1:name=systemd:/x\n";
        let limits = read_limits(groups, root.path());
        assert_eq!(limits.memory_bytes, Some(128 << 20));
        assert_eq!(limits.cpu_thousandths, Some(1500));
        let none = mounted(&[
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            ("cpu/cpu.cfs_quota_us", "-1"),
            ("cpu/cpu.cfs_period_us", "100000"),
        ]);
        assert_eq!(read_limits("2:memory:/\n3:cpu:/\n", none.path()), Limits::default());
    }

    #[test]
    fn throttling_is_that_of_the_most_throttled_group_in_either_version() {
        let stat = |all, throttled| {
            format!("usage_usec 7\nnr_periods {all}\nnr_throttled {throttled}\nthrottled_usec 9")
        };
        for (groups, pod, core) in [
            ("0::/pod/core\n", "pod/cpu.stat", "pod/core/cpu.stat"),
            ("3:cpu,cpuacct:/pod/core\n0::/\n", "cpu/pod/cpu.stat", "cpu/pod/core/cpu.stat"),
            ("3:cpu:/host/pod\n2:cpuset:/\n", "cpu/cpu.stat", "cpuset/cpu.stat"),
        ] {
            let root = mounted(&[(pod, &stat(500, 400)), (core, &stat(500, 0))]);
            let mut throttling = Throttling::default();
            let first = throttling.sample_of(groups, root.path());
            assert_eq!(first, Periods { throttled: 0, all: 0 }, "the past is ignored");
            std::fs::write(root.path().join(pod), stat(510, 408)).unwrap();
            std::fs::write(root.path().join(core), stat(510, 1)).unwrap();
            let second = throttling.sample_of(groups, root.path());
            assert_eq!(second, Periods { throttled: 8, all: 10 }, "{groups}");
        }
    }

    #[test]
    fn what_is_not_understood_is_no_limit() {
        let root = mounted(&[("memory.max", "much"), ("cpu.max", "100000 0")]);
        for groups in ["", "0", "0::", "0::/..", "::::", "0::/\n"] {
            assert_eq!(read_limits(groups, root.path()), Limits::default(), "{groups:?}");
        }
    }
}
