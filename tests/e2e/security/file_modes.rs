//! The files of the store and of its copies are private, in any directory and with any umask.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use metastore_tests::client::requests::put;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, core_binary, free_port, sidecar_binary};
use metastore_tests::skip::skip;
use tempfile::TempDir;

/// A directory that every user may enter, with the empty directories `data`, `backups` and
/// `restored`.
struct Host(TempDir);

impl Host {
    fn new() -> Self {
        let host = Self(tempfile::Builder::new().prefix("ms-").tempdir().unwrap());
        for name in ["", "data", "backups", "restored"] {
            fs::create_dir_all(host.path(name)).unwrap();
            fs::set_permissions(host.path(name), Permissions::from_mode(0o755)).unwrap();
        }
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// A script that runs `command` in this directory, with the umask 0.
    fn script(&self, name: &str, command: &str) -> PathBuf {
        let text =
            format!("#!/bin/sh\numask 0\ncd '{}'\nexec {command}\n", self.path("").display());
        // Another process writes it. A descriptor of this one could leak into the child of another
        // test, and make the file busy.
        self.shell(&format!("cat > {name} <<'END'\n{text}END\nchmod +x {name}"));
        self.path(name)
    }

    fn shell(&self, script: &str) {
        let status = Command::new("sh").args(["-ec", script]).current_dir(self.path("")).status();
        assert!(status.unwrap().success(), "{script}");
    }

    async fn core(&self, variables: &[(&str, &str)]) -> Core {
        let script = self.script("core", &quoted(&core_binary()));
        let mut core = Core::launch_program(&script, &self.path("data"), variables);
        core.ready().await;
        core.client().put(put("a", "secret")).await.unwrap();
        core
    }

    /// Starts the sidecar with `command`, and waits until it has stored a backup.
    async fn back_up(&self, command: &str) -> Process {
        let variables = [
            ("METASTORE_DATA_DIR", self.path("data").display().to_string()),
            ("METASTORE_SIDECAR_LISTEN", format!("127.0.0.1:{}", free_port())),
            ("METASTORE_BACKUP_URL", format!("file://{}", self.path("backups").display())),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value));
        let sidecar =
            Process::start(&self.script("sidecar", command), &self.path("out"), &variables);
        let is_manifest = |path: &PathBuf| {
            path.parent().is_some_and(|it| it.ends_with("backups") && it != self.path("backups"))
                && !path.to_string_lossy().contains('#')
        };
        let has_backup = async || below(&self.path("backups")).into_iter().find(is_manifest);
        eventually("a backup is stored", LIMIT, has_backup).await;
        sidecar
    }

    async fn run(&self, arguments: &str) {
        let script = self.script("command", &format!("{} {arguments}", quoted(&core_binary())));
        assert!(Process::start(&script, &self.path("out"), &[]).ended().await.success());
    }

    /// The names below this directory to which other users have any access.
    fn exposed(&self, name: &str) -> Vec<String> {
        let root = self.path(name);
        let open = below(&root).into_iter().filter(|path| mode(path) & 0o007 != 0);
        open.map(|path| path.strip_prefix(&root).unwrap().display().to_string()).collect()
    }
}

fn quoted(program: &Path) -> String {
    format!("'{}'", std::path::absolute(program).unwrap().display())
}

/// 0 for a file that is gone.
fn mode(path: &Path) -> u32 {
    path.metadata().map_or(0, |it| it.permissions().mode() & 0o7777)
}

fn below(directory: &Path) -> Vec<PathBuf> {
    let entries = directory.read_dir().into_iter().flatten().flatten().map(|it| it.path());
    entries.flat_map(|path| [below(&path), vec![path]].concat()).collect()
}

#[tokio::test]
async fn new_files_are_private_and_a_client_socket_follows_the_umask() {
    let host = Host::new();
    let socket = host.path("metrics.sock");
    let url = format!("unix://{}", socket.display());
    let mut core = host.core(&[("METASTORE_LISTEN_METRICS_URLS", &url)]).await;
    assert_eq!(mode(&socket), 0o777);
    assert_eq!(mode(&host.path("data/admin.sock")), 0o660);
    let mut sidecar = host.back_up(&quoted(&sidecar_binary())).await;
    assert!(sidecar.stop().await.success() && core.stop().await.success());
    host.run("verify backups").await;
    host.run("export data backups/exported.db").await;
    host.run("restore backups/exported.db --data-dir restored").await;
    for name in ["data", "backups", "restored"] {
        assert_eq!(host.exposed(name), [""; 0], "{name}");
        assert_eq!(mode(&host.path(name)), 0o755, "the operator's directory is unchanged");
    }
    for name in ["data/log", "data/state", "restored/log", "restored/state"] {
        assert_eq!(mode(&host.path(name)), 0o700, "{name}");
    }
}

#[tokio::test]
async fn a_start_makes_existing_files_private_and_leaves_the_operators_alone() {
    let host = Host::new();
    let mut core = host.core(&[]).await;
    let mut sidecar = host.back_up(&quoted(&sidecar_binary())).await;
    assert!(sidecar.stop().await.success() && core.stop().await.success());
    host.shell(
        "mv data/log moved; ln -s ../moved data/log; mkdir data/own; touch outside data/notes
         chmod -R a+rX data moved backups outside; chmod g+s data/state",
    );
    symlink(host.path("outside"), host.path("data/state/link")).unwrap();
    core.restart().await;
    let mut exposed = host.exposed("data");
    exposed.sort();
    assert_eq!(exposed, ["notes", "own", "state/link"]);
    assert_eq!((mode(&host.path("moved")), mode(&host.path("data/state"))), (0o700, 0o2750));
    let _sidecar = host.back_up(&quoted(&sidecar_binary())).await;
    let is_private = async || host.exposed("backups").is_empty().then_some(());
    eventually("the existing backups are private", LIMIT, is_private).await;
}

#[tokio::test]
async fn a_sidecar_that_is_another_user_of_the_group_makes_backups() {
    if !rustix::process::geteuid().is_root() || Command::new("setpriv").arg("-h").output().is_err()
    {
        return skip("it needs root, and setpriv");
    }
    let host = Host::new();
    let _core = host.core(&[]).await;
    host.shell(&format!("cp {} program; chown 65534 backups", quoted(&sidecar_binary())));
    let group = rustix::process::getegid().as_raw();
    let as_nobody = format!("setpriv --reuid 65534 --regid {group} --clear-groups");
    // Root makes the first backup, and must not lock the sidecar out.
    let own =
        "env -i PATH=$PATH METASTORE_DATA_DIR=$PWD/data METASTORE_BACKUP_URL=file://$PWD/backups";
    host.shell(&format!("{own} ./program backup >/dev/null"));
    host.shell(&format!("{own} {as_nobody} ./program backup >/dev/null; rm backups/*/backups/*"));
    let _sidecar = host.back_up(&format!("{as_nobody} ./program")).await;
    host.run("verify backups").await;
    host.shell(&format!("! {as_nobody} ls data/state 2>/dev/null"));
}
