//! Verifies certificates by the rules of Go's crypto/x509, which etcd uses. Nothing here does I/O,
//! and the time is an argument.
//!
//! `trust.rs` is the entry point, and decides whether a chain is accepted. `path.rs` finds the
//! paths from a trusted CA to the leaf and checks each path, with `constraints.rs` for name
//! constraints and `policies.rs` for certificate policies. `syntax.rs` refuses malformed DER.

mod certificate;
mod constraints;
mod der_elements;
mod extensions;
mod names;
mod path;
mod policies;
mod refusal;
mod signature;
mod syntax;
mod trust;

pub use certificate::Certificate;
pub(super) use der_elements::tag::SEQUENCE as DER_SEQUENCE_TAG;
pub use extensions::Role;
pub(crate) use names::Names;
pub(crate) use path::ancestors;
pub use refusal::Refusal;
pub(crate) use signature::ALGORITHMS;
pub use trust::Trust;
