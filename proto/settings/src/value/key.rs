//! Keys and prefixes as operators type them.

/// Decodes the escapes that core uses when it prints keys: `\xNN` is a byte, and `\\` is a
/// backslash. Any other backslash stands for itself.
pub fn unescaped_key(mut text: &[u8]) -> Vec<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|it| u8::try_from(it).ok());
    let mut bytes = Vec::with_capacity(text.len());
    loop {
        let (byte, rest) = match text {
            [] => return bytes,
            [b'\\', b'\\', rest @ ..] => (b'\\', rest),
            [b'\\', b'x', a, b, rest @ ..] if let (Some(a), Some(b)) = (digit(*a), digit(*b)) => {
                (a << 4 | b, rest)
            }
            [byte, rest @ ..] => (*byte, rest),
        };
        bytes.push(byte);
        text = rest;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_backslash_that_begins_no_escape_stays() {
        assert_eq!(super::unescaped_key(br"\x41\\a\b\x+1\x4"), br"A\a\b\x+1\x4");
    }
}
