//! Why a command ends with code 1.

use std::fmt::Display;
use std::path::Path;

use metastore_domain::Fault;

use crate::rules::Refusal;

/// A sentence for the operator, and the commands that continue from there.
pub(crate) type Result<T, E = Refusal> = std::result::Result<T, E>;

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Self {
        Self::new(fault.to_string())
    }
}

/// Returns from the function with a message.
macro_rules! fail {
    ($($message:tt)*) => {
        return Err($crate::rules::Refusal::new(format!($($message)*)))
    };
}
pub(crate) use fail;

pub(crate) trait OnPath<T> {
    /// Words an error as "cannot VERB PATH: cause".
    fn on(self, verb: &str, path: impl AsRef<Path>) -> Result<T>;
}

impl<T, E: Display> OnPath<T> for Result<T, E> {
    fn on(self, verb: &str, path: impl AsRef<Path>) -> Result<T> {
        let path = path.as_ref().display();
        self.map_err(|error| Refusal::new(format!("cannot {verb} {path}: {error}")))
    }
}
