//! Reads a password from its file.

use std::fs::File;
use std::io::Read;

use crate::{PASSWORD_BYTES_MAX, Password, Secret};

/// The error says why the file cannot be used.
pub fn password_text(password: &Password) -> Result<Secret, String> {
    match password {
        Password::Text(text) => Ok(text.clone()),
        Password::File(path) => read_password(File::open(path).map_err(|it| it.to_string())?),
    }
}

/// Reads a password to the end of `source`. Line breaks at its end are not part of it.
pub fn read_password(source: impl Read) -> Result<Secret, String> {
    let mut text = String::new();
    let most = 2 * PASSWORD_BYTES_MAX as u64;
    source.take(most).read_to_string(&mut text).map_err(|error| error.to_string())?;
    match text.trim_end_matches(['\r', '\n']) {
        password if (1..=PASSWORD_BYTES_MAX).contains(&password.len()) => {
            Ok(password.to_owned().into())
        }
        _ => Err(format!("a password must have 1 to {PASSWORD_BYTES_MAX} bytes")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_its_file_without_the_last_line_break() {
        let longest = "x".repeat(72);
        for text in ["a b ", "a b \n", "a b \r\n", &format!("{longest}\r\n")] {
            let password = read_password(text.as_bytes()).unwrap();
            assert_eq!(password.expose(), text.trim_end_matches(['\r', '\n']));
        }
        for text in [&b""[..], b"\n", b"\xff", format!("{longest}x").as_bytes()] {
            assert!(read_password(text).is_err(), "{text:?}");
        }
        assert!(read_password(std::io::repeat(b'x')).is_err());
    }
}
