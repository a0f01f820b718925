//! Decodes text files with byte order marks, CRLF line ends or comments in legacy encodings.

use encoding_rs::{Encoding, UTF_8};

/// The replacement for bytes that are not UTF-8. Parsers accept it in a comment and refuse it in a name or a
/// value.
pub const NOT_UTF8: char = char::REPLACEMENT_CHARACTER;

/// A file's text without a byte order mark, and with LF for CRLF. Line numbers are those of the file.
///
/// Comments may be in any encoding that extends ASCII, so bytes that are not UTF-8 become [`NOT_UTF8`].
pub fn decode(bytes: &[u8]) -> String {
    let (text, ..) = UTF_8.decode(bytes);
    text.replace("\r\n", "\n")
}

pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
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
