//! A time of day that a test may set, for processes that it starts.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::LazyLock;

use tempfile::TempDir;

use super::binaries::shared_library;

/// Replaces libc's clock functions: the time of day is shifted by the number of seconds in a file.
/// Monotonic clocks are not changed.
const LIBRARY: &str = r#"
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile long long *shift_s;

__attribute__((constructor)) static void open_shift(void) {
    int file = open(getenv("CLOCK_SHIFT_FILE"), O_RDONLY);
    void *page = mmap(0, sizeof(long long), PROT_READ, MAP_SHARED, file, 0);
    if (page == MAP_FAILED) abort();
    shift_s = (const volatile long long *)page;
    close(file);
}

extern "C" int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    bool of_day = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    if (result == 0 && of_day && shift_s) time->tv_sec += *shift_s;
    return result;
}

extern "C" int gettimeofday(struct timeval *time, void *) noexcept {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    time->tv_sec = now.tv_sec;
    time->tv_usec = now.tv_nsec / 1000;
    return 0;
}

extern "C" time_t time(time_t *time) noexcept {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (time) *time = now.tv_sec;
    return now.tv_sec;
}
"#;

pub struct ShiftedClock {
    library: PathBuf,
    path: PathBuf,
    file: File,
    _dir: TempDir,
}

impl ShiftedClock {
    /// Not shifted at first. Needs the C++ compiler, as the build of RocksDB does.
    #[expect(clippy::new_without_default, reason = "it runs a compiler")]
    pub fn new() -> Self {
        static COMPILED: LazyLock<Vec<u8>> =
            LazyLock::new(|| shared_library(&["c++", "-shared", "-fPIC"], "clock.cc", LIBRARY));
        let dir = tempfile::tempdir().unwrap();
        let library = dir.path().join("clock.so");
        std::fs::write(&library, &*COMPILED).unwrap();
        let path = dir.path().join("shift");
        let file = File::create(&path).unwrap();
        let clock = Self { library, path, file, _dir: dir };
        clock.set(0);
        clock
    }

    /// Shifts the time of day by this many seconds from now on.
    pub fn set(&self, shift_s: i64) {
        self.file.write_all_at(&shift_s.to_ne_bytes(), 0).unwrap();
    }

    /// Whether a process uses this clock.
    pub fn is_in(&self, pid: u32) -> bool {
        let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
        maps.contains(self.library.to_str().unwrap())
    }

    /// These variables, and the one that makes a process use this clock.
    pub fn with<'v>(&'v self, variables: &[(&'v str, &'v str)]) -> Vec<(&'v str, &'v str)> {
        let own = [
            ("LD_PRELOAD", self.library.to_str().unwrap()),
            ("CLOCK_SHIFT_FILE", self.path.to_str().unwrap()),
        ];
        own.iter().chain(variables).copied().collect()
    }
}
