//! Collects the variables that the process environment and the settings file set, and matches them
//! with the rows of the table, which lists every `METASTORE_` variable. Problems are recorded as
//! *findings*, which are errors or warnings. `read.rs` parses the values afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::check::suspects;
use super::effective::{ConfigStyle, Effective, EffectiveValues, EtcdSpelling, ValueSource};
use super::etcd::entry::Entry;
use super::etcd::flags;
use super::etcd::merge::Merge;
use super::file::lines::{self, Lines};
use super::finding::{Finding, Findings};
use super::settings::auth::{ALLOW_NONE_AUTHENTICATION, ALLOW_UNAUTHENTICATED};
use super::table::flags::{ETCD_PREFIX, Flag};
use super::table::unknown::{self, Verdict};
use super::table::{DATA_DIR, ENV_FILE};
use super::value::{parse, urls};
use super::variable::Variable;

/// The value of a variable in the process environment or in the settings file.
struct GivenValue {
    /// `None` if the value is not UTF-8.
    text: Option<String>,
    source: ValueSource,
}

/// The given variables, by name.
type AllGiven = BTreeMap<String, GivenValue>;

/// Every release of the Helm chart sets these variables, so together they identify one of its pods.
const CHART_VARIABLES: [&str; 4] = [
    "METASTORE_ADMIN_SOCKET",
    DATA_DIR,
    "METASTORE_LISTEN_CLIENT_URLS",
    "METASTORE_SIDECAR_LISTEN",
];

/// A ConfigMap that was written for another chart may set these variables. A pod does not read
/// them, so there they cause only a warning.
const TOLERATED_IN_PODS: [&str; 2] = ["ETCD_PROXY", "ETCD_START_FROM_SNAPSHOT"];

const ROOT_PASSWORD: [&str; 2] = ["METASTORE_ROOT_PASSWORD", "METASTORE_ROOT_PASSWORD_FILE"];

/// The variables that have been read so far, and the findings about them.
#[derive(Default)]
pub(crate) struct Given {
    variables: AllGiven,
    pub(crate) settings_file: Lines,
    pub(crate) findings: Findings,
    /// Findings that become errors if core would create an empty store.
    pub(crate) suspicious: Vec<Finding>,
    /// The names under which root's password, or its file, is set to nothing.
    empty_root_passwords: BTreeSet<String>,
    pub is_in_kubernetes: bool,
}

/// The result of [`Given::merge`].
pub(crate) struct Merged {
    /// The values that were set, by their names in the table. No defaults are added yet.
    pub(crate) known: EffectiveValues,
    pub(crate) config_style: ConfigStyle,
    /// etcd's `--wal-dir`.
    pub(crate) etcd_wal_dir: Option<PathBuf>,
}

impl Given {
    /// Takes the variables whose names begin with `METASTORE_` or `ETCD_`.
    pub(crate) fn of_process(vars: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let mut given = Self::default();
        for (name, text) in vars {
            let name = name.to_string_lossy().into_owned();
            // kubelet sets this variable in every container.
            given.is_in_kubernetes |= name == "KUBERNETES_SERVICE_HOST" && !text.is_empty();
            if let Some(finding) = suspects::of_spelling(&name) {
                given.suspicious.push(finding);
            }
            given.add(name, text.into_string().ok(), ValueSource::Process);
        }
        given
    }

    /// Adds the variables of the settings file, if METASTORE_ENV_FILE names one.
    pub(crate) fn read_settings_file(&mut self, read_file: impl Fn(&Path) -> io::Result<String>) {
        let Some(GivenValue { text: Some(path), .. }) = self.variables.get(ENV_FILE) else {
            return;
        };
        let path = Path::new(path);
        self.settings_file = lines::read(path, read_file(path), &mut self.findings);
        let in_file = std::mem::take(&mut self.settings_file.variables);
        self.add_lines(in_file.into_iter().map(|(name, (_line_number, text))| (name, text)));
    }

    /// Adds names and values of the settings file. The process environment overrides them.
    pub(crate) fn add_lines(&mut self, lines: impl IntoIterator<Item = (String, String)>) {
        for (name, text) in lines {
            self.add(name, Some(text), ValueSource::EnvFile);
        }
    }

    /// Adds a variable unless it is another program's, empty, or set already.
    fn add(&mut self, name: String, text: Option<String>, source: ValueSource) {
        let text = text.map(|text| {
            if row_of(&name).is_some_and(Variable::is_secret) {
                // Spaces belong to a password. The line break that `echo` leaves in a Secret does
                // not.
                text.trim_end_matches(['\r', '\n']).to_owned()
            } else {
                text.trim().to_owned()
            }
        });
        if text.as_deref() == Some("") {
            if row_of(&name).is_some_and(|row| ROOT_PASSWORD.contains(&row.name)) {
                self.empty_root_passwords.insert(name);
            }
        } else if lines::has_known_prefix(&name) {
            self.variables.entry(name).or_insert(GivenValue { text, source });
        }
    }

    /// An empty password usually comes from an unset shell variable, or an empty key in a Secret.
    /// Unless another variable gives the password, ignoring it would leave auth off.
    fn refuse_empty_root_passwords(&mut self, known: &EffectiveValues) {
        if ROOT_PASSWORD.iter().any(|name| known.contains_key(name)) {
            return;
        }
        let is_pod = self.is_pod_of_the_chart();
        for name in std::mem::take(&mut self.empty_root_passwords) {
            if is_pod && name.starts_with(ETCD_PREFIX) {
                continue;
            }
            let reason = "it is empty, so it does not turn auth on";
            self.findings.error(|| Finding::of_name(name, reason, "give it a value, or remove it"));
        }
    }

    /// Matches the `METASTORE_` variables with the table, and merges them with etcd's flags,
    /// `ETCD_` variables and YAML file. `read_file` reads the YAML file.
    pub(crate) fn merge(
        &mut self,
        arguments: &[OsString],
        read_file: impl Fn(&Path) -> io::Result<String>,
    ) -> Merged {
        let etcd_flags =
            (!arguments.is_empty()).then(|| flags::read(arguments, &mut self.findings));
        let etcd_variables = self.take_etcd_variables();
        let mut known = self.classify_variables();
        let mut etcd_wal_dir = None;
        // What the merge learns about the YAML file joins what is known about the settings file.
        let merge = Merge {
            known: &mut known,
            findings: &mut self.findings,
            refused: &mut self.settings_file.reported_invalid,
            lacks_data_dir: &mut self.settings_file.lacks_data_dir,
            wal_dir: &mut etcd_wal_dir,
        };
        let config_style = merge.run(etcd_flags, etcd_variables, read_file);
        self.refuse_empty_root_passwords(&known);
        Merged { known, config_style, etcd_wal_dir }
    }

    /// Where the variable with exactly this name is set. etcd's spellings of it do not count.
    pub(crate) fn source_of(&self, name: &str) -> Option<ValueSource> {
        self.variables.get(name).map(|it| it.source)
    }

    /// Whether this process runs in a pod of metastore's Helm chart. Such a pod ignores `ETCD_`
    /// variables. The chart has already translated those in its values. Any others come from a
    /// ConfigMap or a Secret that was written for another chart, with that chart's paths and
    /// members.
    fn is_pod_of_the_chart(&self) -> bool {
        let is_set = |name: &str| self.variables.contains_key(name);
        is_set("METASTORE_STATEFUL_SET")
            || (self.is_in_kubernetes && CHART_VARIABLES.into_iter().all(is_set))
    }

    /// Removes the `ETCD_` variables that correspond to etcd's flags from `variables`, and returns
    /// them.
    fn take_etcd_variables(&mut self) -> Vec<Entry> {
        let is_pod = self.is_pod_of_the_chart();
        let mut entries = Vec::new();
        for (name, value) in std::mem::take(&mut self.variables) {
            let is_read = !is_pod || is_retention_of_zero(&name, &value);
            let flag = if is_read { Flag::of_etcd_variable(&name) } else { None };
            let Some(flag) = flag else {
                self.variables.insert(name, value);
                continue;
            };
            let syntax_error = self.settings_file.errors_if_used.remove(&name);
            let written = EtcdSpelling::named(name);
            // An error in the file does not count if the process environment overrides that line.
            let text = match syntax_error {
                Some(error) if value.source == ValueSource::EnvFile => Err(error),
                _ => value.text.ok_or_else(|| written.not_utf8()),
            };
            entries.push(Entry { flag, text, source: value.source, written });
        }
        entries
    }

    /// Returns the given variables that are in the table, and reports all other given variables.
    fn classify_variables(&mut self) -> EffectiveValues {
        let mut known = EffectiveValues::new();
        let is_pod = self.is_pod_of_the_chart();
        let has_peers = has_peers(&self.variables);
        for (name, value) in &self.variables {
            let is_alias = name == ALLOW_NONE_AUTHENTICATION;
            if is_alias && self.variables.contains_key(ALLOW_UNAUTHENTICATED) {
                continue;
            }
            if let Some(row) = Variable::find(if is_alias { ALLOW_UNAUTHENTICATED } else { name }) {
                if let Some(text) = &value.text {
                    let written = is_alias.then(|| EtcdSpelling::named(name.clone()));
                    let effective = Effective::new(row, text.clone(), value.source);
                    known.insert(row.name, Effective { written, ..effective });
                } else {
                    let reason = "the value is not valid UTF-8";
                    self.findings.error(|| Finding::of_name(row.name, reason, "write it in UTF-8"));
                    // This list also receives variables that are not in the settings file.
                    self.settings_file.reported_invalid.push(row.name);
                }
                continue;
            }
            if let Some(finding) = suspects::of_unread(name, self.variables.contains_key(DATA_DIR))
            {
                self.suspicious.push(finding);
                continue;
            }

            let text = value.text.as_deref().unwrap_or_default();
            let is_tolerated = is_pod && TOLERATED_IN_PODS.contains(&name.as_str());
            match judge_unknown(name, text, &self.variables, has_peers) {
                Verdict::Silence => {}
                Verdict::Warning(warning) => self.findings.warning(warning),
                Verdict::Discovery(finding) => self.findings.of_discovery.push(finding),
                Verdict::ConfigError(error) if is_tolerated => self.findings.warning(error),
                Verdict::ConfigError(error) => self.findings.error(|| error),
            }
        }
        known
    }
}

/// Even a pod of the chart reads this `ETCD_` variable, because ignoring it would delete history.
fn is_retention_of_zero(name: &str, value: &GivenValue) -> bool {
    let is_zero = |text: &str| parse::retained_time(text).is_ok_and(|time| time.is_zero());
    name == "ETCD_AUTO_COMPACTION_RETENTION" && value.text.as_deref().is_some_and(is_zero)
}

/// Decides how to report a given variable that is not in the table. It is an error if ignoring it
/// would drop other members, a password or TLS.
fn judge_unknown(name: &str, text: &str, given: &AllGiven, has_peers: bool) -> Verdict {
    let is_set = |name: &str| given.contains_key(name);
    let unsafe_to_drop = unknown::unread_cluster(name, text, is_set)
        .or_else(|| unknown::unread_password(name, is_set))
        .or_else(|| unknown::unread_tls(name, text, has_peers, is_set));
    match unsafe_to_drop {
        Some(error) => Verdict::ConfigError(error),
        None => unknown::classify(name, text),
    }
}

/// Whether METASTORE_INITIAL_CLUSTER lists other members.
fn has_peers(given: &AllGiven) -> bool {
    let list = given.get("METASTORE_INITIAL_CLUSTER").and_then(|it| it.text.as_deref());
    list.is_some_and(|list| urls::cluster(list).is_ok_and(|members| members.len() > 1))
}

/// The row of the table for one of metastore's or etcd's variables.
fn row_of(name: &str) -> Option<&'static Variable> {
    Variable::find(name).or_else(|| Flag::of_etcd_variable(name)?.variable())
}
