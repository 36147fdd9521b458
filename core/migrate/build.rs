//! Passes on the linker argument from `core/build.rs`, so that a program that links core's library
//! finds a shared RocksDB at run time. `tests/integration` uses this script too.

fn main() {
    println!("cargo::rerun-if-env-changed=DEP_METASTORE_CORE_LINK_ARG");
    if let Ok(argument) = std::env::var("DEP_METASTORE_CORE_LINK_ARG") {
        println!("cargo::rustc-link-arg={argument}");
    }
}
