//! The effective text of a variable, and where it comes from.

use std::fmt;

use super::shown::{harmless, without_users};
use super::variable::Variable;

/// Where the effective text comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Default,
    Process,
    File,
    /// The data directory, which keeps the URLs of the member's last start.
    Data,
}

impl Source {
    /// The name of the source, as `validate --explain` prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Process => "environment",
            Self::File => "file",
            Self::Data => "data directory",
        }
    }
}

/// A variable with the effective text. Prints as a line, without passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct Effective {
    pub variable: &'static Variable,
    pub source: Source,
    pub(super) text: String,
}

impl Effective {
    /// The given text, or the default.
    pub(super) fn new(variable: &'static Variable, given: Option<&(String, Source)>) -> Self {
        let default = || (variable.default.to_owned(), Source::Default);
        let (text, source) = given.cloned().unwrap_or_else(default);
        Self { variable, source, text }
    }

    /// The raw value. It may contain a password: print [`Self::redacted`] instead.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The value without the user and the password of a URL; `None` if it is empty or a secret.
    pub fn redacted(&self) -> Option<String> {
        self.shown().filter(|_| !self.variable.is_secret())
    }

    fn shown(&self) -> Option<String> {
        (!self.text.is_empty()).then(|| without_users(self.variable, &self.text))
    }
}

impl fmt::Display for Effective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = harmless(&self.shown().unwrap_or_default());
        write!(f, "{}={text} ({})", self.variable.name, self.source.as_str())
    }
}

impl fmt::Debug for Effective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
