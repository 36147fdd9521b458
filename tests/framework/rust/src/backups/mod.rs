//! An object store over HTTP for the programs, and their commands that read it.

pub mod commands;
pub mod mock;
pub mod remote;
