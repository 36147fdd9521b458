//! From the variables of a process to settings, or to every error in them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::check::advice;
use super::check::rules;
use super::check::suspects;
use super::effective::{Effective, Source};
use super::file::lines::{self, Lines};
use super::finding::{ConfigError, Finding, Findings, Warning};
use super::settings::{Settings, Suspects};
use super::table::unknown::{self, ETCD_PREFIX, Verdict};
use super::table::{DATA_DIR, ENV_FILE, Fields, PREFIX, TABLE, Texts};
use super::value::urls;
use super::variable::Variable;

/// Settings, errors and warnings of an environment.
#[derive(Debug)]
pub struct Review {
    /// The effective settings, if there is no error. An invalid variable has its default here.
    pub settings: Settings,
    pub errors: Vec<ConfigError>,
    pub warnings: Vec<Warning>,
}

/// The settings and their warnings, or the errors. The arguments are those of [`review`].
pub fn read(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    file: impl Fn(&Path) -> io::Result<String>,
) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
    let Review { settings, errors, warnings } = review(vars, file);
    if errors.is_empty() { Ok((settings, warnings)) } else { Err(errors) }
}

/// Reads the environment of either process.
///
/// `vars` is the process environment. `file` reads the file that METASTORE_ENV_FILE names; the
/// process environment overrides it. An empty value counts as not set. Passwords and the values of
/// unknown variables are never part of a finding.
pub fn review(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    file: impl Fn(&Path) -> io::Result<String>,
) -> Review {
    let mut environment = Environment::of_process(vars);
    if let Some((Some(path), _)) = environment.given.get(ENV_FILE) {
        let path = Path::new(path);
        environment.file = lines::read(path, file(path), &mut environment.findings);
        let variables = std::mem::take(&mut environment.file.variables);
        environment.add_lines(variables.into_iter().map(|(name, (_, text))| (name, text)));
    }
    environment.into_review()
}

/// Like [`read`], but `lines` replaces the file. Core uses it for the variables that the sidecar
/// sends.
pub fn read_with(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    lines: impl IntoIterator<Item = (String, String)>,
) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
    let mut environment = Environment::of_process(vars);
    environment.add_lines(lines);
    let Review { settings, errors, warnings } = environment.into_review();
    if errors.is_empty() { Ok((settings, warnings)) } else { Err(errors) }
}

/// Assigns each name and value to its field of [`Fields`], with the crate `envy`.
pub(super) fn fields(texts: impl Iterator<Item = (String, String)>) -> Fields {
    let texts: Texts =
        envy::prefixed(PREFIX).from_iter(texts).expect("a struct of optional texts takes any");
    Fields::from(texts)
}

/// The value and the source of each given variable; the value is `None` if it is not UTF-8.
type AllGiven = BTreeMap<String, (Option<String>, Source)>;

/// The texts of variables of the table.
type Known = BTreeMap<&'static str, (String, Source)>;

/// What has been read so far.
#[derive(Default)]
struct Environment {
    given: AllGiven,
    file: Lines,
    findings: Findings,
    suspicious: Vec<Finding>,
}

impl Environment {
    /// Takes the variables whose names begin with `METASTORE_` or `ETCD_`.
    fn of_process(vars: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let mut environment = Self::default();
        for (name, text) in vars {
            let name = name.to_string_lossy().into_owned();
            environment.suspicious.extend(suspects::of_spelling(&name));
            // A shell variable that is not set, or an empty key of a Secret.
            if text.is_empty() && Variable::find(&name).is_some_and(|row| row.is_secret()) {
                let reason = "it is empty, so it does not turn auth on";
                let remedy = "give it a password, or remove it";
                environment.findings.warning(Finding::of_name(name.clone(), reason, remedy));
            }
            add(&mut environment.given, name, text.into_string().ok(), Source::Process);
        }
        environment
    }

    fn add_lines(&mut self, lines: impl IntoIterator<Item = (String, String)>) {
        for (name, text) in lines {
            add(&mut self.given, name, Some(text), Source::File);
        }
    }

    /// The settings, and what is wrong with them.
    fn into_review(mut self) -> Review {
        let known = self.known();
        let effective = TABLE.iter().map(|row| Effective::new(row, known.get(row.name))).collect();
        let texts = known.into_iter().map(|(name, (text, _))| (name.to_owned(), text));
        let fields = fields(texts);
        let mut of_values = Vec::new();
        let mut settings = Settings::parse(&fields, effective, &mut of_values);
        // An invalid variable has its default here, about which another finding would mislead.
        let mut invalid: Vec<_> = self.file.refused.iter().map(|&it| it.to_owned()).collect();
        invalid.extend(of_values.iter().map(|it| it.variable.clone()));
        of_values.extend(rules::errors(&fields, &settings, &invalid));
        invalid.extend(of_values.iter().map(|it| it.variable.clone()));
        let is_right = |it: &Warning| {
            !invalid.iter().any(|name| it.variable == *name || it.reason.contains(name))
        };
        self.suspicious.extend(suspects::of_values(&settings));
        settings.suspects = self.finish_suspects(&settings, is_right);
        let harmless: Vec<_> =
            of_values.extract_if(.., |it| is_unused(&it.variable, &settings)).collect();
        of_values.into_iter().for_each(|error| self.findings.error(|| error));
        let (errors, mut warnings) = self.findings.finish();
        warnings.extend(settings.suspects.findings.iter().cloned());
        warnings.extend(advice::warnings(&fields, &settings).into_iter().filter(is_right));
        let without_effect =
            |it: ConfigError| Warning { reason: it.reason + ", so it has no effect", ..it };
        warnings.extend(harmless.into_iter().map(without_effect));
        Review { settings, errors, warnings }
    }

    fn finish_suspects(
        &mut self,
        settings: &Settings,
        is_right: impl Fn(&Finding) -> bool,
    ) -> Suspects {
        let source = self.given.get(DATA_DIR).map(|(_, source)| *source);
        let lack = self.file.lacks_data_dir.take().filter(|_| source.is_none());
        let findings = self.suspicious.drain(..).chain(lack).filter(is_right).collect();
        if source == Some(Source::Process) {
            return Suspects { findings, ..Suspects::default() };
        }
        let is_data_dir_unknown = self.file.refused.contains(&DATA_DIR);
        let default = Variable::find(DATA_DIR).map_or("", |row| row.default);
        let legacy = self.file.legacy_data_dir.as_deref();
        let legacy = legacy.map(|text| PathBuf::from(if text.is_empty() { default } else { text }));
        let legacy_data_dir =
            legacy.filter(|it| is_data_dir_unknown || *it != settings.member.data_dir);
        Suspects { findings, legacy_data_dir, is_data_dir_unknown }
    }

    fn known(&mut self) -> Known {
        let mut known = Known::new();
        let Self { given, findings, suspicious, .. } = self;
        let has_peers = has_peers(given);
        for (name, (text, source)) in &*given {
            match (Variable::find(name), text) {
                (Some(row), Some(text)) => _ = known.insert(row.name, (text.clone(), *source)),
                (Some(row), None) => {
                    let reason = "the value is not valid UTF-8";
                    findings.error(|| Finding::of_name(row.name, reason, "write it in UTF-8"));
                    self.file.refused.push(row.name);
                }
                (None, text) => {
                    if let Some(finding) = suspects::of_unread(name, given.contains_key(DATA_DIR)) {
                        suspicious.push(finding);
                        continue;
                    }
                    let text = text.as_deref().unwrap_or_default();
                    let is_set = |name: &str| given.contains_key(name);
                    let unsafe_to_drop = unknown::other_store(name, text, is_set)
                        .or_else(|| unknown::unread_password(name, is_set))
                        .or_else(|| unknown::unread_tls(name, text, has_peers, is_set));
                    match unsafe_to_drop
                        .map_or_else(|| unknown::classify(name, text), Verdict::ConfigError)
                    {
                        Verdict::Silence => {}
                        Verdict::Warning(warning) => findings.warning(warning),
                        Verdict::ConfigError(error) => findings.error(|| error),
                    }
                }
            }
        }
        known
    }
}

/// Whether etcd, or a released version, starts with any value of this variable. A wrong value is
/// then only a warning.
fn is_unused(variable: &str, settings: &Settings) -> bool {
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
    let list = given.get("METASTORE_INITIAL_CLUSTER").and_then(|(text, _)| text.as_deref());
    list.is_some_and(|list| urls::cluster(list).is_ok_and(|members| members.len() > 1))
}

/// Adds a variable unless it is another program's, empty, or set already.
fn add(given: &mut AllGiven, name: String, text: Option<String>, source: Source) {
    let text = text.map(|text| match Variable::find(&name) {
        // The spaces belong to a password. The line break that `echo` leaves in a Secret does not.
        Some(row) if row.is_secret() => text.trim_end_matches(['\r', '\n']).to_owned(),
        _ => text.trim().to_owned(),
    });
    if has_prefix(&name) && text.as_deref() != Some("") {
        given.entry(name).or_insert((text, source));
    }
}

fn has_prefix(name: &str) -> bool {
    name.starts_with(PREFIX) || name.starts_with(ETCD_PREFIX)
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
