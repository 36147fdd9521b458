//! From the variables of a process to settings, or to every mistake in them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;

use super::advice;
use super::check;
use super::effective::{Effective, Source};
use super::finding::{Finding, Mistake, Warning};
use super::settings::Settings;
use super::table::{Fields, PREFIX, TABLE, Texts};
use super::unknown::{self, ETCD_PREFIX, Verdict};
use super::urls;
use super::variable::Variable;

const ENV_FILE: &str = "METASTORE_ENV_FILE";

/// Settings, mistakes and warnings of an environment.
#[derive(Debug)]
pub struct Review {
    /// In force if there is no mistake. A variable that is a mistake has its default here.
    pub settings: Settings,
    pub mistakes: Vec<Mistake>,
    pub warnings: Vec<Warning>,
}

/// The settings and their warnings, or all mistakes. The arguments are those of [`review`].
pub fn read(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    file: impl Fn(&Path) -> io::Result<String>,
) -> Result<(Settings, Vec<Warning>), Vec<Mistake>> {
    let Review { settings, mistakes, warnings } = review(vars, file);
    if mistakes.is_empty() { Ok((settings, warnings)) } else { Err(mistakes) }
}

/// Reads the environment of either process.
///
/// `vars` is the process environment. `file` reads the file that METASTORE_ENV_FILE names; the process
/// environment overrides it. An empty value counts as not set. Passwords and the values of unknown
/// variables are never part of a finding.
pub fn review(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    file: impl Fn(&Path) -> io::Result<String>,
) -> Review {
    let mut findings = Findings::default();
    let mut given = of_process(vars);
    if let Some((Some(path), _)) = given.get(ENV_FILE) {
        let lines = findings.file_lines(Path::new(path), file);
        add_lines(&mut given, lines);
    }
    findings.judge(given)
}

/// Like [`read`], but `lines` replaces the file. Core uses it for the variables that the sidecar
/// sends.
pub fn read_with(
    vars: impl IntoIterator<Item = (OsString, OsString)>,
    lines: impl IntoIterator<Item = (String, String)>,
) -> Result<(Settings, Vec<Warning>), Vec<Mistake>> {
    let mut given = of_process(vars);
    add_lines(&mut given, lines);
    let Review { settings, mistakes, warnings } = Findings::default().judge(given);
    if mistakes.is_empty() { Ok((settings, warnings)) } else { Err(mistakes) }
}

/// The variables of the process whose names begin with `METASTORE_` or `ETCD_`.
fn of_process(vars: impl IntoIterator<Item = (OsString, OsString)>) -> AllGiven {
    let mut given = AllGiven::new();
    for (name, text) in vars {
        let name = name.to_string_lossy().into_owned();
        add(&mut given, name, text.into_string().ok(), Source::Process);
    }
    given
}

fn add_lines(given: &mut AllGiven, lines: impl IntoIterator<Item = (String, String)>) {
    for (name, text) in lines {
        add(given, name, Some(text), Source::File);
    }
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

#[derive(Default)]
struct Findings {
    mistakes: Vec<Mistake>,
    warnings: Vec<Warning>,
}

impl Findings {
    /// The settings, and everything that is wrong with them.
    fn judge(mut self, given: AllGiven) -> Review {
        let known = self.known(given);
        let Self { mut mistakes, mut warnings } = self;
        let effective = TABLE.iter().map(|row| Effective::new(row, known.get(row.name))).collect();
        let texts = known.into_iter().map(|(name, (text, _))| (name.to_owned(), text));
        let fields = fields(texts);
        let settings = Settings::parse(&fields, effective, &mut mistakes);
        mistakes.extend(check::mistakes(&fields, &settings, &mistakes));
        // A mistaken variable has its default here, about which a warning would mislead.
        let is_mistaken = |it: &Warning| {
            let concerns = |name: &str| it.variable == name || it.reason.contains(name);
            mistakes.iter().any(|other| concerns(&other.variable))
        };
        let advice = advice::warnings(&fields, &settings);
        warnings.extend(advice.into_iter().filter(|it| !is_mistaken(it)));
        let harmless = mistakes.extract_if(.., |it| is_ignored_by_etcd(&it.variable, &settings));
        warnings.extend(
            harmless.map(|it| Warning { reason: it.reason + ", so it has no effect", ..it }),
        );
        Review { settings, mistakes, warnings }
    }

    fn file_lines(
        &mut self,
        path: &Path,
        file: impl Fn(&Path) -> io::Result<String>,
    ) -> BTreeMap<String, String> {
        let mut lines = BTreeMap::new();
        let content = file(path).unwrap_or_else(|error| {
            let reason = format!("cannot be read: {error}");
            self.mistakes.push(of_file(path, reason, "write the path of a readable text file"));
            String::new()
        });
        let mut foreign = None;
        for (line, content) in (1..).zip(lines_of(&content)) {
            if content.is_empty() || content.starts_with('#') {
                continue;
            }
            match assignment(content) {
                None => {
                    let reason = format!("line {line} is not an assignment");
                    self.mistakes.push(of_file(
                        path,
                        reason,
                        "write NAME=VALUE, or # and a comment",
                    ));
                }
                Some((ENV_FILE, _)) => {
                    let reason = format!("line {line} names another file");
                    self.mistakes.push(of_file(path, reason, "write everything into one file"));
                }
                Some((name, _)) if !has_prefix(name) => foreign = foreign.or(Some(line)),
                Some((name, text)) => _ = lines.insert(name.to_owned(), text.to_owned()),
            }
        }
        self.warnings.extend(foreign.map(|line| {
            let reason =
                format!("line {line} has no effect: its name does not begin with {PREFIX}");
            of_file(path, reason, "correct the name, or set the variable in the environment")
        }));
        lines
    }

    fn known(&mut self, given: AllGiven) -> Known {
        let mut known = Known::new();
        let has_peers = has_peers(&given);
        for (name, (text, source)) in &given {
            match (Variable::find(name), text) {
                (Some(row), Some(text)) => _ = known.insert(row.name, (text.clone(), *source)),
                (Some(row), None) => {
                    let reason = "the value is not valid UTF-8";
                    self.mistakes.push(Finding::of_name(row.name, reason, "write it in UTF-8"));
                }
                (None, text) => {
                    let text = text.as_deref().unwrap_or_default();
                    let unsafe_to_drop =
                        unknown::other_store(name, text, |it| given.contains_key(it));
                    match unsafe_to_drop
                        .map_or_else(|| unknown::judge(name, text, has_peers), Verdict::Mistake)
                    {
                        Verdict::Silence => {}
                        Verdict::Warning(warning) => self.warnings.push(warning),
                        Verdict::Mistake(mistake) => self.mistakes.push(mistake),
                    }
                }
            }
        }
        known
    }
}

/// Whether etcd starts with any value of this variable. A wrong value is then only a warning.
fn is_ignored_by_etcd(variable: &str, settings: &Settings) -> bool {
    let is_of_traces = variable.starts_with("METASTORE_DISTRIBUTED_TRACING_");
    let is_unused = is_of_traces && !settings.traces.enable_distributed_tracing;
    variable == "METASTORE_METRICS" || is_unused && Variable::find(variable).is_some()
}

/// Whether METASTORE_INITIAL_CLUSTER lists other members.
fn has_peers(given: &AllGiven) -> bool {
    let list = given.get("METASTORE_INITIAL_CLUSTER").and_then(|(text, _)| text.as_deref());
    list.is_some_and(|list| urls::cluster(list).is_ok_and(|members| members.len() > 1))
}

fn of_file(path: &Path, reason: String, remedy: &str) -> Finding {
    let value = Some(path.display().to_string());
    Finding { value, ..Finding::of_name(ENV_FILE, reason, remedy) }
}

/// Adds a variable unless it is another program's, empty, or set already.
fn add(given: &mut AllGiven, name: String, text: Option<String>, source: Source) {
    let text = text.map(|text| text.trim().to_owned());
    if has_prefix(&name) && text.as_deref() != Some("") {
        given.entry(name).or_insert((text, source));
    }
}

fn has_prefix(name: &str) -> bool {
    name.starts_with(PREFIX) || name.starts_with(ETCD_PREFIX)
}

/// Lines without the spaces around them. Some editors begin a file with a byte order mark.
fn lines_of(content: &str) -> impl Iterator<Item = &str> {
    content.strip_prefix('\u{feff}').unwrap_or(content).lines().map(str::trim)
}

/// The name and the text of a line `NAME=VALUE`, `NAME="VALUE"` or `NAME='VALUE'`.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, text) = line.split_once('=')?;
    let (name, text) = (name.trim_end(), text.trim_start());
    let is_name = !name.is_empty() && !name.contains(char::is_whitespace);
    let unquoted = ['"', '\'']
        .into_iter()
        .find_map(|quote| text.strip_prefix(quote).and_then(|opened| opened.strip_suffix(quote)));
    is_name.then_some((name, unquoted.unwrap_or(text)))
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
