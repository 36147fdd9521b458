//! The variables for which an error has been found. An invalid variable may have been replaced by
//! its default. Further findings about it would describe that default and mislead, so they are
//! suppressed.

use crate::finding::{ConfigError, Finding};

pub(crate) struct InvalidVariables {
    names: Vec<String>,
}

impl InvalidVariables {
    pub(crate) fn new(names: &[&str]) -> Self {
        Self { names: names.iter().map(|&name| name.to_owned()).collect() }
    }

    /// Adds the variable of each error.
    pub(crate) fn add(&mut self, errors: &[ConfigError]) {
        self.names.extend(errors.iter().map(|error| error.variable.clone()));
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names.iter().any(|it| it == name)
    }

    /// Whether `finding` is about an invalid variable, or mentions one in its reason.
    pub(crate) fn affects(&self, finding: &Finding) -> bool {
        self.names.iter().any(|name| finding.variable == *name || finding.reason.contains(name))
    }
}
