//! Core sizes itself by its real memory limit, however the cgroups state it.

use std::process::Command;

use metastore_tests::member::{Core, core_binary};
use metastore_tests::skip::skip;

const MIB: u64 = 1 << 20;

/// The budget for clients of a core that sees these files in place of `/sys/fs/cgroup`.
async fn budget_mib(files: &[(&str, String)]) -> u64 {
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir(root.path().join("memory")).unwrap();
    for (name, text) in files {
        std::fs::write(root.path().join(name), format!("{text}\n")).unwrap();
    }
    let root = root.path().display();
    let program = core_binary();
    let program = program.display();
    let mounted = format!(
        "exec unshare --mount sh -c \"mount --bind '{root}' /sys/fs/cgroup && exec '{program}'\""
    );
    let mut core = Core::launch_after(&mounted, &[]);
    core.ready().await;
    core.metric::<u64>("metastore_client_memory_budget_bytes").await.unwrap() / MIB
}

/// Whether this process is in such a hierarchy, and may replace its files for core.
fn can_imitate(hierarchy: &str) -> bool {
    let may_mount = Command::new("unshare").args(["--mount", "true"]).output();
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    may_mount.is_ok_and(|it| it.status.success()) && groups.contains(hierarchy)
}

#[tokio::test]
async fn a_limit_that_throttles_or_that_belongs_to_a_hidden_parent_sizes_the_budget() {
    let has_version_two = can_imitate("0::");
    let has_version_one = can_imitate(":memory:");
    if !has_version_two && !has_version_one {
        return skip("it needs cgroups and a mount namespace (root)");
    }
    let limit = (512 * MIB).to_string();
    if has_version_two {
        for most in ["max".to_owned(), (2048 * MIB).to_string()] {
            let files = [("memory.max", most), ("memory.high", limit.clone())];
            assert_eq!(budget_mib(&files).await, 320, "{files:?}");
        }
    }
    if has_version_one {
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712".to_owned()),
            ("memory/memory.stat", format!("cache 0\nhierarchical_memory_limit {limit}")),
        ];
        assert_eq!(budget_mib(&files).await, 320);
    }
}
