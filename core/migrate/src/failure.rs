//! The error type of all commands, and helpers that create errors. An error gives the exit code 1.

use std::fmt::Display;
use std::path::Path;

use metastore_domain::Fault;

use crate::rules::Refusal;

/// The error, a [`Refusal`], contains a message for the operator and the commands to run next.
pub(crate) type Result<T, E = Refusal> = std::result::Result<T, E>;

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Self {
        Self::new(fault.to_string())
    }
}

/// Returns an error with a formatted message from the calling function.
macro_rules! fail {
    ($($message:tt)*) => {
        return Err($crate::rules::Refusal::new(format!($($message)*)))
    };
}
pub(crate) use fail;

pub(crate) trait OnPath<T> {
    /// Converts an error to the message "cannot VERB PATH: cause".
    fn on(self, verb: &str, path: impl AsRef<Path>) -> Result<T>;
}

impl<T, E: Display> OnPath<T> for Result<T, E> {
    fn on(self, verb: &str, path: impl AsRef<Path>) -> Result<T> {
        let path = path.as_ref().display();
        self.map_err(|error| Refusal::new(format!("cannot {verb} {path}: {error}")))
    }
}
