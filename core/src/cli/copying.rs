//! Makes copies of memory fast on every processor:
//! `docs/design/requests.md#memory-allocation-and-copies`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

/// What glibc reads at the start of a process.
const TUNABLES: &str = "GLIBC_TUNABLES";
/// Copies of up to 1 GiB do without the instruction `rep movsb`.
const WITHOUT_REP_MOVSB: &str = "glibc.cpu.x86_rep_movsb_threshold=0x40000000";
/// Set for the re-executed program, to prevent an endless loop: the system may remove [`TUNABLES`]
/// for a privileged program.
const IS_TUNED: &str = "CORE_IS_TUNED";

/// Re-executes this program, unless an operator has set `GLIBC_TUNABLES`. To be
/// called before there are threads.
pub(crate) fn make_fast() {
    let is_set = |name| std::env::var_os(name).is_some();
    let has_glibc = cfg!(all(target_arch = "x86_64", target_env = "gnu"));
    if !has_glibc || is_set(TUNABLES) || is_set(IS_TUNED) {
        return;
    }
    // If core was started through the dynamic loader (`ld.so`), `current_exe` is the loader.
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
