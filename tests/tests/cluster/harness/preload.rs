//! A slow name server and a slow disk for the processes of one test, by `LD_PRELOAD`.

use std::path::PathBuf;
use std::sync::LazyLock;

use metastore_tests::member::shared_library;
use tempfile::TempDir;

pub(crate) struct Preload {
    dir: TempDir,
    variables: [(&'static str, String); 2],
}

impl Preload {
    pub(crate) fn new() -> Self {
        static COMPILED: LazyLock<Vec<u8>> = LazyLock::new(|| {
            let compiler = ["rustc", "--edition=2024", "--crate-type=cdylib"];
            shared_library(&compiler, "preload.rs", include_str!("preload_library.rs"))
        });
        let dir = tempfile::tempdir().unwrap();
        let library = dir.path().join("preload.so");
        std::fs::write(&library, &*COMPILED).unwrap();
        let [library, directory] =
            [library.as_path(), dir.path()].map(|it| it.display().to_string());
        Self { dir, variables: [("LD_PRELOAD", library), ("PRELOAD_DIRECTORY", directory)] }
    }

    /// A file by which the test and the library talk.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Makes each sync take this much longer.
    pub(crate) fn delay_syncs(&self, delay_ms: u64) {
        std::fs::write(self.file("delay"), delay_ms.to_string()).unwrap();
    }

    /// These variables, and those that make a process use the library.
    pub(crate) fn with<'v>(&'v self, variables: &[(&'v str, &'v str)]) -> Vec<(&'v str, &'v str)> {
        let own = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        own.chain(variables.iter().copied()).collect()
    }
}
