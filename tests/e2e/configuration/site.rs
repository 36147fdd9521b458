//! A working directory with a settings file, in which the real programs start as an operator starts
//! them.

use std::fs;
use std::path::{Path, PathBuf};

use metastore_tests::client::Client;
use metastore_tests::client::http;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Process, START_LIMIT, core_binary, free_port, sidecar_binary};
use tempfile::TempDir;

use crate::text;

pub(crate) struct Site {
    pub(crate) root: PathBuf,
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) sidecar: String,
    core: String,
    logs: TempDir,
    _root: TempDir,
}

impl Site {
    /// Without a settings file.
    pub(crate) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let [core, sidecar] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
        let variables = [
            ("METASTORE_LISTEN_CLIENT_URLS", format!("http://{core}")),
            ("METASTORE_SIDECAR_LISTEN", sidecar.clone()),
            ("METASTORE_BALLAST_BYTES", "1MiB".to_owned()),
        ];
        Self {
            root: root.path().canonicalize().unwrap(),
            variables: variables.map(|(name, value)| (name.to_owned(), value)).into(),
            sidecar,
            core,
            logs: tempfile::tempdir().unwrap(),
            _root: root,
        }
    }

    pub(crate) fn with_file(content: &str) -> Self {
        let mut site = Self::new();
        site.write(content);
        site
    }

    /// The text with the working directory in place of `ROOT`.
    pub(crate) fn expand(&self, content: &str) -> String {
        content.replace("ROOT", text(&self.root))
    }

    pub(crate) fn write(&mut self, content: &str) {
        self.write_bytes(self.expand(content).as_bytes());
    }

    pub(crate) fn write_bytes(&mut self, content: &[u8]) {
        fs::write(self.root.join("new.env"), content).unwrap();
        fs::rename(self.root.join("new.env"), self.root.join("settings.env")).unwrap();
        self.set("METASTORE_ENV_FILE", "settings.env");
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.variables.retain(|(other, _)| other != name);
        self.variables.push((name.to_owned(), self.expand(value)));
    }

    pub(crate) fn launch(&self, program: &Path, arguments: &str) -> Process {
        let log = self.logs.path().join(self.logs.path().read_dir().unwrap().count().to_string());
        let command = format!("cd '{}' && exec '{}' {arguments}", text(&self.root), text(program));
        Process::start_with(Path::new("/bin/sh"), &["-c", &command], &log, &self.variables)
    }

    /// Core, when it is ready.
    pub(crate) async fn serve(&self) -> Process {
        self.serve_with("").await
    }

    pub(crate) async fn serve_with(&self, flags: &str) -> Process {
        let mut core = self.launch(&core_binary(), flags);
        eventually("core serves", START_LIMIT, async || {
            assert_eq!(core.has_ended(), None);
            http::get(&self.core, "/readyz").await.ok().filter(|response| response.status == 200)
        })
        .await;
        core
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(&format!("http://{}", self.core))
    }

    /// The exit code and the output of a command of the sidecar.
    pub(crate) async fn command(&self, arguments: &str) -> (Option<i32>, String) {
        let mut command = self.launch(&sidecar_binary(), arguments);
        (command.ended().await.code(), command.output())
    }

    /// Asserts that core and `validate` exit with code 64, print each of `parts`, and create
    /// nothing. Returns what core has printed.
    pub(crate) async fn assert_refused(&self, parts: &[&str]) -> String {
        let before = tree(&self.root);
        let (code, validated) = self.command("validate").await;
        assert_eq!(code, Some(64), "{parts:?}: {validated}");
        let mut core = self.launch(&core_binary(), "");
        assert_eq!(core.ended().await.code(), Some(64), "{parts:?}");
        let printed = core.output();
        for part in parts.iter().map(|part| self.expand(part)) {
            assert!(
                printed.contains(&part) && validated.contains(&part),
                "{part}: {printed}{validated}"
            );
        }
        assert_eq!(tree(&self.root), before);
        printed
    }
}

fn tree(directory: &Path) -> Vec<PathBuf> {
    let entries = directory.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = entries.flat_map(|path| [tree(&path), vec![path]].concat()).collect();
    paths.sort();
    paths
}
