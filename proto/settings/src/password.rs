//! Reads a password from its file, and finds the characters in it that an editor does not show.

use std::fs::File;
use std::io::Read;

use icu_properties::props::{
    BinaryProperty, DefaultIgnorableCodePoint, EnumeratedProperty, GeneralCategory,
    GeneralCategoryGroup,
};

use crate::{Password, Secret};

/// Returns the password, reading it from its file if necessary. The error says why the file cannot
/// be used.
pub fn password_text(password: &Password, bytes_max: usize) -> Result<Secret, String> {
    match password {
        Password::Text(text) => Ok(text.clone()),
        Password::File(path) => {
            read_password(File::open(path).map_err(|it| it.to_string())?, bytes_max)
        }
    }
}

/// Reads a password to the end of `source`. Line breaks at its end are not part of it.
pub fn read_password(source: impl Read, bytes_max: usize) -> Result<Secret, String> {
    let mut bytes = Vec::new();
    // The limit leaves room for trailing line breaks, and ends the read of an endless source.
    let most = 2 * bytes_max as u64;
    source.take(most).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    let text = str::from_utf8(&bytes).map_err(|_invalid| match bytes[..] {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "the password is in UTF-16, and must be in UTF-8",
        _ => "the password is not valid UTF-8",
    })?;
    match text.trim_end_matches(['\r', '\n']) {
        password if (1..=bytes_max).contains(&password.len()) => Ok(password.to_owned().into()),
        _ => Err(format!("a password must have 1 to {bytes_max} bytes")),
    }
}

/// Says why the password differs from what an editor shows, if it does. The password is still used
/// as it is, because clients may read the same file.
pub fn invisible_in_password(password: &Secret) -> Option<String> {
    let text = password.expose();
    let cause = match text.chars().find(|letter| is_invisible(*letter)) {
        Some('\u{feff}') => "contains a byte order mark (U+FEFF)".to_owned(),
        Some('\r' | '\n') => "contains a line break".to_owned(),
        Some('\0') => "contains a zero byte, as text in UTF-16 does".to_owned(),
        Some(other) => format!("contains the invisible character U+{:04X}", u32::from(other)),
        None if text.trim() != text => "begins or ends with a space".to_owned(),
        None => return None,
    };
    Some(format!("the password {cause}, which is part of it"))
}

/// Whether an editor shows the character as nothing, or as if it were the ordinary space.
fn is_invisible(letter: char) -> bool {
    let category = GeneralCategory::for_char(letter);
    let unprintable = GeneralCategoryGroup::Other.union(GeneralCategoryGroup::Separator);
    DefaultIgnorableCodePoint::for_char(letter) || (letter != ' ' && unprintable.contains(category))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_an_editor_hides_is_reported() {
        let found = |text: &str| invisible_in_password(&text.to_owned().into());
        for text in ["a b", "'\"\\", "pässwört", "e\u{301}", "密码", "नमस्ते"] {
            assert_eq!(found(text), None, "{text:?}");
        }
        for (text, cause) in [
            ("\u{feff}a", "byte order mark"),
            ("a\u{200b}b", "U+200B"),
            ("a\u{a0}b", "U+00A0"),
            ("a\u{fe0f}", "U+FE0F"),
            ("a\u{3164}", "U+3164"),
            ("a\t", "U+0009"),
            ("\na", "line break"),
            ("a\0b\0", "UTF-16"),
            ("a ", "space"),
            (" a", "space"),
        ] {
            assert!(found(text).unwrap().contains(cause), "{text:?}");
        }
    }

    #[test]
    fn a_password_is_its_file_without_the_last_line_break() {
        let longest = "x".repeat(72);
        for text in ["a b ", "a b \n", "a b \r\n", &format!("{longest}\r\n")] {
            let password = read_password(text.as_bytes(), 72).unwrap();
            assert_eq!(password.expose(), text.trim_end_matches(['\r', '\n']));
        }
        for text in [&b""[..], b"\n", b"\xff", format!("{longest}x").as_bytes()] {
            assert!(read_password(text, 72).is_err(), "{text:?}");
        }
        assert!(read_password(&b"\xff\xfea\0"[..], 72).unwrap_err().contains("UTF-16"));
        assert!(read_password(std::io::repeat(b'x'), 72).is_err());
    }
}
