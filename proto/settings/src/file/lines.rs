//! Turns the lines of the settings file (METASTORE_ENV_FILE) into variables, and reports errors
//! with their line numbers. `syntax.rs` defines the grammar of a single line. *The table* is the
//! list of all variables that metastore knows.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::syntax::{self, Line};
use crate::finding::{Finding, Findings};
use crate::settings::auth::ALLOW_NONE_AUTHENTICATION;
use crate::shown::redact_name_or_path;
use crate::table::flags::ETCD_PREFIX;
use crate::table::unknown;
use crate::table::{DATA_DIR, ENV_FILE, PREFIX, TABLE};
use crate::value::parse::{Refusal, refusal};
use crate::value::urls;
use crate::variable::Variable;

/// The parsed settings file. It does not implement `Debug`, because a value may be a secret.
#[derive(Default)]
pub(crate) struct Lines {
    /// For each `METASTORE_` or `ETCD_` variable, the number of the last line that sets it, and the
    /// value.
    pub(crate) variables: BTreeMap<String, (usize, String)>,
    /// Variables of the table for which an error has already been reported.
    pub(crate) reported_invalid: Vec<&'static str>,
    /// Syntax errors in the values of `ETCD_` variables. They are reported only if the value is
    /// used.
    pub(crate) errors_if_used: BTreeMap<String, Finding>,
    /// Set if the file does not set METASTORE_DATA_DIR and there is a sign that it was meant to:
    /// the value is empty, a line has no effect, or the file sets nothing.
    pub(crate) lacks_data_dir: Option<Finding>,
}

struct Reader<'r> {
    path: &'r Path,
    findings: &'r mut Findings,
    lines: Lines,
    /// The first line with a variable of another program.
    first_foreign_line: Option<usize>,
    has_error: bool,
    /// Set if the previous line contains a list that the operator may have continued on this line.
    open_list: Option<OpenList>,
}

#[derive(Clone, Copy, PartialEq)]
enum OpenList {
    EndsWithComma,
    /// The initial cluster, whose items (`b=http://b:2380`) look like assignments.
    Members,
}

impl OpenList {
    /// The list that the line `name=text` leaves open, if any.
    fn after(name: &str, text: &str) -> Option<Self> {
        if text.ends_with(',') {
            return Some(Self::EndsWithComma);
        }
        matches!(name, "METASTORE_INITIAL_CLUSTER" | "ETCD_INITIAL_CLUSTER")
            .then_some(Self::Members)
    }
}

/// Reads the content of the file at `path`, or reports why there is none.
pub(crate) fn read(path: &Path, content: io::Result<String>, findings: &mut Findings) -> Lines {
    let mut reader = Reader {
        path,
        findings,
        lines: Lines::default(),
        first_foreign_line: None,
        has_error: false,
        open_list: None,
    };
    let content = match content {
        Ok(content) => content,
        Err(error) => {
            let remedy = match error.kind() {
                io::ErrorKind::InvalidData => "save it as UTF-8",
                _ => "write the path of a readable text file",
            };
            let error = reader.finding(format!("cannot be read: {error}"), remedy);
            reader.findings.error(|| error);
            return reader.lines;
        }
    };
    for (number, line) in syntax::lines(&content) {
        match line {
            Line::Assignment { name, raw } => reader.assign(number, name, raw),
            Line::Refused { name, refusal } => reader.refuse(number, Some(name), refusal),
        }
    }
    reader.finish()
}

impl Reader<'_> {
    /// Handles the line `name=raw`.
    fn assign(&mut self, number: usize, name: &str, raw: &str) {
        // The last line for a variable wins, so the error of an earlier line no longer applies.
        self.lines.errors_if_used.remove(name);
        let Some(text) = self.read_value(number, name, raw) else { return };

        if name == ENV_FILE {
            let remedy = "write everything into one file";
            self.refuse(number, None, refusal("names another file", remedy));
        } else if self.continues_list(name, &text) {
            let reason = "continues a list: a value must be on one line";
            let remedy = "write the whole list in the line of its variable";
            self.refuse(number, None, refusal(reason, remedy));
        } else if has_known_prefix(name) {
            self.open_list = OpenList::after(name, &text);
            self.set_variable(number, name, &text);
        } else if is_foreign(name) {
            self.first_foreign_line = self.first_foreign_line.or(Some(number));
            self.open_list = None;
        } else {
            let reason = format!("is not understood: its name does not begin with {PREFIX}");
            let remedy = "correct the name, or remove the line";
            self.refuse(number, Some(name), refusal(reason, remedy));
        }
    }

    /// Parses the value of a line. After a syntax error in a `METASTORE_` variable, this refuses
    /// the line and returns `None`. The invalid value of any other variable is taken literally.
    fn read_value(&mut self, number: usize, name: &str, raw: &str) -> Option<String> {
        match syntax::value(raw) {
            Ok(text) => Some(text),
            Err(refusal) if name.starts_with(PREFIX) => {
                self.refuse(number, Some(name), refusal);
                None
            }
            Err(Refusal { reason, remedy }) if name.starts_with(ETCD_PREFIX) => {
                let error = self.finding(format!("line {number} ({name}) {reason}"), remedy);
                self.lines.errors_if_used.insert(name.to_owned(), error);
                Some(raw.trim().to_owned())
            }
            // Another program reads this value, by its own rules.
            Err(_) => Some(raw.trim().to_owned()),
        }
    }

    /// Stores a value, and warns if it overrides a different value of a variable of the table.
    fn set_variable(&mut self, number: usize, name: &str, text: &str) {
        let overridden = self.lines.variables.insert(name.to_owned(), (number, text.to_owned()));
        if let Some((earlier_number, earlier_text)) = overridden
            && earlier_text != text
            && Variable::find(name).is_some()
        {
            let reason = format!("line {number} overrides {name} of line {earlier_number}");
            let warning = self.finding(reason, "remove one of them");
            self.findings.warning(warning);
        }
    }

    /// Whether the line is an item of the list before it: `b=http://host-b:2380,` or `write=500`.
    fn continues_list(&self, name: &str, text: &str) -> bool {
        let is_variable = has_known_prefix(name) || name.ends_with("_URLS") || is_proxy(name);
        if is_variable {
            return false;
        }
        let first_item = text.split(',').next().unwrap_or(text);
        let is_url = || urls::urls(first_item).is_ok();
        match self.open_list {
            None => false,
            // After a comma, the line is a list item unless it looks like another program's
            // variable, which has a name in capitals and a value that is not a URL.
            Some(OpenList::EndsWithComma) => !syntax::is_upper_name(name) || is_url(),
            // Without a comma, only `name=URL` is a list item. A name with an underscore suggests a
            // variable (`API_URL=http://api`), so it counts as a member only with the usual peer
            // port (`node_b=http://b:2380`).
            Some(OpenList::Members) => {
                is_url() && (!name.contains('_') || first_item.contains(":2380"))
            }
        }
    }

    /// Reports an error for a line, and marks the variable that the line was meant to set as
    /// invalid. `name` is `None` if the line was not meant to set a variable of the table.
    fn refuse(&mut self, number: usize, name: Option<&str>, refusal: Refusal) {
        self.has_error = true;
        let named = name.and_then(Variable::find).map(|row| row.name);
        // Searching for a similar name is slow, and a file may have half a million lines, so the
        // search stops once further errors are only counted.
        let may_guess = named.is_none() && self.findings.has_room_for_error();
        let guessed = if may_guess { name.and_then(intended_variable) } else { None };
        if let Some(variable) = named.or(guessed)
            && !self.lines.reported_invalid.contains(&variable)
        {
            self.lines.reported_invalid.push(variable);
        }

        let Refusal { reason, remedy } = refusal;
        let path = self.path;
        self.findings.error(|| match (named, guessed) {
            (Some(variable), _) => {
                file_finding(path, format!("line {number} ({variable}) {reason}"), remedy)
            }
            // The name is misspelled, so the remedy is the correct name.
            (None, Some(variable)) => {
                let correction = format!("write {variable}=VALUE");
                file_finding(path, format!("line {number} {reason}"), correction)
            }
            (None, None) => file_finding(path, format!("line {number} {reason}"), remedy),
        });
    }

    fn finish(mut self) -> Lines {
        if let Some(line) = self.first_foreign_line {
            let reason =
                format!("line {line} has no effect: its name does not begin with {PREFIX}");
            let warning =
                self.finding(reason, "correct the name, or set the variable in the environment");
            self.findings.warning(warning);
        }

        if let Some(sign) = self.why_data_dir_seems_lost()
            && !self.has_error
        {
            let reason = format!("{sign}, and {DATA_DIR} is not set");
            self.lines.lacks_data_dir = Some(self.finding(reason, format!("set {DATA_DIR}")));
        }
        self.lines
    }

    /// Returns the sign, if there is one, that the file was meant to set METASTORE_DATA_DIR but
    /// does not.
    fn why_data_dir_seems_lost(&self) -> Option<String> {
        if let Some((line, text)) = self.lines.variables.get(DATA_DIR) {
            return text.trim().is_empty().then(|| format!("line {line} is empty"));
        }
        if let Some(line) = self.first_foreign_line {
            return Some(format!("line {line} has no effect"));
        }
        self.lines.variables.is_empty().then(|| "it sets nothing".to_owned())
    }

    fn finding(&self, reason: String, remedy: impl Into<String>) -> Finding {
        file_finding(self.path, reason, remedy)
    }
}

/// Builds a finding about the settings file at `path`.
fn file_finding(path: &Path, reason: String, remedy: impl Into<String>) -> Finding {
    let value = Some(redact_name_or_path(&path.to_string_lossy()));
    Finding { value, ..Finding::of_name(ENV_FILE, reason, remedy) }
}

/// Whether `name` begins like a variable of metastore or of etcd, or is the one variable of
/// Bitnami's image that has no prefix.
pub(crate) fn has_known_prefix(name: &str) -> bool {
    name.starts_with(PREFIX) || name.starts_with(ETCD_PREFIX) || name == ALLOW_NONE_AUTHENTICATION
}

/// Whether a name without our prefix is that of another program's variable, and not a typo.
fn is_foreign(name: &str) -> bool {
    is_proxy(name)
        || (syntax::is_upper_name(name)
            && !name.contains("METASTORE")
            && intended_variable(name).is_none())
}

/// `http_proxy` and its relatives are the only usual variables in lower case.
fn is_proxy(name: &str) -> bool {
    name.ends_with("_proxy") || name.ends_with("_PROXY")
}

/// Returns the variable that `name` was probably meant to be. It recognizes forms such as
/// `metastore_name`, `--data-dir /x`, `DATA_DIR`, `data-dir: /x` and `METASTOR_NAME`.
fn intended_variable(name: &str) -> Option<&'static str> {
    let word = name.trim_start_matches('-').split([' ', '\t', ':']).next()?;
    // Every variable's name has between 4 and 63 characters, with or without its prefix.
    if !(4..64).contains(&word.len()) {
        return None;
    }
    let name = word.to_ascii_uppercase().replace(['-', '.'], "_");
    let row = TABLE.iter().find(|row| row.name.strip_prefix(PREFIX) == Some(&name));
    row.map(|row| row.name).or_else(|| unknown::nearest(&name))
}
