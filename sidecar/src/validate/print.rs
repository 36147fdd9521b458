//! Formats the result of `metastore-sidecar validate` as text or JSON.
//!
//! The settings parser has already removed passwords, and escaped the control characters in its
//! errors and warnings. Texts that come from core are escaped here, with `escape_unprintable`.

use metastore_messages::words::{bytes, counted};
use metastore_settings::{Effective, Finding, escape_unprintable};
use serde::Serialize;

use super::core::CoreState;
use super::machine::QUOTA;
use super::report::Report;

/// Formats the report as text. With `explain`, the text begins with every variable and its
/// effective value.
pub fn text(report: &Report, explain: bool) -> String {
    let mut text = String::new();
    if explain {
        for effective in &report.settings.effective {
            let meaning = meaning(effective, report).map(|it| format!(": {it}"));
            text += &format!("{effective}{}\n", meaning.unwrap_or_default());
        }
        text.push('\n');
    }
    for error in &report.errors {
        text += &format!("error: {error}\n");
    }
    for warning in &report.warnings {
        text += &format!("warning: {warning}\n");
    }
    match &report.core {
        // `report.warnings` already has a line for the state `Unknown`.
        CoreState::Absent | CoreState::Unknown(_) => {}
        CoreState::Silent(reason) => {
            text += &format!("core does not answer: {}\n", escape_unprintable(reason));
        }
        CoreState::Responding(warnings) => {
            let is_new = |it: &&String| !report.warnings.iter().any(|own| own.to_string() == **it);
            for warning in warnings.iter().filter(is_new) {
                text += &format!("core warns: {}\n", escape_unprintable(warning));
            }
        }
    }
    let errors = counted(report.errors.len(), "error", "errors");
    let warnings = counted(report.warnings.len(), "warning", "warnings");
    text += &format!("{errors}, {warnings}\n");
    text
}

/// Explains a value: what a size or a duration amounts to, or which quota the value 0 gives on this
/// machine.
fn meaning(effective: &Effective, report: &Report) -> Option<String> {
    report.settings.meaning(effective).or_else(|| default_quota(effective, report))
}

/// Describes the quota that is derived from the size of the volume, if `effective` is the quota
/// and its value is 0.
fn default_quota(effective: &Effective, report: &Report) -> Option<String> {
    let is_invalid = report.errors.iter().any(|error| error.variable == QUOTA);
    let is_computed = report.settings.store.quota_backend_bytes == 0 && !is_invalid;
    (effective.variable.name == QUOTA && is_computed).then(|| match report.default_quota {
        Some(quota) => format!("{}, 80 % of what the member may use of the volume", bytes(quota)),
        None => "80 % of the volume, which cannot be measured".to_owned(),
    })
}

/// Formats the report as JSON. `docs/reference/configuration.md` describes the fields, none of
/// which may ever be removed.
pub fn json(report: &Report, explain: bool) -> String {
    let warnings = match &report.core {
        CoreState::Responding(warnings) => {
            warnings.iter().map(|it| escape_unprintable(it)).collect()
        }
        CoreState::Absent | CoreState::Unknown(_) | CoreState::Silent(_) => Vec::new(),
    };
    let setting = |effective| Setting::new(effective, report);
    let settings = explain.then(|| report.settings.effective.iter().map(setting).collect());
    let document = Document {
        valid: report.errors.is_empty(),
        errors: &report.errors,
        warnings: &report.warnings,
        core: Core { state: report.core.as_str(), warnings },
        settings,
    };
    let text = serde_json::to_string_pretty(&document);
    text.expect("texts and lists can always be written") + "\n"
}

#[derive(Serialize)]
struct Document<'r> {
    valid: bool,
    errors: &'r [Finding],
    warnings: &'r [Finding],
    core: Core,
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<Vec<Setting>>,
}

#[derive(Serialize)]
struct Core {
    state: &'static str,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Setting {
    variable: &'static str,
    value: Option<String>,
    source: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    written_as: Option<String>,
    at_run_time: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    meaning: Option<String>,
}

impl Setting {
    fn new(effective: &Effective, report: &Report) -> Self {
        Self {
            variable: effective.variable.name,
            value: effective.redacted().as_deref().map(escape_unprintable),
            source: effective.source.as_str(),
            written_as: effective.written_as().as_deref().map(escape_unprintable),
            at_run_time: effective.variable.is_reloadable(),
            meaning: meaning(effective, report),
        }
    }
}
