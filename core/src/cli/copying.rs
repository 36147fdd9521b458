//! Stops glibc's `memcpy` from using the instruction `rep movsb`, which is many times slower on AMD
//! EPYC for some alignments. glibc reads this setting only when a process starts, so the program
//! re-executes itself. See `docs/design/requests.md#memory-allocation-and-copies`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

/// The environment variable from which glibc reads its settings.
const TUNABLES: &str = "GLIBC_TUNABLES";
/// Makes glibc use `rep movsb` only for copies of more than 1 GiB.
const WITHOUT_REP_MOVSB: &str = "glibc.cpu.x86_rep_movsb_threshold=0x40000000";
/// Set for the re-executed program, to prevent an endless loop: the system may remove [`TUNABLES`]
/// for a privileged program.
const IS_TUNED: &str = "CORE_IS_TUNED";

/// Re-executes this program with the setting, unless an operator has set `GLIBC_TUNABLES`. Call
/// this before any thread is started.
pub(crate) fn make_fast() {
    let is_set = |name| std::env::var_os(name).is_some();
    let has_glibc = cfg!(all(target_arch = "x86_64", target_env = "gnu"));
    if !has_glibc || is_set(TUNABLES) || is_set(IS_TUNED) {
        return;
    }
    // If core was started through the dynamic loader (`ld.so`), `current_exe` is the loader, which
    // must not be run with core's arguments. Core then runs without the setting.
    let is_loader = |program: &PathBuf| {
        program.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"ld"))
    };
    if let Some(program) = std::env::current_exe().ok().filter(|program| !is_loader(program)) {
        let name = std::env::args_os().next().unwrap_or_else(|| OsString::from("metastore-core"));
        let mut again = Command::new(program);
        again.args(std::env::args_os().skip(1));
        // This returns only if it fails. Slow copies are no reason not to start.
        let _error = again.arg0(name).env(TUNABLES, WITHOUT_REP_MOVSB).env(IS_TUNED, "1").exec();
    }
}
