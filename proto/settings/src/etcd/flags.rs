//! A command line, read as Go's package `flag` reads it. No message has a value or a stray word:
//! either may be a secret.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use super::entry::Entry;
use crate::effective::{ValueSource, Written};
use crate::finding::{ConfigError, Finding, Findings};
use crate::table::PREFIX;
use crate::table::flags::Flag;
use crate::value::parse;
use crate::variable::Variable;

/// A longer name is cut in a message. The longest flag has 50 characters.
const NAME_MAX: usize = 64;

/// `-name`, `--name` or either with `=value`.
struct Word<'w> {
    name: String,
    value: Option<&'w OsStr>,
}

impl<'w> Word<'w> {
    /// `None` for a word that is no flag.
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

    /// Whether `next` is the value. A known flag takes any word, as in Go; for an unknown one that
    /// is a guess, which saves a second error. Messages show names and most values, so a secret
    /// must become neither.
    fn takes(&self, next: &OsStr) -> bool {
        let next = Word::parse(next);
        let may_be_value = match Flag::find(&self.name) {
            Some(flag) => {
                !flag.is_switch && !next.is_some_and(|it| it.is_secret() && it.value.is_some())
            }
            None => next.is_none() || self.is_secret(),
        };
        self.value.is_none() && may_be_value
    }

    fn is_secret(&self) -> bool {
        self.name.ends_with("password") || self.name == "discovery-token"
    }
}

/// Whether etcd has a flag of this name, which has no dashes in front.
pub fn is_flag(name: &str) -> bool {
    Flag::find(name).is_some()
}

/// Divides a command line without the program's name into etcd's flags, and the words for the
/// program's own parser. Without a command all are flags, unless one asks for help or the version.
/// After a command, `is_setting` decides by the command and the name of a flag.
pub fn divide(
    words: Vec<OsString>,
    is_setting: impl Fn(&str, &str) -> bool,
) -> (Vec<OsString>, Vec<OsString>) {
    let first = words.first().map(|it| it.to_string_lossy().into_owned()).unwrap_or_default();
    if !first.starts_with('-') {
        return split(words, |name| is_setting(&first, name));
    }
    let question = |name: &str| match name {
        "h" => Some("-h"),
        "help" => Some("--help"),
        "V" | "version" => Some("--version"),
        _ => None,
    };
    let (_, others) = split(words.clone(), |name| question(name).is_none());
    let mut others = others.iter().take_while(|word| *word != "--");
    match others.find_map(|word| question(&Word::parse(word)?.name)) {
        Some(question) => (Vec::new(), vec![question.into()]),
        None => (words, Vec::new()),
    }
}

/// The flags for whose name `is_setting` holds, with their values, and the other words.
fn split(
    words: Vec<OsString>,
    is_setting: impl Fn(&str) -> bool,
) -> (Vec<OsString>, Vec<OsString>) {
    let mut flags = Vec::new();
    let mut others = Vec::new();
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        match Word::parse(&word).filter(|it| is_setting(&it.name)) {
            Some(flag) => {
                let value = words.next_if(|next| flag.takes(next));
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

/// The flags of a command line. Of a flag that is repeated, the last one counts.
pub(crate) fn read(words: &[OsString], findings: &mut Findings) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut words = words.iter().zip(1..).peekable();
    let mut has_ended = false;
    while let Some((word, number)) = words.next() {
        if word == "--" && !has_ended {
            has_ended = true;
            continue;
        }
        let parsed = if has_ended { None } else { Word::parse(word) };
        let Some(word) = parsed else {
            findings.error(|| stray(word, number, entries.last()));
            continue;
        };
        let next = words.next_if(|(next, _)| word.takes(next)).map(|(next, _)| next.as_os_str());
        let Some(flag) = Flag::find(&word.name) else {
            findings.error(|| unknown(&word.name));
            continue;
        };

        let written = Written::named(format!("--{}", word.name));
        let Some(value) = word.value.or(next).or(flag.is_switch.then_some("true".as_ref())) else {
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

fn stray(word: &OsStr, number: usize, before: Option<&Entry>) -> ConfigError {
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

fn unknown(name: &str) -> ConfigError {
    let first = name.split(char::is_whitespace).next().unwrap_or(name);
    let shown: String = first.chars().take(NAME_MAX).collect();
    let variable = format!("{PREFIX}{}", shown.to_ascii_uppercase().replace('-', "_"));
    let remedy = match (Flag::nearest(&shown), Variable::find(&variable)) {
        (Some(flag), _) if flag.name == first && first != name => {
            format!("it is one argument with its value: write --{first}=VALUE")
        }
        (_, Some(row)) if Flag::of_variable(row).is_none() => {
            format!("set the variable {variable}")
        }
        (Some(flag), _) => format!("did you mean --{}?", flag.name),
        (None, _) => "remove it; --help lists the flags".to_owned(),
    };
    let cut = if shown == name { "" } else { "…" };
    Finding::of_name(format!("--{shown}{cut}"), "there is no such flag", remedy)
}
