//! The grammar of the settings file: what shells, systemd and `.env` tools agree on.
//!
//! Where they would read a value differently, or one of them would expand it, the line is refused.
//! A refusal never quotes the line, which may have a secret.

use std::iter::Peekable;

use crate::value::parse::{Parsed, Refusal, refusal};

/// A line that is neither empty nor a comment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Line<'t> {
    Assignment {
        /// Letters, digits and underscores.
        name: &'t str,
        /// Everything after the `=`.
        raw: &'t str,
    },
    Refused {
        /// The text before the `=`, or the whole line.
        name: &'t str,
        refusal: Refusal,
    },
}

const IN_SINGLE_QUOTES: &str = "write the value itself; in single quotes each character is kept";

/// The lines with their numbers, from 1.
pub(crate) fn lines(content: &str) -> impl Iterator<Item = (usize, Line<'_>)> {
    let mut rest = (1..).zip(split_lines(content)).peekable();
    std::iter::from_fn(move || next_line(&mut rest))
}

/// Parses the next line that is neither empty nor a comment, and returns it with its number.
fn next_line<'t>(
    rest: &mut Peekable<impl Iterator<Item = (usize, &'t str)>>,
) -> Option<(usize, Line<'t>)> {
    loop {
        let (number, text) = rest.next()?;
        let Some(line) = parse_line(text) else { continue };
        let Line::Assignment { name, raw } = line else { return Some((number, line)) };
        return match skip_continued_value(raw, rest) {
            Some(refusal) => Some((number, Line::Refused { name, refusal })),
            None => Some((number, line)),
        };
    }
}

/// LF, CRLF and CR each end a line.
pub(crate) fn split_lines(content: &str) -> impl Iterator<Item = &str> {
    content.split('\n').flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'))
}

/// Parses one line. Returns `None` if the line sets nothing, as a blank line or a comment does.
fn parse_line(text: &str) -> Option<Line<'_>> {
    // If `cat` has joined two files, the byte order mark of the second one begins a line.
    let text = text.trim_start_matches('\u{feff}').trim();
    let refused = |name, reason, remedy| Line::Refused { name, refusal: refusal(reason, remedy) };
    // An editor may show the text after one of these characters as a separate line.
    if text.contains(['\u{b}', '\u{c}', '\u{85}', '\u{2028}', '\u{2029}']) {
        return Some(refused(text, "has an unusual line break", "end each line with LF or CRLF"));
    }
    if text.is_empty() || text.starts_with(['#', ';']) {
        return None;
    }
    let exported = text.strip_prefix("export").filter(|it| it.starts_with(char::is_whitespace));
    let text = exported.map_or(text, str::trim_start);
    let (name, raw) = match text.split_once('=') {
        Some((name, raw)) => (name, Some(raw)),
        None => (text, None),
    };
    match (name.trim_end(), raw) {
        (name, Some(raw)) if is_name(name) => Some(Line::Assignment { name, raw }),
        // `export NAME` sets nothing.
        (names, None) if exported.is_some() && names.split_whitespace().all(is_upper_name) => None,
        (name, _) => {
            Some(refused(name, "is not an assignment", "write NAME=VALUE, or # and a comment"))
        }
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| !first.is_ascii_digit())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

pub(super) fn is_upper_name(text: &str) -> bool {
    is_name(text) && !text.bytes().any(|byte| byte.is_ascii_lowercase())
}

/// Returns an error if the value `raw` continues on the next lines, after an open quote or a
/// backslash. Those lines are consumed from `rest`, so that they cause no further errors.
fn skip_continued_value<'t>(
    raw: &str,
    rest: &mut Peekable<impl Iterator<Item = (usize, &'t str)>>,
) -> Option<Refusal> {
    let text = raw.trim_start();
    let reason = match text.chars().next().filter(|first| ['"', '\''].contains(first)) {
        Some(quote) => {
            if split_at_closing_quote(text, quote).is_some() {
                return None;
            }
            skip_through(rest, |line| line.contains(quote));
            "has a quote that is not closed: a value must be on one line"
        }
        None => {
            if !without_comment(raw).ends_with('\\') {
                return None;
            }
            skip_through(rest, |line| !line.trim_end().ends_with('\\'));
            "ends with a backslash: a value must be on one line"
        }
    };
    Some(refusal(reason, "write the whole value in this line"))
}

/// Consumes lines up to and including the first that satisfies `is_last`. Stops earlier, before a
/// line that sets a `METASTORE_` or `ETCD_` variable.
fn skip_through<'t>(
    rest: &mut Peekable<impl Iterator<Item = (usize, &'t str)>>,
    is_last: impl Fn(&str) -> bool,
) {
    // `has_assignment` looks only after whitespace, so a space is put before the line.
    while let Some((_, line)) = rest.next_if(|(_, line)| !has_assignment(&format!(" {line}"))) {
        if is_last(line) {
            break;
        }
    }
}

/// Parses the text after the `=`: removes the quotes and any comment, and resolves escapes.
pub(crate) fn value(raw: &str) -> Parsed<String> {
    let text = raw.trim_start();
    let Some(quote) = text.chars().next().filter(|first| ['"', '\''].contains(first)) else {
        return unquoted(without_comment(raw));
    };
    let not_closed = || refusal("has a quote that is not closed", "close it");
    let (inside, after) = split_at_closing_quote(text, quote).ok_or_else(not_closed)?;
    if !without_comment(after).is_empty() {
        let remedy = "put the whole value in one pair of quotes, and a space before a comment";
        return Err(refusal("has text behind the closing quote", remedy));
    }
    if quote == '"' { unescaped(inside) } else { Ok(inside.to_owned()) }
}

/// Splits `text`, which begins with `quote`, into the part between the quotes and the part after
/// them. Returns `None` if the quote is not closed.
fn split_at_closing_quote(text: &str, quote: char) -> Option<(&str, &str)> {
    let opened = text.strip_prefix(quote)?;
    let mut is_escaped = false;
    for (at, letter) in opened.char_indices() {
        if letter == quote && !is_escaped {
            return Some((opened.get(..at)?, opened.get(at + 1..)?));
        }
        // A backslash escapes only in double quotes.
        is_escaped = quote == '"' && letter == '\\' && !is_escaped;
    }
    None
}

/// Removes the comment and surrounding whitespace. A comment begins at a `#` that follows
/// whitespace.
pub(crate) fn without_comment(text: &str) -> &str {
    let mut before_each_hash = text.match_indices('#').filter_map(|(at, _)| text.get(..at));
    before_each_hash.find(|it| it.ends_with(char::is_whitespace)).unwrap_or(text).trim()
}

/// Resolves the escapes in a value that was written in double quotes.
fn unescaped(inside: &str) -> Parsed<String> {
    let mut value = String::with_capacity(inside.len());
    let mut letters = inside.chars();
    loop {
        let rest = letters.as_str();
        match letters.next() {
            None => return Ok(value),
            Some('\\') => {
                let known = letters.next().filter(|it| ['"', '\\', '$', '`'].contains(it));
                value.push(known.ok_or_else(backslash_refusal)?);
            }
            Some(_) if begins_expansion(rest) => return Err(expansion_refusal()),
            Some(letter) => value.push(letter),
        }
    }
}

/// Accepts a value without quotes, unless some tool would interpret a part of it as syntax.
fn unquoted(text: &str) -> Parsed<String> {
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    let in_quotes = "if it belongs to the value, put the value in quotes";
    if text.starts_with('~') || has_expansion(text) {
        return Err(expansion_refusal());
    }
    if text.contains('\\') {
        return Err(backslash_refusal());
    }
    let (reason, remedy) = if has_assignment(text) {
        ("has a second assignment", "write each variable in a line of its own".to_owned())
    } else if text.starts_with(['“', '”', '„', '‘', '’', '‚', '«', '»', '´']) {
        ("has typographic quotes", "write \" or ' instead".to_owned())
    } else if has(&["\"", "'"]) {
        ("has a quote inside its value", format!("remove it; {in_quotes} of the other kind"))
    } else if text.starts_with('#') || has(&[";", "# ", "#\t", " //", "\t//", " /*"]) {
        ("may have a comment or a command", format!("begin a comment with \" #\"; {in_quotes}"))
    } else if text.starts_with(['=', '(']) || has(&["|", "<", ">", "&&", " &"]) {
        ("has an operator of a shell, or a placeholder", format!("remove it; {in_quotes}"))
    } else {
        return Ok(text.to_owned());
    };
    Err(refusal(reason, remedy))
}

/// Whether the text contains `METASTORE_…=` or `ETCD_…=` after whitespace.
fn has_assignment(text: &str) -> bool {
    text.split(char::is_whitespace).skip(1).any(|word| {
        word.split_once('=').is_some_and(|(name, _)| {
            is_name(name) && (name.starts_with("METASTORE_") || name.starts_with("ETCD_"))
        })
    })
}

/// Whether a shell or a template would replace a part of the text.
pub(crate) fn has_expansion(text: &str) -> bool {
    let mut marks = text.match_indices(['$', '`', '{']);
    marks.any(|(at, _)| text.get(at..).is_some_and(begins_expansion))
}

fn begins_expansion(text: &str) -> bool {
    let is_variable = |next: char| next.is_ascii_alphanumeric() || "_{($?!@*#'\"-".contains(next);
    text.starts_with('`')
        || text.starts_with("{{")
        || text.strip_prefix('$').is_some_and(|rest| rest.starts_with(is_variable))
}

/// Quotes the text so that both the settings file and a shell read it literally.
pub fn quoted(text: &str) -> String {
    if !text.contains('\'') {
        return format!("'{text}'");
    }
    let escape = |text: String, mark: &str| text.replace(mark, &format!("\\{mark}"));
    format!("\"{}\"", ["\\", "\"", "$", "`"].into_iter().fold(text.to_owned(), escape))
}

fn expansion_refusal() -> Refusal {
    refusal("has a ~, $, ` or {{, and nothing is expanded here", IN_SINGLE_QUOTES)
}

fn backslash_refusal() -> Refusal {
    refusal("has a backslash, which shells and other tools read differently", IN_SINGLE_QUOTES)
}

#[cfg(test)]
#[path = "syntax_tests.rs"]
mod tests;
