//! Decodes text files with byte order marks, CRLF line ends or legacy encodings.

/// The replacement for bytes that are not UTF-8. Parsers accept it in a comment and refuse it in a name or a
/// value.
pub const NOT_UTF8: char = char::REPLACEMENT_CHARACTER;

/// A file's text without a byte order mark, and with LF for CRLF. Line numbers are those of the file.
///
/// Comments may be in any encoding that extends ASCII, so bytes that are not UTF-8 become [`NOT_UTF8`].
pub fn decode(bytes: &[u8]) -> String {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    };
    text.replace("\r\n", "\n")
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (pairs, odd) = bytes.as_chunks::<2>();
    let characters = char::decode_utf16(pairs.iter().copied().map(unit));
    characters.map(|c| c.unwrap_or(NOT_UTF8)).chain(odd.iter().map(|_| NOT_UTF8)).collect()
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn saved_forms_give_the_clean_text() {
        assert_eq!(decode(b"\xef\xbb\xbfa {\r\n}\r\n"), "a {\n}\n");
        assert_eq!(decode(b"\xff\xfea\0\r\0\n\0"), "a\n");
        assert_eq!(decode(b"\xfe\xff\0a\0\n"), "a\n");
    }

    #[test]
    fn foreign_bytes_never_swallow_the_end_of_a_line() {
        assert_eq!(decode(b"# gr\xfc\xdf\nkey\n"), "# gr\u{fffd}\u{fffd}\nkey\n");
    }
}
