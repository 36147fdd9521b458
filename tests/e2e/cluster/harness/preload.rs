//! A slow name server and a slow disk for the processes of one test, by `LD_PRELOAD`.

use std::path::PathBuf;
use std::sync::LazyLock;

use metastore_tests::member::shared_library;
use tempfile::TempDir;

pub(crate) struct Preload {
    dir: TempDir,
    variables: [(&'static str, String); 2],
}

/// A read of large values that the library has treated as a read from the disk.
pub(crate) struct Miss {
    pub thread: String,
    /// The misses of the process that were under way, including this one.
    pub in_flight: usize,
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

    /// Makes the first read of each large value take this much longer, as if it missed the page
    /// cache.
    pub(crate) fn delay_reads(&self, delay_ms: u64) {
        std::fs::write(self.file("read-delay"), delay_ms.to_string()).unwrap();
    }

    /// Makes the reads of [`Self::delay_reads`] hang until [`Self::release_reads`].
    pub(crate) fn hold_reads(&self) {
        std::fs::write(self.file("hold-reads"), "").unwrap();
    }

    pub(crate) fn is_read_held(&self) -> bool {
        self.file("held-read").exists()
    }

    pub(crate) fn release_reads(&self) {
        std::fs::remove_file(self.file("hold-reads")).unwrap();
    }

    pub(crate) fn misses(&self) -> Vec<Miss> {
        let text = std::fs::read_to_string(self.file("misses")).unwrap_or_default();
        let miss = |line: &str| {
            let (in_flight, thread) = line.split_once(' ')?;
            Some(Miss { thread: thread.to_owned(), in_flight: in_flight.parse().ok()? })
        };
        text.lines().filter_map(miss).collect()
    }

    /// The misses since the last call.
    pub(crate) fn take_misses(&self) -> Vec<Miss> {
        let misses = self.misses();
        std::fs::write(self.file("misses"), "").unwrap();
        misses
    }

    /// These variables, and those that make a process use the library.
    pub(crate) fn with<'v>(&'v self, variables: &[(&'v str, &'v str)]) -> Vec<(&'v str, &'v str)> {
        let own = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        own.chain(variables.iter().copied()).collect()
    }
}
