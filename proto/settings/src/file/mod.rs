//! Reads the settings file that METASTORE_ENV_FILE names: `reader.rs` loads its text, `syntax.rs`
//! parses each line, and `lines.rs` turns the lines into variables.

pub(super) mod lines;
mod reader;
pub(super) mod syntax;

pub use reader::read_file;
