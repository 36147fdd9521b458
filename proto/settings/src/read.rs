//! Reads the flags, the environment variables and the files of a process, and produces the settings
//! together with all errors and warnings. [`Input::review`] is the entry point.
//!
//! "The table" is [`TABLE`], which lists every `METASTORE_` variable. etcd's flags, `ETCD_`
//! variables and YAML keys are other spellings of those variables.
//!
//! A variable passes through three forms. It is *given* if the environment or the settings file
//! sets it, under any name with one of the two prefixes (`given.rs`). It is *known* once it is
//! matched with a row of the table. Finally it becomes one of the [`Fields`], from which
//! [`Settings`] are parsed. A *finding* is an error or a warning about one variable.

use std::ffi::OsString;
use std::io;
use std::net::Ipv6Addr;
use std::path::Path;

use super::check::invalid::InvalidVariables;
use super::check::{advice, rules};
use super::effective::{ConfigStyle, Effective, EffectiveValues, ValueSource};
use super::etcd::defaults;
use super::finding::{ConfigError, Warning};
use super::given::{Given, Merged};
use super::settings::Settings;
use super::start_risks;
use super::table::{Fields, PREFIX, TABLE, Texts};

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
        let mut given = Given::of_process(self.vars);
        let is_in_pod = given.is_in_kubernetes;
        match self.lines {
            Some(lines) => given.add_lines(lines),
            None => given.read_settings_file(&read_file),
        }
        let Merged { mut known, config_style, etcd_wal_dir } = given.merge(&self.flags, read_file);

        // Some defaults are derived from the values of other variables.
        let fields_without_defaults = fields_of(&known);
        defaults::add(&mut known, &fields_without_defaults, config_style);

        let mut review = parse_and_check(given, &known, config_style);
        review.settings.etcd_wal_dir = etcd_wal_dir;
        if is_in_pod || review.settings.pod.is_some() {
            open_default_sidecar_address(&mut review.settings);
        }
        review
    }
}

/// Makes the sidecar listen on all addresses, unless its address is set. kubelet sends its probes
/// to the pod's address.
fn open_default_sidecar_address(settings: &mut Settings) {
    let is_default = |value: &&mut Effective| {
        value.variable.name == "METASTORE_SIDECAR_LISTEN" && value.source == ValueSource::Default
    };
    if let Some(effective) = settings.effective.iter_mut().find(is_default) {
        settings.sidecar.listen.set_ip(Ipv6Addr::UNSPECIFIED.into());
        effective.text = settings.sidecar.listen.to_string();
    }
}

/// [`Input::review`] of an environment without flags.
pub fn review(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    read_file: impl Fn(&Path) -> io::Result<String>,
) -> Review {
    Input { vars: vars.into_iter().collect(), ..Input::default() }.review(read_file)
}

/// The settings and their warnings, or the errors. The arguments are those of [`review`].
pub fn read(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    read_file: impl Fn(&Path) -> io::Result<String>,
) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
    review(vars, read_file).into_result()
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

/// Parses the variables in `known`, applies the rules, and collects all findings.
fn parse_and_check(mut given: Given, known: &EffectiveValues, config_style: ConfigStyle) -> Review {
    let fields = fields_of(known);
    let mut value_errors = Vec::new();
    let mut settings =
        Settings::parse(&fields, all_effective_values(known), config_style, &mut value_errors);

    // A variable is invalid if it cannot be read, does not parse, or breaks a rule.
    let mut invalid = InvalidVariables::new(&given.settings_file.reported_invalid);
    invalid.add(&value_errors);
    let rule_errors = rules::errors(&fields, &settings, invalid.names());
    invalid.add(&rule_errors);
    value_errors.extend(rule_errors);

    let start_warnings = start_risks::record(&mut settings, &mut given, known, &fields, &invalid);

    let (tolerated_errors, fatal_errors): (Vec<_>, Vec<_>) =
        value_errors.into_iter().partition(|it| tolerates_invalid_value(&it.variable, &settings));
    // `respelled` names each variable as the operator wrote it, for example as one of etcd's flags.
    for error in fatal_errors {
        given.findings.error(|| settings.respelled(error));
    }
    let (errors, mut warnings) = given.findings.finish();

    warnings.extend(start_warnings);
    let advice = advice::warnings(&fields, &settings).into_iter().filter(|it| !invalid.affects(it));
    let tolerated = tolerated_errors.into_iter().map(warning_of_ignored_value);
    warnings.extend(advice.chain(tolerated).map(|warning| settings.respelled(warning)));
    Review { settings, errors, warnings }
}

/// Returns a value for every row of the table: the one in `known`, or the row's default.
fn all_effective_values(known: &EffectiveValues) -> Vec<Effective> {
    let values = TABLE.iter().map(|row| {
        let default = || Effective::new(row, row.default.to_owned(), ValueSource::Default);
        known.get(row.name).cloned().unwrap_or_else(default)
    });
    values.collect()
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

/// Whether an invalid value in this variable causes only a warning. That is the case where etcd
/// starts with any value, or where the member does not use the value.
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

fn warning_of_ignored_value(error: ConfigError) -> Warning {
    Warning { reason: error.reason + ", so it has no effect", ..error }
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
