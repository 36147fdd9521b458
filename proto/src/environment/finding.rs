//! A mistake or a warning about a variable or about the machine: one form for terminals, logs and
//! programs.

use std::fmt;

use serde::{Serialize, Serializer};

use super::shown::{self, harmless};
use super::variable::{Kind, Variable};

/// One thing that an operator should change. Prints as a line. Neither the line nor its JSON can control
/// a terminal, whatever the environment holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The name of the variable, or of the machine's limit, that the finding is about.
    #[serde(serialize_with = "shown::serialize")]
    pub variable: String,
    /// The value in force; `None` if there is none, or if it must not be printed.
    pub value: Option<Given>,
    /// What is wrong with the value.
    #[serde(serialize_with = "shown::serialize")]
    pub reason: String,
    /// What to do instead.
    #[serde(serialize_with = "shown::serialize")]
    pub remedy: String,
}

/// A reason not to start.
pub type Mistake = Finding;

/// Something that an operator should know, and that does not keep a process from starting.
pub type Warning = Finding;

/// A redacted value, for printing: a URL has no user and no password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Given {
    Text(String),
    Secret,
}

impl Finding {
    /// A finding without a value: the value must not be printed, or the name is not a variable.
    pub fn of_name(
        variable: impl Into<String>,
        reason: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            variable: variable.into(),
            value: None,
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }
}

impl Given {
    /// What may be printed of this variable's text.
    pub(super) fn of(variable: &Variable, text: &str) -> Self {
        if variable.kind == Kind::Secret {
            return Self::Secret;
        }
        Self::Text(shown::without_users(variable, text))
    }

    /// The text, or `***` for a secret. Control characters are not escaped: [`harmless`] does that.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::Secret => "***",
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [variable, reason, remedy] =
            [&self.variable, &self.reason, &self.remedy].map(|text| harmless(text));
        match &self.value {
            Some(value) => write!(f, "{variable}={value}: {reason}; {remedy}"),
            None => write!(f, "{variable}: {reason}; {remedy}"),
        }
    }
}

impl fmt::Display for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Secret => f.write_str(self.as_str()),
        }
    }
}

impl Serialize for Given {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        shown::serialize(self.as_str(), serializer)
    }
}
