//! Lets a program that links core's library find a shared RocksDB at run time, as core's own does
//! (`core/build.rs`). `tests/integration` uses this script too.

fn main() {
    println!("cargo::rerun-if-env-changed=DEP_METASTORE_CORE_LINK_ARG");
    if let Ok(argument) = std::env::var("DEP_METASTORE_CORE_LINK_ARG") {
        println!("cargo::rustc-link-arg={argument}");
    }
}
