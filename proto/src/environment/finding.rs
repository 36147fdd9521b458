//! A mistake or a warning about a variable or about the machine: one form for terminals, logs and
//! programs.

use std::fmt;

use serde::Serialize;

use super::shown::{self, harmless};

/// One thing that an operator should change. Prints as a line. Neither the line nor its JSON can control
/// a terminal, whatever the environment holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The name of the variable, or of the machine's limit, that the finding is about.
    #[serde(serialize_with = "shown::serialize")]
    pub variable: String,
    /// The value in force, without the user and the password of a URL; `None` if there is none, or
    /// if it must not be printed.
    #[serde(serialize_with = "shown::serialize_optional")]
    pub value: Option<String>,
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

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [variable, reason, remedy] =
            [&self.variable, &self.reason, &self.remedy].map(|text| harmless(text));
        match &self.value {
            Some(value) => write!(f, "{variable}={value:?}: {reason}; {remedy}"),
            None => write!(f, "{variable}: {reason}; {remedy}"),
        }
    }
}
