//! The value that is in effect for a variable after all sources are merged, and where that value
//! comes from.

use std::collections::BTreeMap;
use std::fmt;

use super::finding::Finding;
use super::shown::{escape_unprintable, redact_value, shortened};
use super::variable::Variable;

/// Where the effective text comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueSource {
    Default,
    /// The process environment.
    Process,
    /// The settings file that METASTORE_ENV_FILE names.
    EnvFile,
    /// The data directory, which keeps the URLs of the member's last start.
    Data,
    Flag,
    /// etcd's YAML file.
    ConfigFile,
    /// etcd's default, which applies if the program was configured with etcd's flags, variables or
    /// YAML file.
    EtcdDefault,
    /// A default that a container image or a systemd unit sets with a `METASTORE_DEFAULT_`
    /// variable.
    Installation,
}

impl ValueSource {
    /// Whether the operator wrote the value.
    pub fn is_given(self) -> bool {
        matches!(self, Self::Process | Self::EnvFile | Self::Flag | Self::ConfigFile)
    }

    /// The name of the source, as `validate --explain` prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Process => "environment",
            Self::EnvFile => "file",
            Self::Data => "data directory",
            Self::Flag => "flag",
            Self::ConfigFile => "config file",
            Self::EtcdDefault => "etcd's default",
            Self::Installation => "installation",
        }
    }
}

/// How a program was configured. That decides its defaults, and how messages name a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigStyle {
    /// With `METASTORE_` variables, or with nothing.
    Own,
    /// With etcd's command-line flags.
    Flags,
    /// With `ETCD_` variables.
    Variables,
    /// With etcd's YAML file.
    Yaml,
}

/// One of etcd's spellings of a setting, as the operator wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EtcdSpelling {
    /// `--data-dir`, `ETCD_DATA_DIR` or `data-dir`.
    pub(crate) name: String,
    /// The file and the line of a key.
    pub(crate) place: Option<String>,
}

impl EtcdSpelling {
    pub(crate) fn named(name: String) -> Self {
        Self { name, place: None }
    }
}

impl fmt::Display for EtcdSpelling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Some(place) => write!(f, "{place}: {}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// The variables that some source has set, by name. All others have the default that
/// `table/` defines for them.
pub(crate) type EffectiveValues = BTreeMap<&'static str, Effective>;

/// A variable with the value that is in effect. `Display` and `Debug` print one line, in which
/// secrets are masked and control characters are escaped.
#[derive(Clone, PartialEq, Eq)]
pub struct Effective {
    pub variable: &'static Variable,
    pub source: ValueSource,
    pub(super) text: String,
    /// `None` unless it was given in one of etcd's spellings.
    pub(crate) written: Option<EtcdSpelling>,
}

impl Effective {
    pub(super) fn new(variable: &'static Variable, text: String, source: ValueSource) -> Self {
        Self { variable, source, text, written: None }
    }

    /// The name under which it was given: a variable, a flag or a key.
    pub fn name(&self) -> &str {
        self.written.as_ref().map_or(self.variable.name, |written| &written.name)
    }

    /// If the value was given in one of etcd's spellings, returns that spelling: the flag, the
    /// `ETCD_` variable, or the YAML key with its file and line.
    pub fn written_as(&self) -> Option<String> {
        self.written.as_ref().map(EtcdSpelling::to_string)
    }

    /// A finding about this variable, with its value.
    pub(super) fn finding(&self, reason: impl Into<String>, remedy: impl Into<String>) -> Finding {
        let value = self.redacted().as_deref().map(shortened);
        let finding = Finding::of_name(self.variable.name, reason, remedy);
        Finding { value, written_as: self.written_as(), ..finding }
    }

    /// The raw value. It may contain a password: print [`Self::redacted`] instead.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The value without the user and the password of a URL; `None` if it is empty or a secret.
    /// `Display` differs only in that it prints a placeholder for a secret.
    pub fn redacted(&self) -> Option<String> {
        if self.variable.is_secret() { None } else { self.masked() }
    }

    /// The value with every secret masked; `None` if it is empty. `redact_value` removes the
    /// credentials from URLs, and replaces the whole value if the variable is a secret.
    fn masked(&self) -> Option<String> {
        (!self.text.is_empty()).then(|| redact_value(self.variable, &self.text))
    }
}

impl fmt::Display for Effective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = escape_unprintable(&self.masked().unwrap_or_default());
        let written =
            self.written_as().map(|it| format!(" {}", escape_unprintable(&it))).unwrap_or_default();
        write!(f, "{}={text} ({}{written})", self.variable.name, self.source.as_str())
    }
}

impl fmt::Debug for Effective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
