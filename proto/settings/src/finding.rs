//! An error or a warning about a variable or about the machine: one form for terminals, logs and
//! programs.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::shown::{self, escape_unprintable};
use super::variable::{Kind, Variable};

/// Something that an operator should change. Control characters are escaped both in `Display` and
/// in the JSON form, so no value from the environment can send commands to a terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The name of the variable, or of the machine's limit, that the finding is about.
    #[serde(serialize_with = "shown::serialize")]
    pub variable: String,
    /// The setting as the operator wrote it: a flag, an `ETCD_` variable, or a YAML key with its
    /// file and line. If it is set, `Display` prints it instead of `variable`.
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

impl Finding {
    /// Whether one of `errors` repeats this warning, possibly with more text after the same reason.
    pub fn is_among(&self, errors: &[ConfigError]) -> bool {
        errors.iter().any(|it| it.variable == self.variable && it.reason.starts_with(&self.reason))
    }

    /// The finding as a sentence for the status page, whose readers need not be allowed to see key
    /// prefixes. Any part of a finding about quotas may quote one.
    pub fn to_public_string(&self) -> String {
        if Variable::find(&self.variable).is_some_and(|it| matches!(it.kind, Kind::Quotas)) {
            return format!("{}: check this setting; the log gives the reason", self.variable);
        }
        self.to_string()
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
            [name, &self.reason, &self.remedy].map(|text| escape_unprintable(text));
        match &self.value {
            Some(value) => write!(f, "{variable}={value:?}: {reason}; {remedy}"),
            None => write!(f, "{variable}: {reason}; {remedy}"),
        }
    }
}

/// [`Findings`] keeps at most this many errors and warnings, and only counts the rest. A settings
/// file of 1 MiB may contain half a million invalid lines.
const ERRORS_MAX: usize = 20;
const WARNINGS_MAX: usize = 100;

/// Collects errors and warnings while the settings are read.
#[derive(Debug, Default)]
pub(super) struct Findings {
    errors: Vec<ConfigError>,
    more_errors: usize,
    warnings: Vec<Warning>,
    more_warnings: usize,
    /// Findings about the settings for etcd's discovery service. They are kept apart because they
    /// are errors only at a first start. There are only three such settings, so the list needs no
    /// limit.
    pub(super) of_discovery: Vec<Finding>,
}

impl Findings {
    /// Whether one more error would be reported.
    pub(super) fn has_room_for_error(&self) -> bool {
        self.errors.len() < ERRORS_MAX
    }

    /// Records an error. `make` is called only if the error will be reported.
    pub(super) fn error(&mut self, make: impl FnOnce() -> ConfigError) {
        if self.has_room_for_error() {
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

    /// Returns the errors and the warnings. If some were omitted, the list ends with an entry that
    /// counts them.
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
