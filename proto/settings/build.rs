//! Finds the commit that `--version` prints.

use std::env;
use std::path::Path;
use std::process::Command;

/// Supplies the commit for a build without `.git`, as in the Dockerfile. It takes precedence over
/// git.
const VARIABLE: &str = "METASTORE_BUILD_COMMIT";
/// The root of the repository: a build script runs in the directory of its crate.
const ROOT: &str = "../..";
/// The number of digits of the commit hash that are printed.
const SHORT: usize = 12;

fn main() {
    println!("cargo:rerun-if-env-changed={VARIABLE}");
    let named = env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let commit =
        named.or_else(checked_out_commit).filter(|it| it.chars().all(|c| c.is_ascii_hexdigit()));
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo:rustc-env=BUILT_FROM={}", commit.get(..SHORT).unwrap_or(commit));
}

/// Asks git for the current commit. Returns `None` for a debug build in a developer's clone: core
/// and the sidecar depend on this crate, so keeping the value current would recompile them after
/// each commit, and a stale value would mislead.
fn checked_out_commit() -> Option<String> {
    let root = Path::new(ROOT);
    // Without this check, unpacked sources would get the commit of a repository around them.
    if !root.join(".git").exists() {
        return None;
    }
    // Cargo marks the checkouts that it makes for `cargo install --git`. They never change.
    if !root.join(".cargo-ok").exists() {
        if env::var("PROFILE").ok()? == "debug" {
            return None;
        }
        rerun_when_head_moves();
    }
    git(&["rev-parse", "HEAD"])
}

/// Tells cargo to run this script again when HEAD moves. Git is asked for the paths of the files to
/// watch, because in a worktree they are not below `.git`.
fn rerun_when_head_moves() {
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD", "reftable"].into_iter().chain(branch.as_deref()) {
        // For a file that is missing, cargo would run this script in every build.
        if let Some(path) = git(&["rev-parse", "--git-path", name])
            && Path::new(&path).exists()
        {
            println!("cargo:rerun-if-changed={path}");
        }
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
