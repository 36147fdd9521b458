//! Disables transparent huge pages for every command. With huge pages, touching one byte can take 2
//! MiB of memory, or 512 MiB on arm64 with a page size of 64 KiB.

/// Makes the loader call `disable` at startup. A call in `main` would be too late, because Rust's
/// runtime allocates memory before it. The priority 100 in the section's name also puts the call
/// before the initialisation of mimalloc.
#[used]
#[expect(unsafe_code, reason = "there is no safe way to run a function before main")]
// SAFETY: the section contains pointers to C functions, and this one only makes a system call.
#[unsafe(link_section = ".init_array.00100")]
static BEFORE_MAIN: extern "C" fn() = disable;

extern "C" fn disable() {
    // There is no log yet. The server warns later if huge pages are still enabled.
    rustix::thread::disable_transparent_huge_pages(true).ok();
}
