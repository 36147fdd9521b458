//! The subcommands of `metastore-core`, each in its own module, and the code that they share. These
//! modules belong to the binary, not to the library.

pub(crate) mod arguments;
pub(crate) mod delete_set_aside;
pub(crate) mod inspect;
pub(crate) mod prestop;
pub(crate) mod probe;
pub(crate) mod restore;
pub(crate) mod root_password;
pub(crate) mod serve;
pub(crate) mod take_over;
pub(crate) mod undo;
pub(crate) mod validate;

mod admin_call;
#[cfg(target_env = "gnu")]
mod allocator;
mod copying;
mod execution;
mod huge_pages;
pub(crate) mod log;
mod output;
mod progress;
mod scratch;
mod source_arguments;
