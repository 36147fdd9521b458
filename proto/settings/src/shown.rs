//! Makes texts from the environment safe to print: without control characters for the terminal, and
//! without passwords. Everything that prints a variable, its value or a finding uses this.

use serde::{Serialize, Serializer};

use super::value::urls;
use super::variable::{Kind, Variable};

/// What is printed in place of a secret.
pub(crate) const HIDDEN: &str = "<hidden>";

/// Escapes control characters and other invisible characters as Rust does (`\u{1b}`), so that the
/// text stays on one line and cannot send commands to a terminal.
pub fn escape_unprintable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_printable(character) {
            shown.push(character);
        } else {
            shown.extend(character.escape_debug());
        }
    }
    shown
}

/// Escapes the invisible characters in a JSON document with JSON's own syntax (`\u009b`), so that
/// the document still has the same values.
pub fn escape_unprintable_in_json(document: &str) -> String {
    let mut shown = String::with_capacity(document.len());
    for character in document.chars() {
        match character {
            // In valid JSON, these three occur unescaped only as whitespace outside strings.
            '\n' => shown.push('\n'),
            '\r' | '\t' => shown.push(' '),
            character if is_printable(character) => shown.push(character),
            character => {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    shown.push_str(&format!("\\u{unit:04x}"));
                }
            }
        }
    }
    shown
}

/// Whether a character is visible, and controls nothing.
fn is_printable(character: char) -> bool {
    // `escape_debug` leaves printable characters as they are, except for quotes and backslashes.
    matches!(character, '"' | '\'' | '\\') || character.escape_debug().len() == 1
}

/// Serializes a text after [`escape_unprintable`]. JSON's own escaping is not enough: it leaves
/// some control characters as they are, and a tool such as `jq -r` unescapes the others.
pub(super) fn serialize<S: Serializer>(
    text: impl AsRef<str>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&escape_unprintable(text.as_ref()))
}

pub(super) fn serialize_optional<S: Serializer>(
    text: &Option<String>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    text.as_deref().map(escape_unprintable).serialize(serializer)
}

/// The beginning of a value that is too long for a message.
pub(super) fn shortened(text: &str) -> String {
    const CHARACTERS_MAX: usize = 1000;
    match text.char_indices().nth(CHARACTERS_MAX).and_then(|(end, _)| text.get(..end)) {
        Some(beginning) => format!("{beginning}…"),
        None => text.to_owned(),
    }
}

/// Returns a variable's value with anything removed that may be a credential. A URL loses its user,
/// password and query, as in `http://…@host:2379`.
///
/// The URL may be malformed, or in a variable that expects no URL. Everything before the last `@`
/// is therefore omitted, unless the `@` is known to be part of a name.
pub(super) fn redact_value(variable: &Variable, text: &str) -> String {
    // Two assignments in one line of `docker run --env-file` become one value.
    if let Some((before, _)) = text.split_once("_PASSWORD=") {
        return format!("{}_PASSWORD={HIDDEN}", redact_value(variable, before));
    }
    if may_be_secret(variable, text) {
        return HIDDEN.to_owned();
    }
    match variable.kind {
        Kind::Text | Kind::Path | Kind::Quotas => redact_name_or_path(text),
        Kind::Members if is_plain_member_list(text) => text.to_owned(),
        Kind::Clients if text.split(',').all(has_no_url) => text.to_owned(),
        _ => redact_url(text),
    }
}

/// Whether the whole value must be hidden, because it is a secret or may be one by mistake.
fn may_be_secret(variable: &Variable, text: &str) -> bool {
    // An `age` private key may have been pasted where a public key or a path belongs.
    let is_private_key = text.to_ascii_uppercase().contains("AGE-SECRET-KEY-");
    let is_misplaced_credential = match variable.name {
        // This variable takes a type of token, but its name suggests that it takes a token.
        "METASTORE_AUTH_TOKEN" => !matches!(text.split(',').next(), Some("simple" | "jwt")),
        // This variable takes a name, but etcdctl takes `NAME:PASSWORD`.
        "METASTORE_FOLLOW_USER" => text.contains(':'),
        _ => false,
    };
    variable.is_secret() || is_private_key || is_misplaced_credential
}

/// Whether `text` is a valid list of members in which no name can be `USER:PASSWORD@HOST`.
fn is_plain_member_list(text: &str) -> bool {
    urls::members(text).is_ok_and(|members| members.iter().all(|(name, _)| !name.contains(':')))
}

/// Whether an item in a list of rate-limit exemptions cannot be part of a URL. A user name may
/// contain any character, as in `user:alice@example.com`.
fn has_no_url(item: &str) -> bool {
    let is_name = ["user:", "cn:"].into_iter().any(|kind| item.trim_start().starts_with(kind));
    is_name || !(item.contains(['@', '?']) || item.contains("://"))
}

/// Redacts a name or a path if it looks like a URL: it contains `://`, or a colon before an `@`. An
/// `@` alone is common in such a text.
pub(super) fn redact_name_or_path(text: &str) -> String {
    let has_password = text.rsplit_once('@').is_some_and(|(before, _)| before.contains(':'));
    if has_password || text.contains("://") { redact_url(text) } else { text.to_owned() }
}

/// Omits everything between the scheme and the last `@`, and a query that contains `=`.
fn redact_url(text: &str) -> String {
    let text = match text.rsplit_once('@') {
        Some((before, after)) => format!("{}…@{after}", scheme(before)),
        None => text.to_owned(),
    };
    match text.split_once('?') {
        Some((before, query)) if query.contains('=') => format!("{before}?…"),
        Some(_) | None => text,
    }
}

/// The leading `http://` or `https://`, or nothing. Everything after it may belong to a password,
/// which may hold commas and slashes, too.
fn scheme(text: &str) -> &'static str {
    let begins = |scheme: &&str| {
        text.get(..scheme.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(scheme))
    };
    ["http://", "https://"].into_iter().find(begins).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_the_rest_is_not() {
        for (text, expected) in [
            ("METASTORE_\u{1b}[2J", "METASTORE_\\u{1b}[2J"),
            ("one\nerror: two\r\t\u{7f}", "one\\nerror: two\\r\\t\\u{7f}"),
            ("\u{9b}2J", "\\u{9b}2J"),
            ("a\u{202e}b\u{200b}\u{2028}", "a\\u{202e}b\\u{200b}\\u{2028}"),
            ("it's \"C:\\x\" – ä 🦀", "it's \"C:\\x\" – ä 🦀"),
        ] {
            assert_eq!(escape_unprintable(text), expected);
        }
    }

    #[test]
    fn a_json_document_keeps_its_values() {
        for (document, expected) in [
            ("{\r\n\t\"a\": \"\\u001b\\n\"}\n", "{ \n \"a\": \"\\u001b\\n\"}\n"),
            ("[\"\u{7f}\u{9b}\u{202e}\"]", "[\"\\u007f\\u009b\\u202e\"]"),
            ("[\"\u{e0001} – ä 🦀\"]", "[\"\\udb40\\udc01 – ä 🦀\"]"),
        ] {
            assert_eq!(escape_unprintable_in_json(document), expected);
        }
    }

    #[test]
    fn no_part_of_a_password_is_left() {
        let urls = "METASTORE_LISTEN_CLIENT_URLS";
        let members = "METASTORE_INITIAL_CLUSTER";
        for (name, text, expected) in [
            (urls, "http://user:secret@0.0.0.0:2379", "http://…@0.0.0.0:2379"),
            (urls, "HTTPS://user:secret@a:1", "https://…@a:1"),
            (urls, "user:secret@a:1", "…@a:1"),
            (urls, "http://u:se,cr@e/t@a:1", "http://…@a:1"),
            (urls, "http://u:secret@a:1,http://u:secret@b:2", "http://…@b:2"),
            (urls, "u:secret@a:1,http://b:2", "…@a:1,http://b:2"),
            (urls, "http://a:1,http://b:2", "http://a:1,http://b:2"),
            ("METASTORE_SIDECAR_LISTEN", "u:secret@[::]:2381", "…@[::]:2381"),
            ("METASTORE_DISTRIBUTED_TRACING_ADDRESS", "https://u:secret@h:1", "https://…@h:1"),
            (members, "a=http://u:secret@b:1", "…@b:1"),
            (members, "a=http://u:se,cret@b:1", "…@b:1"),
            (members, "http://u:secret@h:1/?a=b", "http://…@h:1/?…"),
            (members, "a=http://h:1,http://u:secret@h:2/?t=5s", "…@h:2/?…"),
            (members, "u:secret@h:1=a", "…@h:1=a"),
            (members, "u:secret@h=http://h:1", "…@h=http://h:1"),
            (members, "a=http://u:se,cret@h:1?a", "…@h:1?a"),
            (urls, "http://h:1/?password=secret", "http://h:1/?…"),
            ("METASTORE_MAX_TXN_OPS", "http://u:secret@h", "http://…@h"),
            ("METASTORE_ENV_FILE", "https://u:secret@h/a", "https://…@h/a"),
            (members, "a@b=http://c:1,a@b=http://c:2", "a@b=http://c:1,a@b=http://c:2"),
            ("METASTORE_DATA_DIR", "/data@home", "/data@home"),
        ] {
            let variable = Variable::find(name).unwrap();
            assert_eq!(redact_value(variable, text), expected);
        }
    }
}
