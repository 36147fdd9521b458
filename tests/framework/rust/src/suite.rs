//! The suite that this process belongs to.

/// The name by which `ONLY=` selects it.
pub(crate) fn name() -> String {
    // Cargo names a test program `<suite>-<hash>`.
    let program = std::env::current_exe().expect("a test knows its own path");
    let program = program.file_name().unwrap_or_default().to_string_lossy();
    program.split('-').next().unwrap_or_default().to_owned()
}
