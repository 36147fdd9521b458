//! Parses a command line as Go's package `flag` does. Messages never quote a value or a stray
//! argument, because either may be a secret.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use super::entry::Entry;
use crate::effective::{EtcdSpelling, ValueSource};
use crate::finding::{ConfigError, Finding, Findings};
use crate::table::PREFIX;
use crate::table::flags::Flag;
use crate::value::parse;
use crate::variable::Variable;

/// A longer name is cut in a message. The longest flag has 50 characters.
const NAME_MAX: usize = 64;

/// `-name`, `--name` or either with `=value`.
struct FlagArgument<'w> {
    name: String,
    value: Option<&'w OsStr>,
}

impl<'w> FlagArgument<'w> {
    /// Returns `None` if the argument is not a flag.
    fn parse(word: &'w OsStr) -> Option<Self> {
        let rest = word.as_bytes().strip_prefix(b"-")?;
        let rest = rest.strip_prefix(b"-").unwrap_or(rest);
        if rest.is_empty() {
            return None;
        }
        let mut parts = rest.splitn(2, |byte| *byte == b'=');
        let name = String::from_utf8_lossy(parts.next()?).into_owned();
        Some(Self { name, value: parts.next().map(OsStr::from_bytes) })
    }

    /// Whether this flag consumes the next argument as its value.
    ///
    /// As in Go, a known flag that needs a value consumes any argument. The exception is an
    /// argument such as `--discovery-password=x`, because a message about the known flag could
    /// print its value, and with it the password.
    ///
    /// An unknown flag is assumed to consume an argument that is not a flag, which avoids a second
    /// error. If its name suggests a secret, it consumes any argument, so that a password that
    /// begins with a dash is not printed as the name of a flag.
    fn consumes(&self, next: &OsStr) -> bool {
        if self.value.is_some() {
            return false;
        }
        let next_flag = FlagArgument::parse(next);
        match Flag::find(&self.name) {
            Some(flag) => {
                let next_has_secret =
                    next_flag.is_some_and(|it| it.is_secret() && it.value.is_some());
                !flag.is_switch && !next_has_secret
            }
            None => next_flag.is_none() || self.is_secret(),
        }
    }

    fn is_secret(&self) -> bool {
        self.name.ends_with("password") || self.name == "discovery-token"
    }
}

/// Whether etcd has a flag with this name. `name` has no leading dashes.
pub fn is_flag(name: &str) -> bool {
    Flag::find(name).is_some()
}

/// Splits a command line, without the program's name, into etcd's flags (first) and the arguments
/// for the program's own parser (second).
///
/// If the line begins with a subcommand, `is_setting(subcommand, flag_name)` selects etcd's flags.
/// Otherwise all arguments are etcd's flags, unless one of them asks for help or the version; only
/// that request is then returned.
pub fn split_arguments(
    words: Vec<OsString>,
    is_setting: impl Fn(&str, &str) -> bool,
) -> (Vec<OsString>, Vec<OsString>) {
    let first = words.first().map(|it| it.to_string_lossy().into_owned()).unwrap_or_default();
    if !first.starts_with('-') {
        return split(words, |name| is_setting(&first, name));
    }
    let help_or_version = |name: &str| match name {
        "h" => Some("-h"),
        "help" => Some("--help"),
        "V" | "version" => Some("--version"),
        _ => None,
    };
    // Splitting removes the values of flags, so that `--name -h` does not ask for help.
    let (_, others) = split(words.clone(), |name| help_or_version(name).is_none());
    let mut others = others.iter().take_while(|word| *word != "--");
    match others.find_map(|word| help_or_version(&FlagArgument::parse(word)?.name)) {
        Some(request) => (Vec::new(), vec![request.into()]),
        None => (words, Vec::new()),
    }
}

/// Returns the flags whose names satisfy `is_setting`, with their values, and then all other
/// arguments.
fn split(
    words: Vec<OsString>,
    is_setting: impl Fn(&str) -> bool,
) -> (Vec<OsString>, Vec<OsString>) {
    let mut flags = Vec::new();
    let mut others = Vec::new();
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        match FlagArgument::parse(&word).filter(|it| is_setting(&it.name)) {
            Some(flag) => {
                let value = words.next_if(|next| flag.consumes(next));
                flags.push(word);
                if let Some(value) = value {
                    flags.push(value);
                }
            }
            None => others.push(word),
        }
    }
    (flags, others)
}

/// Parses etcd's flags, and adds any errors to `findings`. If a flag is repeated, the last value
/// wins.
pub(crate) fn read(words: &[OsString], findings: &mut Findings) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut words = words.iter().zip(1..).peekable();
    let mut is_after_double_dash = false;
    while let Some((word, number)) = words.next() {
        if word == "--" && !is_after_double_dash {
            is_after_double_dash = true;
            continue;
        }
        let parsed = if is_after_double_dash { None } else { FlagArgument::parse(word) };
        let Some(argument) = parsed else {
            findings.error(|| stray_argument_error(word, number, entries.last()));
            continue;
        };
        let next_word = words.next_if(|(next, _)| argument.consumes(next));
        let separate_value = next_word.map(|(next, _)| next.as_os_str());
        let Some(flag) = Flag::find(&argument.name) else {
            findings.error(|| unknown_flag_error(&argument.name));
            continue;
        };

        let written = EtcdSpelling::named(format!("--{}", argument.name));
        let implied_value = flag.is_switch.then_some(OsStr::new("true"));
        let Some(value) = argument.value.or(separate_value).or(implied_value) else {
            let remedy = format!("write {written}=VALUE");
            findings.error(|| written.finding("it needs a value", remedy));
            continue;
        };
        let text = value.to_str().map(|it| it.trim().to_owned()).ok_or_else(|| written.not_utf8());
        entries.retain(|other| other.flag != flag);
        entries.push(Entry { flag, text, source: ValueSource::Flag, written });
    }
    entries
}

/// Builds the error for an argument that is not a flag. `number` is its position, and `before` is
/// the last valid flag before it.
fn stray_argument_error(word: &OsStr, number: usize, before: Option<&Entry>) -> ConfigError {
    let boolean = word.to_str().and_then(|it| parse::boolean(it).ok());
    let remedy = match (before, boolean) {
        (Some(entry), Some(value)) if entry.flag.is_switch => {
            format!("write {}={value}", entry.written)
        }
        _ => "remove it, or put a value with spaces in quotes".to_owned(),
    };
    let after = before.map(|entry| format!(" (after {})", entry.written)).unwrap_or_default();
    Finding::of_name(format!("argument {number}{after}"), "it is not a valid flag", remedy)
}

/// Builds the error for an unknown flag, with a suggestion if one is similar.
fn unknown_flag_error(name: &str) -> ConfigError {
    // The text after a space may be a value, so it is not printed.
    let first = name.split(char::is_whitespace).next().unwrap_or(name);
    let shown: String = first.chars().take(NAME_MAX).collect();
    let variable = format!("{PREFIX}{}", shown.to_ascii_uppercase().replace('-', "_"));
    let remedy = match (Flag::nearest(&shown), Variable::find(&variable)) {
        (Some(flag), _) if flag.name == first && first != name => {
            format!("it is one argument with its value: write --{first}=VALUE")
        }
        (_, Some(setting)) if Flag::of_variable(setting).is_none() => {
            format!("set the variable {variable}")
        }
        (Some(flag), _) => format!("did you mean --{}?", flag.name),
        (None, _) => "remove it; --help lists the flags".to_owned(),
    };
    let cut = if shown == name { "" } else { "…" };
    Finding::of_name(format!("--{shown}{cut}"), "there is no such flag", remedy)
}
