//! What is logged, in which format, and where to.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value};

use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::parse::{self, Parsed, refusal};
use crate::value::{LogFormat, LogLevel};

/// The size at which the log file is rotated if `maxsize` is 0 or not set, as in etcd.
const ROTATED_AT_MIB: u64 = 100;
const DAY_SECONDS: u64 = 24 * 3600;

#[derive(Clone, Debug)]
pub struct LogSettings {
    pub level: LogLevel,
    pub format: LogFormat,
    /// Where core logs: at least one output, without duplicates. The sidecar always logs to
    /// standard error.
    pub outputs: Vec<LogOutput>,
    /// If this is set, exactly one of `outputs` is a file.
    pub rotation: Option<LogRotation>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    Stderr,
    Stdout,
    Journal,
    File(PathBuf),
}

/// When the log file is rotated, and which rotated files are kept. `None` means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRotation {
    pub bytes_max: u64,
    pub age_max: Option<Duration>,
    pub files_max: Option<usize>,
    pub compress: bool,
}

impl LogSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let outputs = fields.log_outputs.take(errors, parse_outputs);
        let files = outputs.iter().filter(|it| matches!(it, LogOutput::File(_))).count();
        let is_rotated = fields.enable_log_rotation.take(errors, parse::boolean);
        if is_rotated && files != 1 {
            let reason = format!("METASTORE_LOG_OUTPUTS names {files} files to rotate");
            errors.push(fields.enable_log_rotation.finding(reason, "name exactly one file there"));
        }
        Self {
            level: fields.log_level.take(errors, LogLevel::parse),
            format: fields.log_format.take(errors, LogFormat::parse),
            outputs,
            rotation: is_rotated
                .then(|| fields.log_rotation_config_json.take(errors, parse_rotation)),
        }
    }
}

fn parse_outputs(text: &str) -> Parsed<Vec<LogOutput>> {
    let mut outputs = Vec::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let output = match item {
            "default" | "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "systemd/journal" => LogOutput::Journal,
            path => LogOutput::File(path.strip_prefix("file://").unwrap_or(path).into()),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    Ok(if outputs.is_empty() { vec![LogOutput::Stderr] } else { outputs })
}

/// Parses the JSON of etcd's `--log-rotation-config-json`. As in etcd, keys are case-insensitive,
/// and unknown keys are ignored.
fn parse_rotation(text: &str) -> Parsed<LogRotation> {
    let remedy = r#"write for example {"maxsize": 100, "maxbackups": 5, "compress": true}"#;
    let object: Map<String, Value> =
        serde_json::from_str(if text.is_empty() { "{}" } else { text })
            .map_err(|_| refusal("not a JSON object", remedy))?;
    let find = |key: &str| {
        let found = object.iter().find(|(name, _)| name.eq_ignore_ascii_case(key));
        found.map(|(_, value)| value).filter(|value| !value.is_null())
    };
    // A limit of 0 counts as not set.
    let limit = |key: &str| {
        let Some(value) = find(key) else { return Ok(None) };
        match value.as_u64() {
            Some(0) => Ok(None),
            Some(number) => Ok(Some(number)),
            None => Err(refusal(format!("{key} is not a whole number"), remedy)),
        }
    };
    let flag = |key: &str| {
        let Some(value) = find(key) else { return Ok(false) };
        value.as_bool().ok_or_else(|| refusal(format!("{key} is neither true nor false"), remedy))
    };
    Ok(LogRotation {
        bytes_max: limit("maxsize")?.unwrap_or(ROTATED_AT_MIB).saturating_mul(1 << 20),
        age_max: limit("maxage")?.map(|days| Duration::from_secs(days.saturating_mul(DAY_SECONDS))),
        files_max: limit("maxbackups")?.and_then(|files| usize::try_from(files).ok()),
        compress: flag("compress")?,
    })
}
