//! Rewrites messages to use the operator's spelling of each setting. The code writes messages with
//! `METASTORE_` names. If the program was started with etcd's flags, for example,
//! `METASTORE_DATA_DIR` is shown as `--data-dir`.

use super::sections::Settings;
use crate::effective::{ConfigStyle, Effective};
use crate::finding::Finding;
use crate::table::PREFIX;
use crate::table::flags::{ETCD_PREFIX, Flag, key_of};

impl Settings {
    /// The finding, with each setting named as the operator wrote it or would write it.
    pub fn respelled(&self, finding: Finding) -> Finding {
        let label = |effective: &Effective| match &effective.written {
            Some(written) => Some(written.to_string()),
            None => self.spelling(effective),
        };
        let variable_label = self.effective_of(&finding.variable).and_then(label);
        Finding {
            written_as: finding.written_as.or(variable_label),
            reason: self.respell_variables(&finding.reason),
            remedy: self.respell_variables(&finding.remedy),
            ..finding
        }
    }

    /// The text, with each variable of the table named as the operator wrote it or would write it.
    pub fn respell_variables(&self, text: &str) -> String {
        let mut reworded = String::new();
        let mut rest = text;
        while let Some(start) = rest.find(PREFIX) {
            let (before, from) = rest.split_at(start);
            let end = from.find(|it: char| !it.is_ascii_uppercase() && it != '_');
            let (name, after) = from.split_at(end.unwrap_or(from.len()));
            let spelling = self.effective_of(name).and_then(|it| self.spelling(it));
            reworded.extend([before, spelling.as_deref().unwrap_or(name)]);
            rest = after;
        }
        reworded + rest
    }

    fn effective_of(&self, name: &str) -> Option<&Effective> {
        self.effective.iter().find(|it| it.variable.name == name)
    }

    /// Returns the name under which the setting was given or, if it is not set, its name in the
    /// style that configured the program. Returns `None` if the `METASTORE_` name is the right one.
    fn spelling(&self, effective: &Effective) -> Option<String> {
        if let Some(written) = &effective.written {
            return Some(written.name.clone());
        }
        if effective.source.is_given() {
            return None;
        }
        let flag = Flag::of_variable(effective.variable)?;
        match self.config_style {
            ConfigStyle::Own => None,
            ConfigStyle::Flags => Some(format!("--{}", flag.name)),
            ConfigStyle::Variables => Some(flag.with_prefix(ETCD_PREFIX)),
            ConfigStyle::Yaml => Some(key_of(flag)),
        }
    }
}
