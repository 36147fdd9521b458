//! The interface through which the writer of an etcd snapshot file asks its caller for disk space
//! and for permission to continue, and the writer's errors.

use metastore_domain::Fault;

/// Grants disk space for sorting the snapshot's rows, and can abort the writer.
pub trait Supervisor {
    /// Asks to let the scratch file grow by `bytes`. If that is too much, the error is the number
    /// of bytes that are still available.
    fn reserve(&mut self, bytes: u64) -> Result<(), u64>;

    /// Called every few megabytes. If it returns an error, the writer stops with that error.
    fn check(&mut self) -> Result<(), WriteError>;
}

#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error(transparent)]
    Fault(#[from] Fault),
    #[error(
        "sorting the snapshot needs {needed} bytes of disk space, and {available} are available"
    )]
    NoSpace { needed: u64, available: u64 },
    /// The caller has ended the work, for this reason.
    #[error("{0}")]
    Aborted(&'static str),
}

/// A sink that receives the next bytes of a file or of a value.
pub(super) type ByteSink<'p> = &'p mut dyn FnMut(&[u8]) -> Result<(), WriteError>;
