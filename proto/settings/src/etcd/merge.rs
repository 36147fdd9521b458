//! Merges etcd's flags, `ETCD_` variables and YAML keys with the `METASTORE_` variables.
//!
//! Among etcd's sources, etcd's rules apply: a YAML file disables flags and `ETCD_` variables, and
//! giving a setting both as a flag and as a variable is an error. A `METASTORE_` variable overrides
//! everything except a flag.

use std::io;
use std::path::{Path, PathBuf};

use super::entry::Entry;
use super::yaml;
use crate::effective::{ConfigStyle, Effective, EffectiveValues, ValueSource};
use crate::finding::{Finding, Findings};
use crate::table::flags::ETCD_PREFIX;
use crate::table::unknown::{self, Verdict};
use crate::table::{CONFIG_FILE, DATA_DIR, TABLE};
use crate::variable::Variable;

/// Adds etcd's settings to the `METASTORE_` variables that are known already.
pub(crate) struct Merge<'m> {
    pub(crate) known: &'m mut EffectiveValues,
    pub(crate) findings: &'m mut Findings,
    /// The names of the `METASTORE_` variables whose value cannot be read.
    pub(crate) refused: &'m mut Vec<&'static str>,
    /// The finding to report if nothing else sets the data directory. It is set if the YAML file is
    /// empty, because the file may have lost its `data-dir`.
    pub(crate) lacks_data_dir: &'m mut Option<Finding>,
    /// etcd's `--wal-dir`.
    pub(crate) wal_dir: &'m mut Option<PathBuf>,
}

impl Merge<'_> {
    /// Performs the merge, and returns how the program was configured, which selects its defaults.
    /// `flags` is `None` if there is no command line. `read_file` reads the YAML file.
    pub(crate) fn run(
        mut self,
        flags: Option<Vec<Entry>>,
        variables: Vec<Entry>,
        read_file: impl Fn(&Path) -> io::Result<String>,
    ) -> ConfigStyle {
        let config_style = self.style_without_file(flags.as_deref(), &variables);

        let is_config_file = |entry: &Entry| entry.flag.name == "config-file";
        let (paths, entries): (Vec<_>, Vec<_>) =
            variables.into_iter().chain(flags.into_iter().flatten()).partition(is_config_file);
        // The reversal adds `--config-file` first, and `ETCD_CONFIG_FILE` does not replace an
        // existing value. As in etcd, giving both is not an error.
        for entry in paths.into_iter().rev() {
            self.add(entry, config_style);
        }
        let Some(config_file) = self.known.get(CONFIG_FILE).cloned() else {
            for entry in self.resolve_conflicts(entries) {
                self.add(entry, config_style);
            }
            return config_style;
        };

        let config_style = self.style_with_file(config_style);
        let content = read_file(Path::new(config_file.text()));
        self.add_config_file(&config_file, content, entries, config_style);
        config_style
    }

    /// Decides whether etcd's defaults or metastore's own apply, if there is no YAML file.
    fn style_without_file(&self, flags: Option<&[Entry]>, variables: &[Entry]) -> ConfigStyle {
        // A variable that metastore ignores must not select etcd's defaults, which would move the
        // data directory and turn compaction off.
        let has_supported_variable = variables.iter().any(|entry| entry.flag.variable().is_some());
        // If METASTORE_DATA_DIR is set, `ETCD_` variables do not select etcd's defaults either, so
        // that a stray variable does not change the defaults of an installation of metastore.
        if flags.is_some() {
            ConfigStyle::Flags
        } else if has_supported_variable && !self.known.contains_key(DATA_DIR) {
            ConfigStyle::Variables
        } else {
            ConfigStyle::Own
        }
    }

    /// Decides the same if there is a YAML file. Like the `ETCD_` variables, the file does not
    /// select etcd's defaults if METASTORE_DATA_DIR is set.
    fn style_with_file(&self, style_without_file: ConfigStyle) -> ConfigStyle {
        let keeps_own_defaults =
            style_without_file == ConfigStyle::Own && self.known.contains_key(DATA_DIR);
        if keeps_own_defaults { ConfigStyle::Own } else { ConfigStyle::Yaml }
    }

    /// Adds the keys of the YAML file. `entries` contains the flags and the `ETCD_` variables.
    fn add_config_file(
        &mut self,
        config_file: &Effective,
        content: io::Result<String>,
        entries: Vec<Entry>,
        config_style: ConfigStyle,
    ) {
        // The file disables all other entries except the root password, which Bitnami's image also
        // reads when there is a file.
        let (kept, silenced): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| entry.flag.is_bitnami_root_password());
        for entry in silenced {
            let reason = "it has no effect beside a configuration file, as in etcd";
            self.findings.warning(entry.written.finding(reason, "move it into the file"));
        }

        let path = Path::new(config_file.text());
        let refuse = |reason, remedy: &str| config_file.finding(reason, remedy);
        let keys = yaml::read(path, content, refuse, self.findings);
        match &keys {
            // The file is invalid, and might have set any variable. All unset variables count as
            // invalid, so that no further finding is based on their defaults.
            None => {
                let unset = TABLE.iter().filter(|row| !self.known.contains_key(row.name));
                self.refused.extend(unset.map(|row| row.name));
            }
            Some(keys) if keys.iter().all(Entry::is_blank) => {
                *self.lacks_data_dir =
                    Some(config_file.finding("it sets nothing", "set data-dir in it"));
            }
            Some(keys) => self.warn_of_blank_data_dir(keys),
        }
        for entry in keys.unwrap_or_default().into_iter().chain(kept) {
            self.add(entry, config_style);
        }
    }

    /// Warns of an empty `data-dir` key, which a template may have failed to fill in. It is not an
    /// error, because etcd's sample file contains such a line.
    fn warn_of_blank_data_dir(&mut self, keys: &[Entry]) {
        let blank = keys.iter().find(|it| it.flag.name == "data-dir" && it.is_blank());
        if let Some(entry) = blank
            && !self.known.contains_key(DATA_DIR)
        {
            let reason = "it is empty, so the default directory applies";
            self.findings.warning(entry.written.finding(reason, "write the path of a directory"));
        }
    }

    /// Drops each variable whose setting is also given as a flag, and reports an error for it. If
    /// only one of the two has the prefix `experimental`, etcd treats them as different settings,
    /// so this reports only a warning.
    fn resolve_conflicts(&mut self, entries: Vec<Entry>) -> Vec<Entry> {
        let (flags, variables): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| entry.source == ValueSource::Flag);
        let is_experimental =
            |entry: &Entry| entry.written.name.to_ascii_lowercase().contains("experimental");
        let mut kept = Vec::new();
        for variable in variables {
            let Some(flag) = flags.iter().find(|it| it.flag == variable.flag) else {
                kept.push(variable);
                continue;
            };
            let finding =
                |reason: String| variable.written.finding(reason, "remove one of the two");
            if is_experimental(flag) == is_experimental(&variable) {
                let reason =
                    format!("conflicting environment variable is shadowed by {}", flag.written);
                self.findings.error(|| finding(reason));
            } else {
                self.findings.warning(finding(format!("{} overrides it", flag.written)));
            }
        }
        kept.extend(flags);
        kept
    }

    /// Adds the entry to `known`, unless it is blank or overridden. If the setting already has a
    /// value, only a flag replaces that value.
    fn add(&mut self, entry: Entry, config_style: ConfigStyle) {
        if entry.is_blank() {
            return;
        }
        let Some(row) = entry.flag.variable() else { return self.report_unsupported(&entry) };
        if let Some(existing) = find_same_setting(self.known, &entry, row) {
            if let Some(warning) = override_warning(existing, &entry, row) {
                self.findings.warning(warning);
            }
            if entry.source != ValueSource::Flag {
                return;
            }
        }

        // Beside metastore's own settings, `ETCD_FORCE_NEW_CLUSTER` is probably left from etcd.
        // Obeying it would split a running cluster.
        if config_style == ConfigStyle::Own && entry.flag.name == "force-new-cluster" {
            let reason = format!("beside {DATA_DIR} it has no effect: it would split a cluster");
            let remedy = format!("remove it, or set {}", row.name);
            return self.findings.warning(entry.written.finding(reason, remedy));
        }
        match entry.text {
            Ok(text) => {
                let given = Effective::new(row, text, entry.source);
                self.known.insert(row.name, Effective { written: Some(entry.written), ..given });
            }
            Err(error) => {
                self.refused.push(row.name);
                self.findings.error(|| error);
            }
        }
    }

    /// Reports a setting that metastore does not have.
    fn report_unsupported(&mut self, entry: &Entry) {
        let text = entry.text.as_deref().unwrap_or_default();
        if entry.flag.name == "wal-dir" && !text.is_empty() {
            *self.wal_dir = Some(text.into());
        }
        let as_written = |it: Finding| entry.written.finding(it.reason, it.remedy);
        match unknown::classify(&entry.flag.with_prefix(ETCD_PREFIX), text) {
            Verdict::Silence => {}
            Verdict::Warning(warning) => self.findings.warning(as_written(warning)),
            Verdict::Discovery(finding) => self.findings.of_discovery.push(as_written(finding)),
            Verdict::ConfigError(error) => self.findings.error(|| as_written(error)),
        }
    }
}

/// Returns the value that the setting of `entry` already has. `row` is the entry's variable.
fn find_same_setting<'k>(
    known: &'k EffectiveValues,
    entry: &Entry,
    row: &Variable,
) -> Option<&'k Effective> {
    known.values().find(|existing| {
        if entry.flag.is_bitnami_root_password() {
            // The password and its file are one setting. Only a `METASTORE_` variable counts here.
            existing.variable.name.contains("ROOT_PASSWORD") && is_from_metastore_variable(existing)
        } else {
            existing.variable == row
        }
    })
}

/// Warns of the value that is overridden when a setting is given twice with different values.
fn override_warning(existing: &Effective, entry: &Entry, row: &Variable) -> Option<Finding> {
    if entry.text.as_ref().is_ok_and(|text| text == existing.text()) {
        return None;
    }
    let remedy = "remove one of the two";
    if entry.source != ValueSource::Flag {
        Some(entry.written.finding(format!("{} overrides it", existing.name()), remedy))
    } else if is_from_metastore_variable(existing) {
        Some(Finding::of_name(row.name, format!("{} overrides it", entry.written), remedy))
    } else {
        None
    }
}

/// Only a value from one of etcd's sources records how its setting was `written`.
fn is_from_metastore_variable(value: &Effective) -> bool {
    value.written.is_none()
}
