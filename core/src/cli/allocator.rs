//! Tunes glibc's allocator, which RocksDB uses. The Rust code uses mimalloc.

/// Smaller blocks come from the heap, and are used again. Larger ones are mapped and unmapped each
/// time, at a page fault for each 4 KiB. This is the most that glibc allows.
const MAP_FROM_BYTES: i32 = 32 << 20;
/// Free memory at the end of the heap that stays: the next memtables take what a flush has freed.
const KEPT_BYTES: i32 = 64 << 20;

/// Gives all threads one heap. With a heap for each, the blocks that leave the cache are of no use
/// to the thread that reads others, and the cache takes its size once for each kind of thread. To
/// be called before there are threads.
#[expect(unsafe_code, reason = "there is no safe call that tunes glibc's allocator")]
pub(crate) fn tune() {
    let options = [
        (libc::M_ARENA_MAX, 1),
        (libc::M_MMAP_THRESHOLD, MAP_FROM_BYTES),
        (libc::M_TRIM_THRESHOLD, KEPT_BYTES),
    ];
    for (option, value) in options {
        // SAFETY: mallopt takes two numbers. If it refuses them, the default stays.
        unsafe { libc::mallopt(option, value) };
    }
}
