//! One setting of etcd, as the operator wrote it.

use crate::effective::{EtcdSpelling, ValueSource};
use crate::finding::{ConfigError, Finding};
use crate::table::flags::Flag;

/// A flag, an `ETCD_` variable or a YAML key, with its value. It does not implement `Debug`,
/// because the value may be a secret.
pub(crate) struct Entry {
    pub(crate) flag: Flag,
    /// The value, or why it cannot be read. The error is reported only if no other source overrides
    /// this entry.
    pub(crate) text: Result<String, ConfigError>,
    pub(crate) source: ValueSource,
    pub(crate) written: EtcdSpelling,
}

impl Entry {
    /// A blank value counts as not set, as in etcd.
    pub(crate) fn is_blank(&self) -> bool {
        self.text.as_ref().is_ok_and(String::is_empty)
    }
}

impl EtcdSpelling {
    /// Builds a finding that names the setting as the operator wrote it, and omits the value.
    pub(crate) fn finding(&self, reason: impl Into<String>, remedy: impl Into<String>) -> Finding {
        let written_as = self.place.is_some().then(|| self.to_string());
        Finding { written_as, ..Finding::of_name(&self.name, reason, remedy) }
    }

    pub(crate) fn not_utf8(&self) -> ConfigError {
        self.finding("the value is not valid UTF-8", "write it in UTF-8")
    }
}
