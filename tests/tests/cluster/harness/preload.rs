//! A slow name server and a slow disk for the processes of one test, by `LD_PRELOAD`.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

pub(crate) struct Preload {
    dir: TempDir,
    variables: [(&'static str, String); 2],
}

impl Preload {
    /// Compiles `preload_library.rs`.
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [source, library] = ["preload.rs", "preload.so"].map(|name| dir.path().join(name));
        std::fs::write(&source, include_str!("preload_library.rs")).unwrap();
        let mut rustc = Command::new("rustc");
        rustc.args(["--edition=2024", "--crate-type=cdylib", "-o"]).args([&library, &source]);
        assert!(rustc.status().unwrap().success(), "rustc cannot compile preload_library.rs");
        let [library, directory] =
            [library.as_path(), dir.path()].map(|it| it.display().to_string());
        Self { dir, variables: [("LD_PRELOAD", library), ("PRELOAD_DIRECTORY", directory)] }
    }

    /// A file by which the test and the library talk.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// These variables, and those that make a process use the library.
    pub(crate) fn with<'v>(&'v self, variables: &[(&'v str, &'v str)]) -> Vec<(&'v str, &'v str)> {
        let own = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        own.chain(variables.iter().copied()).collect()
    }
}
