//! One setting of etcd, as the operator wrote it.

use crate::effective::{ValueSource, Written};
use crate::finding::{ConfigError, Finding};
use crate::table::flags::Flag;

/// It has no `Debug`, because the text may be a secret.
pub(crate) struct Entry {
    pub(crate) flag: Flag,
    /// The text, or why it cannot be read. That is an error only if the entry counts.
    pub(crate) text: Result<String, ConfigError>,
    pub(crate) source: ValueSource,
    pub(crate) written: Written,
}

impl Entry {
    /// A blank value counts as not set, as in etcd.
    pub(crate) fn is_blank(&self) -> bool {
        self.text.as_ref().is_ok_and(String::is_empty)
    }
}

impl Written {
    /// A finding about what is written there, without its value.
    pub(crate) fn finding(&self, reason: impl Into<String>, remedy: impl Into<String>) -> Finding {
        let written_as = self.place.is_some().then(|| self.to_string());
        Finding { written_as, ..Finding::of_name(&self.name, reason, remedy) }
    }

    pub(crate) fn not_utf8(&self) -> ConfigError {
        self.finding("the value is not valid UTF-8", "write it in UTF-8")
    }
}
