//! Tunes glibc's allocator, which RocksDB uses. The Rust code uses mimalloc.

/// Smaller blocks come from the heap and are reused. Larger blocks are mapped and unmapped each
/// time, which costs a page fault for each 4 KiB. This is the highest threshold that glibc allows.
const MAP_FROM_BYTES: i32 = 32 << 20;
/// This much free memory at the end of the heap is not returned to the kernel, so that new
/// memtables reuse the memory that a flush has freed.
const KEPT_BYTES: i32 = 64 << 20;

/// Makes all threads share one heap, and sets the two thresholds above. Call this before any thread
/// is started.
///
/// With a heap for each thread, memory that is evicted from RocksDB's block cache can be reused
/// only in the heap that it came from. The cache would then take its full size once for each kind
/// of thread that reads.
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
