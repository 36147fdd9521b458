//! `metastore-core inspect`: its arguments, its result as a document, and that document as text.

mod command;
mod document;
mod text;

pub(crate) use command::Inspect;
