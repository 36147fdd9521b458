//! Divides a key into prefixes, and formats keys as printable text.

use std::fmt::Write;

/// The maximum number of prefixes into which a key is divided.
pub const DEPTH_MAX: usize = 6;
/// The maximum length of a prefix, and of the part of a key that is shown.
const NAME_BYTES_MAX: usize = 256;

/// The prefixes of `key` below `parent`, shortest first. For `/registry/pods/a` and an empty
/// `parent`, they are `/registry/` and `/registry/pods/`. The key is assumed to begin with
/// `parent`, so only the length of `parent` is used.
pub fn prefixes<'k>(key: &'k [u8], parent: &[u8]) -> impl Iterator<Item = &'k [u8]> + use<'k> {
    let shortest = parent.len() + 1;
    let longest = key.len().min(NAME_BYTES_MAX);
    let candidates = (shortest..=longest).filter_map(|length| key.get(..length));
    candidates.filter(|it| is_whole_prefix(it)).take(DEPTH_MAX)
}

/// A prefix ends at each `/` or `:` that follows a byte other than these two. The rule does not
/// look ahead, so a prefix has the same level in all keys that begin with it.
fn is_whole_prefix(candidate: &[u8]) -> bool {
    let is_separator = |byte: &u8| matches!(byte, b'/' | b':');
    matches!(candidate, [.., previous, last] if !is_separator(previous) && is_separator(last))
}

/// Truncates a long key to the name under which it is counted. It keeps one byte more than
/// [`shown`] prints, so that `shown` can tell that the key was truncated.
pub fn shortened(key: &[u8]) -> &[u8] {
    key.get(..=NAME_BYTES_MAX).unwrap_or(key)
}

/// A key as [`escaped`] text, which ends with `…` if the key is too long.
pub fn shown(key: &[u8]) -> String {
    match key.split_at_checked(NAME_BYTES_MAX) {
        Some((start, [_, ..])) => escaped(start) + "…",
        _ => escaped(key),
    }
}

/// Formats bytes as text. Visible characters stay, a backslash is doubled, and every other byte
/// becomes `\xNN`. Different inputs give different texts.
pub fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let escape = |text: &mut String, bytes: &[u8]| {
        // Writing to a `String` cannot fail.
        bytes.iter().for_each(|byte| _ = write!(text, "\\x{byte:02x}"));
    };
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '\\' => text.push_str("\\\\"),
                '"' | '\'' => text.push(letter),
                // Apart from the quotes above, `escape_debug` leaves visible characters unchanged.
                _ if letter.escape_debug().len() == 1 => text.push(letter),
                _ => escape(&mut text, letter.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_with_a_separator_that_follows_a_name() {
        let of = |key: &str| prefixes(key.as_bytes(), b"").map(shown).collect::<Vec<_>>();
        assert_eq!(of("/registry/pods/a"), ["/registry/", "/registry/pods/"]);
        let below = |prefix: &[u8]| prefixes(b"/a/bc/d/e", prefix).map(shown).collect::<Vec<_>>();
        assert_eq!([below(b"/a/"), below(b"/a/b"), below(b"/a/bc")], [["/a/bc/", "/a/bc/d/"]; 3]);
        assert_eq!(of("user:7/"), ["user:", "user:7/"]);
        assert_eq!(of("//a//b/c"), ["//a/", "//a//b/"]);
        assert_eq!((of("plain").len(), of("/").len(), of("").len()), (0, 0, 0));
        assert_eq!(of(&"a/".repeat(100)).len(), DEPTH_MAX);
        assert_eq!(
            (of(&("a".repeat(255) + "/")).len(), of(&("a".repeat(256) + "/")).len()),
            (1, 0)
        );
    }

    #[test]
    fn a_key_is_shown_as_one_short_line_of_visible_characters() {
        assert_eq!(
            shown("/é \"a\"\\\n\x1b[2J\u{202e}".as_bytes()),
            r#"/é "a"\\\x0a\x1b[2J\xe2\x80\xae"#
        );
        assert_eq!(shown(&[0, 0xff]), r"\x00\xff");
        assert_eq!(shown(&[b'a'; 256]), "a".repeat(256));
        assert_eq!(shown(shortened(&vec![b'a'; 1 << 20])), "a".repeat(256) + "…");
    }
}
