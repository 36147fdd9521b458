//! The library of `harness/preload.rs`; no module of the tests. It wraps functions of libc:
//!
//! | function | effect |
//! |---|---|
//! | `getaddrinfo` | `slow-N.test` is 127.0.0.1 after N ms. A name `….pods.test` has the address in the file of that name. Other names do not exist, except that a search domain has 127.0.0.1 for every `….svc.…` without a final dot. No name server is asked |
//! | `connect` | an IPv4 connection comes from the address in `PRELOAD_SOURCE_ADDRESS`, if that is set |
//! | `unlink`, `rename` | for a file of the raft log: makes the file `held`, and waits while the file `hold` exists |
//! | `fsync` | adds the path to the file `synced`, and waits for the milliseconds in the file `delay` |
//! | `fdatasync` | waits while the file `stall` exists, and then for the milliseconds in the file `delay` |
//! | `pread` | if the file `read-delay` exists, the first read of a page of a large table is a miss: it is added to the file `misses`, makes the file `held-read` and waits while the file `hold-reads` exists, and then waits for the milliseconds in `read-delay` |
//! | `getrusage` | counts a thread's misses as blocks from the disk |
//!
//! If the file `terminate` exists, a program receives SIGTERM before its `main` runs.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const RTLD_NEXT: isize = -1;
const EAI_NONAME: c_int = -2;
const AF_INET: u16 = 2;
const SIGTERM: c_int = 15;

#[repr(C)]
struct SockaddrIn {
    family: u16,
    port: u16,
    address: [u8; 4],
    zero: [u8; 8],
}

unsafe extern "C" {
    fn dlsym(handle: isize, name: *const c_char) -> *const c_void;
    fn bind(socket: c_int, address: *const SockaddrIn, length: u32) -> c_int;
    safe fn getpid() -> c_int;
    safe fn kill(process: c_int, signal: c_int) -> c_int;
}

/// The function of libc with this name, which must have the type `F`.
unsafe fn real<F>(name: &CStr) -> F {
    unsafe { std::mem::transmute_copy(&dlsym(RTLD_NEXT, name.as_ptr())) }
}

fn file(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("PRELOAD_DIRECTORY").unwrap()).join(name)
}

#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = terminate_if_asked;

extern "C" fn terminate_if_asked() {
    if file("terminate").exists() {
        kill(getpid(), SIGTERM);
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getaddrinfo(
    name: *const c_char,
    service: usize,
    hints: usize,
    found: usize,
) -> c_int {
    let name = unsafe { CStr::from_ptr(name) }.to_string_lossy();
    let delay = name.strip_prefix("slow-").and_then(|it| it.strip_suffix(".test")?.parse().ok());
    let address = match delay {
        Some(delay_ms) => {
            std::thread::sleep(Duration::from_millis(delay_ms));
            Some(b"127.0.0.1".to_vec())
        }
        None => {
            let full = name.trim_end_matches('.');
            let own = full.ends_with(".pods.test").then(|| std::fs::read(file(full)).ok());
            let is_searched = name.contains(".svc.") && full == name;
            own.flatten().or_else(|| is_searched.then(|| b"127.0.0.1".to_vec()))
        }
    };
    let Some(Ok(address)) = address.map(CString::new) else { return EAI_NONAME };
    type Real = unsafe extern "C" fn(*const c_char, usize, usize, usize) -> c_int;
    unsafe { real::<Real>(c"getaddrinfo")(address.as_ptr(), service, hints, found) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(socket: c_int, to: *const u16, length: u32) -> c_int {
    if unsafe { *to } == AF_INET
        && let Ok(source) = std::env::var("PRELOAD_SOURCE_ADDRESS")
    {
        let address = source.parse::<Ipv4Addr>().unwrap().octets();
        let from = SockaddrIn { family: AF_INET, port: 0, address, zero: [0; 8] };
        unsafe { bind(socket, &from, size_of::<SockaddrIn>() as u32) };
    }
    type Real = unsafe extern "C" fn(c_int, *const u16, u32) -> c_int;
    unsafe { real::<Real>(c"connect")(socket, to, length) }
}

unsafe fn hold(path: *const c_char) {
    let path = unsafe { CStr::from_ptr(path) }.to_string_lossy();
    while path.contains("/log/") && path.ends_with(".log") && file("hold").exists() {
        std::fs::write(file("held"), "").ok();
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    unsafe {
        hold(path);
        real::<unsafe extern "C" fn(*const c_char) -> c_int>(c"unlink")(path)
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: usize) -> c_int {
    unsafe {
        hold(from);
        real::<unsafe extern "C" fn(*const c_char, usize) -> c_int>(c"rename")(from, to)
    }
}

fn path_of(descriptor: c_int) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()
}

fn append(name: &str, line: &str) {
    if let Ok(mut file) = std::fs::File::options().create(true).append(true).open(file(name)) {
        file.write_all(line.as_bytes()).ok();
    }
}

fn delay() {
    let delay_ms = std::fs::read_to_string(file("delay")).ok().and_then(|it| it.parse().ok());
    std::thread::sleep(Duration::from_millis(delay_ms.unwrap_or(0)));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(descriptor: c_int) -> c_int {
    if let Some(path) = path_of(descriptor) {
        append("synced", &format!("{}\n", path.display()));
    }
    delay();
    unsafe { real::<unsafe extern "C" fn(c_int) -> c_int>(c"fsync")(descriptor) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    while file("stall").exists() {
        std::thread::sleep(Duration::from_millis(10));
    }
    delay();
    unsafe { real::<unsafe extern "C" fn(c_int) -> c_int>(c"fdatasync")(descriptor) }
}

const PAGE_BYTES: i64 = 4096;
/// Only the tables of large values are larger. The others count as cached.
const TABLE_BYTES_MIN: u64 = 1 << 20;
const RUSAGE_THREAD: c_int = 1;
/// The position of `ru_inblock` in a `rusage`, in words.
const INBLOCK: usize = 11;

static CACHED_PAGES: Mutex<BTreeSet<(PathBuf, i64)>> = Mutex::new(BTreeSet::new());
static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);
thread_local! {
    static BLOCKS: Cell<i64> = const { Cell::new(0) };
}

fn miss_unless_cached(descriptor: c_int, bytes: usize, offset: i64) -> Option<()> {
    let delay_ms = std::fs::read_to_string(file("read-delay")).ok()?.parse().ok()?;
    let table = path_of(descriptor).filter(|path| path.extension() == Some("sst".as_ref()))?;
    if table.metadata().ok()?.len() < TABLE_BYTES_MIN {
        return None;
    }
    let numbers = offset / PAGE_BYTES..=(offset + bytes as i64 - 1) / PAGE_BYTES;
    let pages = Vec::from_iter(numbers.map(|number| (table.clone(), number)));
    if pages.iter().all(|page| CACHED_PAGES.lock().unwrap().contains(page)) {
        return None;
    }
    let in_flight = IN_FLIGHT.fetch_add(1, Ordering::Relaxed) + 1;
    let thread = std::fs::read_to_string("/proc/thread-self/comm").unwrap();
    append("misses", &format!("{in_flight} {thread}"));
    while file("hold-reads").exists() {
        std::fs::write(file("held-read"), "").ok();
        std::thread::sleep(Duration::from_millis(10));
    }
    std::thread::sleep(Duration::from_millis(delay_ms));
    IN_FLIGHT.fetch_sub(1, Ordering::Relaxed);
    BLOCKS.set(BLOCKS.get() + bytes as i64 / 512);
    CACHED_PAGES.lock().unwrap().extend(pages);
    Some(())
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pread(descriptor: c_int, buffer: usize, bytes: usize, offset: i64) -> isize {
    miss_unless_cached(descriptor, bytes, offset);
    type Real = unsafe extern "C" fn(c_int, usize, usize, i64) -> isize;
    unsafe { real::<Real>(c"pread")(descriptor, buffer, bytes, offset) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pread64(descriptor: c_int, buffer: usize, bytes: usize, offset: i64) -> isize {
    unsafe { pread(descriptor, buffer, bytes, offset) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrusage(who: c_int, usage: *mut i64) -> c_int {
    unsafe {
        let result = real::<unsafe extern "C" fn(c_int, *mut i64) -> c_int>(c"getrusage")(who, usage);
        if result == 0 && who == RUSAGE_THREAD {
            *usage.add(INBLOCK) += BLOCKS.get();
        }
        result
    }
}
