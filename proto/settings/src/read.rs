//! Reads the flags, the environment variables and the files of a process, and produces the settings
//! together with all errors and warnings. [`Input::review`] is the entry point.
//!
//! "The table" is [`TABLE`], which lists every `METASTORE_` variable. etcd's flags, `ETCD_`
//! variables and YAML keys are other spellings of those variables.
//!
//! A variable passes through three forms. It is *given* if the environment or the settings file
//! sets it, under any name with one of the two prefixes. It is *known* once it is matched with a
//! row of the table. Finally it becomes one of the [`Fields`], from which [`Settings`] are parsed.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::check::advice;
use super::check::first_start;
use super::check::rules;
use super::check::suspects;
use super::effective::{ConfigStyle, Effective, EffectiveValues, EtcdSpelling, ValueSource};
use super::etcd::entry::Entry;
use super::etcd::merge::Merge;
use super::etcd::{defaults, flags};
use super::file::lines::{self, Lines};
use super::finding::{ConfigError, Finding, Findings, Warning};
use super::settings::{Settings, Suspects};
use super::table::flags::{ETCD_PREFIX, Flag};
use super::table::unknown::{self, Verdict};
use super::table::{
    CONFIG_FILE, DATA_DIR, DEFAULT_DATA_DIR, ENV_FILE, Fields, PREFIX, TABLE, Texts,
};
use super::value::urls;
use super::variable::Variable;

/// Settings, errors and warnings of an environment.
#[derive(Debug)]
pub struct Review {
    /// The effective settings. Each invalid variable is replaced by its default, so a program must
    /// not run with these unless `errors` is empty.
    pub settings: Settings,
    pub errors: Vec<ConfigError>,
    pub warnings: Vec<Warning>,
}

impl Review {
    /// The settings and their warnings, or the errors.
    pub fn into_result(self) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
        if self.errors.is_empty() { Ok((self.settings, self.warnings)) } else { Err(self.errors) }
    }
}

/// What either process was started with. It has no `Debug`, because a value may be a secret.
#[derive(Default)]
pub struct Input {
    /// etcd's flags, with their values.
    pub flags: Vec<OsString>,
    /// The process environment.
    pub vars: Vec<(OsString, OsString)>,
    /// If set, these names and values are used instead of the settings file. The sidecar sends them
    /// to core for a reload.
    pub lines: Option<Vec<(String, String)>>,
}

impl Input {
    /// `read_file` reads the settings file and the YAML file. An empty value counts as not set.
    /// Passwords and the values of unknown settings are never part of a finding.
    pub fn review(self, read_file: impl Fn(&Path) -> io::Result<String>) -> Review {
        let mut environment = Environment::of_process(self.vars);
        if let Some(lines) = self.lines {
            environment.add_lines(lines);
        } else if let Some(GivenValue { text: Some(path), .. }) = environment.given.get(ENV_FILE) {
            let path = Path::new(path);
            environment.settings_file =
                lines::read(path, read_file(path), &mut environment.findings);
            let variables = std::mem::take(&mut environment.settings_file.variables);
            environment.add_lines(variables.into_iter().map(|(name, (_, text))| (name, text)));
        }

        let flags =
            (!self.flags.is_empty()).then(|| flags::read(&self.flags, &mut environment.findings));
        let variables = environment.take_etcd_variables();
        let mut known = environment.classify_variables();
        let mut wal_dir = None;
        let merge = Merge {
            known: &mut known,
            findings: &mut environment.findings,
            refused: &mut environment.settings_file.reported_invalid,
            lacks_data_dir: &mut environment.settings_file.lacks_data_dir,
            wal_dir: &mut wal_dir,
        };
        let config_style = merge.run(flags, variables, read_file);

        let fields_without_defaults = fields_of(&known);
        defaults::add(&mut known, &fields_without_defaults, config_style);
        let mut review = environment.into_review(&known, config_style);
        review.settings.etcd_wal_dir = wal_dir;
        review
    }
}

/// [`Input::review`] of an environment without flags.
pub fn review(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    file: impl Fn(&Path) -> io::Result<String>,
) -> Review {
    Input { vars: vars.into_iter().collect(), ..Input::default() }.review(file)
}

/// The settings and their warnings, or the errors. The arguments are those of [`review`].
pub fn read(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    file: impl Fn(&Path) -> io::Result<String>,
) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
    review(vars, file).into_result()
}

/// Like [`read`], but `lines` replaces the settings file, and no other file is read.
pub fn read_with(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    lines: impl IntoIterator<Item = (String, String)>,
) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
    let vars = vars.into_iter().collect();
    let lines = Some(lines.into_iter().collect());
    let input = Input { flags: Vec::new(), vars, lines };
    input.review(|_| Err(io::ErrorKind::NotFound.into())).into_result()
}

/// Assigns each name and value to its field of [`Fields`], with the crate `envy`.
pub(super) fn fields_from_texts(texts: impl Iterator<Item = (String, String)>) -> Fields {
    let texts: Texts =
        envy::prefixed(PREFIX).from_iter(texts).expect("a struct of optional texts takes any");
    Fields::from(texts)
}

fn fields_of(known: &EffectiveValues) -> Fields {
    fields_from_texts(known.iter().map(|(name, it)| ((*name).to_owned(), it.text.clone())))
}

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

/// Pods of older releases start with these variables set, so in a pod they cause only a warning.
const TOLERATED_IN_PODS: [&str; 2] = ["ETCD_PROXY", "ETCD_START_FROM_SNAPSHOT"];

/// What has been read so far.
#[derive(Default)]
struct Environment {
    given: AllGiven,
    settings_file: Lines,
    findings: Findings,
    /// Findings that become errors if core would create an empty store.
    suspicious: Vec<Finding>,
    is_in_kubernetes: bool,
}

impl Environment {
    /// Takes the variables whose names begin with `METASTORE_` or `ETCD_`.
    fn of_process(vars: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let mut environment = Self::default();
        for (name, text) in vars {
            let name = name.to_string_lossy().into_owned();
            environment.is_in_kubernetes |= name == "KUBERNETES_SERVICE_HOST";
            if let Some(finding) = suspects::of_spelling(&name) {
                environment.suspicious.push(finding);
            }
            // An empty password usually comes from an unset shell variable, or an empty key in a
            // Secret.
            if text.is_empty() && is_secret(&name) {
                let reason = "it is empty, so it does not turn auth on";
                let remedy = "give it a password, or remove it";
                environment.findings.warning(Finding::of_name(name.clone(), reason, remedy));
            }
            add_given(&mut environment.given, name, text.into_string().ok(), ValueSource::Process);
        }
        environment
    }

    fn add_lines(&mut self, lines: impl IntoIterator<Item = (String, String)>) {
        for (name, text) in lines {
            add_given(&mut self.given, name, Some(text), ValueSource::EnvFile);
        }
    }

    /// Whether this process runs in a pod of metastore's Helm chart. Such a pod ignores `ETCD_`
    /// variables. The chart has already translated those in its values. Any others come from a
    /// ConfigMap or a Secret that was written for another chart, with that chart's paths and
    /// members.
    fn is_pod_of_the_chart(&self) -> bool {
        let is_set = |name: &str| self.given.contains_key(name);
        is_set("METASTORE_STATEFUL_SET")
            || (self.is_in_kubernetes && CHART_VARIABLES.into_iter().all(is_set))
    }

    /// Removes the `ETCD_` variables that correspond to etcd's flags from `given`, and returns
    /// them.
    fn take_etcd_variables(&mut self) -> Vec<Entry> {
        if self.is_pod_of_the_chart() {
            return Vec::new();
        }
        let mut entries = Vec::new();
        for (name, value) in std::mem::take(&mut self.given) {
            let Some(flag) = Flag::of_etcd_variable(&name) else {
                self.given.insert(name, value);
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

    /// Parses the merged variables in `known`, applies the rules, and collects all findings.
    fn into_review(mut self, known: &EffectiveValues, config_style: ConfigStyle) -> Review {
        let effective = TABLE.iter().map(|row| {
            let default = || Effective::new(row, row.default.to_owned(), ValueSource::Default);
            known.get(row.name).cloned().unwrap_or_else(default)
        });
        let fields = fields_of(known);
        let mut value_errors = Vec::new();
        let mut settings =
            Settings::parse(&fields, effective.collect(), config_style, &mut value_errors);

        // An invalid variable has been replaced by its default. Further findings about it would
        // describe that default and mislead, so they are suppressed.
        let mut invalid: Vec<_> =
            self.settings_file.reported_invalid.iter().map(|&it| it.to_owned()).collect();
        invalid.extend(value_errors.iter().map(|it| it.variable.clone()));
        value_errors.extend(rules::errors(&fields, &settings, &invalid));
        // A variable that breaks a rule counts as invalid too, from here on.
        invalid.extend(value_errors.iter().map(|it| it.variable.clone()));
        let is_about_valid = |warning: &Warning| {
            !invalid.iter().any(|name| warning.variable == *name || warning.reason.contains(name))
        };

        self.suspicious.extend(suspects::of_values(&settings));
        settings.suspects = self.finish_suspects(&settings, is_about_valid);
        settings.suspects.other_data_dir = self.other_data_dir(known);
        let first_start_warnings = self.finish_first_start(&fields, &mut settings, &invalid);

        let tolerated: Vec<_> = value_errors
            .extract_if(.., |it| tolerates_invalid_value(&it.variable, &settings))
            .collect();
        for error in value_errors {
            self.findings.error(|| settings.respelled(error));
        }
        let (errors, mut warnings) = self.findings.finish();

        warnings.extend(settings.suspects.findings.iter().cloned());
        warnings.extend(first_start_warnings);
        let advice = advice::warnings(&fields, &settings).into_iter().filter(is_about_valid);
        let without_effect =
            |it: ConfigError| Warning { reason: it.reason + ", so it has no effect", ..it };
        let others = advice.chain(tolerated.into_iter().map(without_effect));
        warnings.extend(others.map(|warning| settings.respelled(warning)));
        Review { settings, errors, warnings }
    }

    /// Records in `settings.suspects` the findings that stop only a first start. Returns the same
    /// findings as warnings, followed by any warnings about the member's name and the cluster
    /// token.
    fn finish_first_start(
        &mut self,
        fields: &Fields,
        settings: &mut Settings,
        invalid: &[String],
    ) -> Vec<Warning> {
        let is_valid = |name: &str| !invalid.iter().any(|it| it == name);
        let of_discovery = std::mem::take(&mut self.findings.of_discovery);
        let mut warnings = Vec::new();
        if is_valid(fields.name.variable.name)
            && is_valid(fields.initial_advertise_peer_urls.variable.name)
        {
            let is_listed = fields.initial_cluster.is_given() || fields.discovery_srv.is_given();
            let obstacles = if is_listed {
                // Another setting lists the members, so discovery is not needed for a first start.
                warnings.extend(of_discovery);
                first_start::findings(fields, settings, Vec::new())
            } else {
                first_start::findings(fields, settings, of_discovery)
            };
            warnings.extend(obstacles.all.iter().cloned());
            settings.suspects.of_first_start = obstacles.all;
            settings.suspects.of_restored = obstacles.of_restored;
        } else {
            warnings.extend(of_discovery);
        }

        let of_name = suspects::of_name(settings).filter(|it| is_valid(&it.variable));
        let of_token = suspects::of_token(settings).filter(|it| is_valid(&it.variable));
        if settings.is_etcd_default(DATA_DIR) {
            settings.suspects.of_name.clone_from(&of_name);
        }
        warnings.into_iter().chain(of_name).chain(of_token).collect()
    }

    /// Collects the signs that the data directory may not be the intended one. `check/stores.rs`
    /// later compares them with the disk.
    fn finish_suspects(
        &mut self,
        settings: &Settings,
        is_about_valid: impl Fn(&Finding) -> bool,
    ) -> Suspects {
        let data_dir = settings.effective.iter().find(|it| it.variable.name == DATA_DIR);
        let source = data_dir.map_or(ValueSource::Default, |it| it.source);
        let is_data_dir_set = source.is_given() || source == ValueSource::Installation;
        let lack = if is_data_dir_set { None } else { self.settings_file.lacks_data_dir.take() };
        let findings = self.suspicious.drain(..).chain(lack).filter(is_about_valid).collect();

        let is_in_file =
            data_dir.is_some_and(|it| it.source == ValueSource::EnvFile && it.written.is_none());
        let is_data_dir_unknown = self.settings_file.reported_invalid.contains(&DATA_DIR);
        let depends_on_file = source == ValueSource::Default || is_in_file || is_data_dir_unknown;
        if !depends_on_file {
            return Suspects { findings, ..Suspects::default() };
        }

        // An older release may have read another directory from the same settings file.
        let legacy = match self.settings_file.legacy_data_dir.as_deref() {
            Some(text) if source != ValueSource::Process => {
                Some(PathBuf::from(if text.is_empty() { default_data_dir() } else { text }))
            }
            _ => None,
        };
        let legacy_data_dir =
            legacy.filter(|it| is_data_dir_unknown || *it != settings.member.data_dir);
        Suspects { findings, legacy_data_dir, is_data_dir_unknown, ..Suspects::default() }
    }

    /// Returns the directory in which the store would be if the data directory has changed by
    /// accident. That happens when an upgrade gives effect to settings that older releases ignored,
    /// or when the last of etcd's settings is removed. Returns `None` if the operator has chosen
    /// the directory knowingly.
    fn other_data_dir(&self, known: &EffectiveValues) -> Option<PathBuf> {
        let source_of = |name| known.get(name).map_or(ValueSource::Default, |it| it.source);
        let installed = known.get(DEFAULT_DATA_DIR).map(Effective::text);
        let path = match source_of(DATA_DIR) {
            // metastore's default is in effect, so the other directory is etcd's default.
            ValueSource::Default => return Some(defaults::data_dir(known).into()),
            // Older releases refuse flags, so a flag cannot be left over from one of them.
            ValueSource::Flag | ValueSource::Installation => None,
            ValueSource::ConfigFile if source_of(CONFIG_FILE) == ValueSource::Flag => None,
            // This finds only METASTORE_DATA_DIR itself, and none of etcd's spellings.
            _ => match self.given.get(DATA_DIR).map(|it| it.source) {
                // In an older image, the image's directory overrode the one in the settings file.
                Some(ValueSource::EnvFile) => installed,
                Some(_) => None,
                // One of etcd's settings or defaults selects the directory.
                None => installed.or(Some(default_data_dir())),
            },
        };
        path.map(PathBuf::from)
    }

    /// Returns the given variables that are in the table, and reports all other given variables.
    fn classify_variables(&mut self) -> EffectiveValues {
        let mut known = EffectiveValues::new();
        let is_pod = self.is_pod_of_the_chart();
        let has_peers = has_peers(&self.given);
        for (name, value) in &self.given {
            if let Some(row) = Variable::find(name) {
                if let Some(text) = &value.text {
                    known.insert(row.name, Effective::new(row, text.clone(), value.source));
                } else {
                    let reason = "the value is not valid UTF-8";
                    self.findings.error(|| Finding::of_name(row.name, reason, "write it in UTF-8"));
                    self.settings_file.reported_invalid.push(row.name);
                }
                continue;
            }
            if let Some(finding) = suspects::of_unread(name, self.given.contains_key(DATA_DIR)) {
                self.suspicious.push(finding);
                continue;
            }

            let text = value.text.as_deref().unwrap_or_default();
            let is_tolerated = is_pod && TOLERATED_IN_PODS.contains(&name.as_str());
            match judge_unknown(name, text, &self.given, has_peers) {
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

/// Whether an invalid value in this variable causes only a warning. That is the case where etcd, or
/// an earlier release of metastore, starts with any value.
fn tolerates_invalid_value(variable: &str, settings: &Settings) -> bool {
    match variable {
        "METASTORE_METRICS" => true,
        "METASTORE_LISTEN_PEER_URLS" => !settings.expects_peers(),
        _ => {
            variable.starts_with("METASTORE_DISTRIBUTED_TRACING_")
                && !settings.traces.enable_distributed_tracing
        }
    }
}

/// Whether METASTORE_INITIAL_CLUSTER lists other members.
fn has_peers(given: &AllGiven) -> bool {
    let list = given.get("METASTORE_INITIAL_CLUSTER").and_then(|it| it.text.as_deref());
    list.is_some_and(|list| urls::cluster(list).is_ok_and(|members| members.len() > 1))
}

/// Adds a variable unless it is another program's, empty, or set already.
fn add_given(given: &mut AllGiven, name: String, text: Option<String>, source: ValueSource) {
    let text = text.map(|text| {
        if is_secret(&name) {
            // Spaces belong to a password. The line break that `echo` leaves in a Secret does not.
            text.trim_end_matches(['\r', '\n']).to_owned()
        } else {
            text.trim().to_owned()
        }
    });
    if has_prefix(&name) && text.as_deref() != Some("") {
        given.entry(name).or_insert(GivenValue { text, source });
    }
}

fn is_secret(name: &str) -> bool {
    let row = Variable::find(name).or_else(|| Flag::of_etcd_variable(name)?.variable());
    row.is_some_and(Variable::is_secret)
}

/// metastore's default data directory.
fn default_data_dir() -> &'static str {
    Variable::find(DATA_DIR).map_or("", |row| row.default)
}

fn has_prefix(name: &str) -> bool {
    name.starts_with(PREFIX) || name.starts_with(ETCD_PREFIX)
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
