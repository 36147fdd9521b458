//! An error or a warning about a variable or about the machine: one form for terminals, logs and
//! programs.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::shown::{self, harmless};

/// One thing that an operator should change. Prints as a line. Neither the line nor its JSON can
/// control a terminal, whatever the environment holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The name of the variable, or of the machine's limit, that the finding is about.
    #[serde(serialize_with = "shown::serialize")]
    pub variable: String,
    /// The flag, etcd's variable, or the file with the line and the key. The line shows it in place
    /// of `variable`.
    #[serde(serialize_with = "shown::serialize_optional", skip_serializing_if = "Option::is_none")]
    pub written_as: Option<String>,
    /// The effective value, without the user and the password of a URL; `None` if there is none, or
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
pub type ConfigError = Finding;

/// Something that an operator should know, and that does not keep a process from starting.
pub type Warning = Finding;

/// At most 20 errors are reported, and 100 warnings about names. The others are only counted: a
/// file of 1 MiB may have half a million.
const ERRORS_MAX: usize = 20;
const WARNINGS_MAX: usize = 100;

/// The findings about an environment.
#[derive(Debug, Default)]
pub(super) struct Findings {
    errors: Vec<ConfigError>,
    more_errors: usize,
    warnings: Vec<Warning>,
    more_warnings: usize,
    /// About etcd's discovery service, which has three settings.
    pub(super) of_discovery: Vec<Finding>,
}

impl Findings {
    /// Whether one more error would be reported.
    pub(super) fn has_space(&self) -> bool {
        self.errors.len() < ERRORS_MAX
    }

    pub(super) fn error(&mut self, make: impl FnOnce() -> ConfigError) {
        if self.has_space() {
            self.errors.push(make());
        } else {
            self.more_errors += 1;
        }
    }

    pub(super) fn warning(&mut self, warning: Warning) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(warning);
        } else {
            self.more_warnings += 1;
        }
    }

    /// The errors and the warnings. The last of each counts those that are left out.
    pub(super) fn finish(self) -> (Vec<ConfigError>, Vec<Warning>) {
        let with_count = |mut shown: Vec<Finding>, more: usize, what: &str| {
            if more > 0 {
                let reason = format!("{more} more {what} are not shown");
                let remedy = format!("correct the first {}", shown.len());
                shown.push(Finding::of_name("METASTORE_*", reason, remedy));
            }
            shown
        };
        (
            with_count(self.errors, self.more_errors, "errors"),
            with_count(self.warnings, self.more_warnings, "warnings"),
        )
    }
}

impl Finding {
    /// Whether one of `errors` repeats this warning, perhaps with its consequence.
    pub fn is_among(&self, errors: &[ConfigError]) -> bool {
        errors.iter().any(|it| it.variable == self.variable && it.reason.starts_with(&self.reason))
    }

    /// A finding without a value: the value must not be printed, or the name is not a variable.
    pub fn of_name(
        variable: impl Into<String>,
        reason: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            variable: variable.into(),
            written_as: None,
            value: None,
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.written_as.as_ref().unwrap_or(&self.variable);
        let [variable, reason, remedy] =
            [name, &self.reason, &self.remedy].map(|text| harmless(text));
        match &self.value {
            Some(value) => write!(f, "{variable}={value:?}: {reason}; {remedy}"),
            None => write!(f, "{variable}: {reason}; {remedy}"),
        }
    }
}
