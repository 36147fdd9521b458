//! The library of `harness/preload.rs`; no module of the tests. It wraps functions of libc:
//!
//! | function | effect |
//! |---|---|
//! | `getaddrinfo` | `slow-N.test` is 127.0.0.1 after N ms. A name `….pods.test` has the address in the file of that name. Other names do not exist, except that a search domain has 127.0.0.1 for every `….svc.…` without a final dot. No name server is asked |
//! | `connect` | an IPv4 connection comes from the address in `PRELOAD_SOURCE_ADDRESS`, if that is set |
//! | `unlink`, `rename` | for a file of the raft log: makes the file `held`, and waits while the file `hold` exists |
//! | `fsync` | adds the path to the file `synced`, and waits for the milliseconds in the file `delay` |
//! | `fdatasync` | waits while the file `stall` exists, and then for the milliseconds in the file `delay` |
//!
//! If the file `terminate` exists, a program receives SIGTERM before its `main` runs.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;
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

fn delay() {
    let delay_ms = std::fs::read_to_string(file("delay")).ok().and_then(|it| it.parse().ok());
    std::thread::sleep(Duration::from_millis(delay_ms.unwrap_or(0)));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(descriptor: c_int) -> c_int {
    let synced = std::fs::File::options().create(true).append(true).open(file("synced"));
    if let (Ok(path), Ok(mut synced)) =
        (std::fs::read_link(format!("/proc/self/fd/{descriptor}")), synced)
    {
        synced.write_all(format!("{}\n", path.display()).as_bytes()).ok();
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
