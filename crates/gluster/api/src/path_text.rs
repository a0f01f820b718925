//! Carries paths in JSON strings, although a path need not be UTF-8.
//!
//! A byte that is not part of a character becomes NUL and two hexadecimal digits. No path contains NUL, so all
//! other paths stay as they are.

use std::fmt::Write;

const MARK: char = '\0';

pub fn encode(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        for byte in chunk.invalid() {
            let _ = write!(text, "{MARK}{byte:02x}");
        }
    }
    text
}

/// Reverses [`encode`]. A NUL that is not followed by a byte above 127 stays, so that the path names nothing.
pub fn decode(text: &str) -> Vec<u8> {
    let mut pieces = text.split(MARK);
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let byte = piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match byte.filter(|byte| !byte.is_ascii()) {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend(&piece.as_bytes()[2..]);
            }
            None => {
                bytes.push(0);
                bytes.extend(piece.as_bytes());
            }
        }
    }
    bytes
}

/// Whether an encoded path was UTF-8.
pub fn is_utf8(text: &str) -> bool {
    !text.contains(MARK)
}

/// Writes the bytes of an encoded text that are not UTF-8, and those of each character that `is_unfit`, as `\xNN`.
/// A shell reads that form in `$'…'`.
pub fn escape(text: &str, is_unfit: impl Fn(char) -> bool) -> String {
    fn push_bytes(to: &mut String, bytes: &[u8]) {
        for byte in bytes {
            let _ = write!(to, "\\x{byte:02x}");
        }
    }
    let mut escaped = String::new();
    for chunk in decode(text).utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_unfit(character) {
                push_bytes(&mut escaped, character.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                escaped.push(character);
            }
        }
        push_bytes(&mut escaped, chunk.invalid());
    }
    escaped
}

/// An encoded path for a terminal: on one line, and without escape sequences.
pub fn display(text: &str) -> String {
    escape(text, char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_two_bytes_of_a_name_survive_and_are_shown_safely() {
        for first in 1..=u8::MAX {
            for second in 1..=u8::MAX {
                let path = [b'/', first, second, b'4', b'1'];
                let text = encode(&path);
                assert_eq!(decode(&text), path);
                assert!(!display(&text).contains(char::is_control), "{path:?}");
            }
        }
    }

    #[test]
    fn ordinary_names_are_unchanged() {
        assert_eq!(display(&encode("/café \\".as_bytes())), "/café \\");
        assert_eq!(display(&encode(b"/caf\xe9\n\x1b")), r"/caf\xe9\x0a\x1b");
        assert_eq!(decode("a\u{0}2f\u{0}é"), "a\u{0}2f\u{0}é".as_bytes());
    }
}
