//! A variable with its text, and the macro that makes one field for each row of the table.

use std::fmt;

use crate::finding::{ConfigError, Finding};
use crate::shown::{redact_value, shortened};
use crate::value::parse::{Parsed, Refusal};
use crate::variable::Variable;

/// A variable with the text that was given for it.
pub(crate) struct Field {
    pub(crate) variable: Variable,
    pub(super) text: Option<String>,
}

impl fmt::Debug for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.text.as_deref().map(|text| redact_value(&self.variable, text));
        f.debug_struct("Field").field("variable", &self.variable).field("text", &text).finish()
    }
}

impl Field {
    /// The given text or the default.
    pub(crate) fn text(&self) -> &str {
        self.text.as_deref().unwrap_or(self.variable.default)
    }

    /// Whether it was set.
    pub(crate) fn is_given(&self) -> bool {
        self.text.is_some()
    }

    /// Parses the value. If it is invalid, this adds an error to `errors` and returns the default,
    /// so that the remaining variables are checked too.
    pub(crate) fn take<T>(
        &self,
        errors: &mut Vec<ConfigError>,
        parse: impl Fn(&str) -> Parsed<T>,
    ) -> T {
        parse(self.text()).unwrap_or_else(|refusal| {
            errors.push(self.error_from(refusal));
            parse(self.variable.default).expect("the defaults of the table are valid (tested)")
        })
    }

    /// Parses the value, or returns `None` if it is empty. If it is invalid, this adds an error to
    /// `errors` and returns `None`.
    pub(crate) fn take_optional<T>(
        &self,
        errors: &mut Vec<ConfigError>,
        parse: impl Fn(&str) -> Parsed<T>,
    ) -> Option<T> {
        if self.text().is_empty() {
            return None;
        }
        match parse(self.text()) {
            Ok(value) => Some(value),
            Err(refusal) => {
                errors.push(self.error_from(refusal));
                None
            }
        }
    }

    fn error_from(&self, refusal: Refusal) -> ConfigError {
        self.finding(refusal.reason, refusal.remedy)
    }

    /// An error or a warning about this variable, with the effective value.
    pub(crate) fn finding(&self, reason: impl Into<String>, remedy: impl Into<String>) -> Finding {
        let value = shortened(&redact_value(&self.variable, self.text()));
        Finding {
            variable: self.variable.name.to_owned(),
            written_as: None,
            value: (!self.variable.is_secret()).then_some(value),
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }
}

/// Generates `TABLE`, `Texts` and `Fields` from one row per variable. A row contains the field
/// name, the variable name, the process that uses it, the kind of value, `= default`, and the
/// description.
///
/// The field name must be the variable name in lower case without the prefix, because the crate
/// `envy` matches them that way.
macro_rules! variables {
    ( $(
        $field:ident $name:literal $process:ident $kind:ident $(($about:expr))? = $default:literal
        $sentence:literal
    )+ ) => {
        /// Every variable, in the order of the documentation.
        pub static TABLE: &[Variable] = &[ $( Fields::$field($name), )+ ];

        /// The struct that `envy` fills. The fields are strings, because with typed fields `envy`
        /// would stop at the first invalid value.
        #[derive(Default, Deserialize)]
        pub(crate) struct Texts { $( $field: Option<String>, )+ }

        /// All variables with their texts.
        #[derive(Debug)]
        pub(crate) struct Fields { $( pub(crate) $field: Field, )+ }

        // Each function builds the row of one variable, for both `TABLE` and `Fields::from`.
        impl Fields {
            $( const fn $field(name: &'static str) -> Variable {
                Variable {
                    name,
                    process: Process::$process,
                    kind: Kind::$kind $(($about))?,
                    default: $default,
                    sentence: $sentence,
                }
            } )+
        }

        impl From<Texts> for Fields {
            fn from(texts: Texts) -> Self {
                Self { $( $field: Field { variable: Self::$field($name), text: texts.$field }, )+ }
            }
        }
    };
}

pub(super) use variables;
