//! Lets these tests find a shared RocksDB at run time, as core's program does (`core/build.rs`).

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if let Ok(argument) = std::env::var("DEP_METASTORE_CORE_LINK_ARG") {
        println!("cargo::rustc-link-arg={argument}");
    }
}
