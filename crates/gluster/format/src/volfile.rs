//! Volfiles, which describe the translator graph of a GlusterFS process from the bottom up.

use std::fmt;

use crate::Malformed;

/// One translator of the graph: a `volume … end-volume` block.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Volume {
    /// The name by which other translators list this one as a subvolume.
    pub name: String,
    /// The translator's type, such as `protocol/client`.
    pub kind: String,
    /// The `option` lines as key and value, in file order.
    pub options: Vec<(String, String)>,
    /// The names of the translator's children.
    pub subvolumes: Vec<String>,
}

/// Parses any of GlusterFS's spellings of a boolean, such as `on`, `yes` or `disable`, ignoring case.
pub fn boolean(word: &str) -> Option<bool> {
    let is_in = |words: [&str; 5]| words.iter().any(|known| known.eq_ignore_ascii_case(word));
    if is_in(["1", "on", "yes", "true", "enable"]) {
        Some(true)
    } else {
        is_in(["0", "off", "no", "false", "disable"]).then_some(false)
    }
}

impl Volume {
    /// Creates a translator with no options or subvolumes.
    pub fn new(name: impl Into<String>, kind: impl Into<String>) -> Self {
        Self { name: name.into(), kind: kind.into(), ..Self::default() }
    }

    /// Appends an `option` line.
    #[must_use]
    pub fn option(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.options.push((key.into(), value.into()));
        self
    }

    /// Appends a child to the `subvolumes` line.
    #[must_use]
    pub fn with_subvolume(mut self, below: impl Into<String>) -> Self {
        self.subvolumes.push(below.into());
        self
    }

    /// The value of the first option with this key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.options.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// The value of a boolean option; `None` if it is unset or not a boolean.
    pub fn flag(&self, key: &str) -> Option<bool> {
        boolean(self.get(key)?)
    }
}

/// Formats the block exactly as upstream's `glusterd` writes it.
impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "volume {}\n    type {}", quote(&self.name), quote(&self.kind))?;
        for (key, value) in &self.options {
            writeln!(f, "    option {} {}", quote(key), quote(value))?;
        }
        if !self.subvolumes.is_empty() {
            let words: Vec<_> = self.subvolumes.iter().map(|name| quote(name)).collect();
            writeln!(f, "    subvolumes {}", words.join(" "))?;
        }
        writeln!(f, "end-volume\n")
    }
}

/// Quotes `value` if the parser would not otherwise read it back as one plain word.
fn quote(value: &str) -> String {
    let is_plain = !value.is_empty()
        && !value.contains(|c: char| c.is_whitespace() || matches!(c, '"' | '\\' | '#'))
        && !KEYWORDS.iter().any(|keyword| value.eq_ignore_ascii_case(keyword));
    if is_plain {
        value.to_owned()
    } else {
        format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
    }
}

/// Parses a volfile: blocks of `volume NAME`, `type T`, `option K V`, `subvolumes A B …` and `end-volume`.
/// Line breaks are not significant, and `#` starts a comment.
///
/// # Errors
/// On a syntax error. The error gives the line.
pub fn parse(text: &str) -> Result<Vec<Volume>, Malformed> {
    let mut words = tokenize(text)?.into_iter().peekable();
    let mut volumes = Vec::new();
    while let Some(first) = words.next() {
        if !first.is("volume") {
            return Err(first.unexpected("`volume NAME`"));
        }
        volumes.push(volume(&mut words)?);
    }
    Ok(volumes)
}

fn volume(words: &mut std::iter::Peekable<impl Iterator<Item = Token>>) -> Result<Volume, Malformed> {
    let value = |words: &mut std::iter::Peekable<_>| -> Result<Token, Malformed> {
        words.next().ok_or_else(|| malformed("the end of the file", "`end-volume` after each volume"))
    };
    let mut volume = Volume { name: value(words)?.text, ..Volume::default() };
    loop {
        let keyword = value(words)?;
        if keyword.is("end-volume") {
            if volume.kind.is_empty() {
                return Err(keyword.unexpected("`type` before it"));
            }
            return Ok(volume);
        } else if keyword.is("type") {
            volume.kind = value(words)?.text;
        } else if keyword.is("option") {
            volume.options.push((value(words)?.text, value(words)?.text));
        } else if keyword.is("subvolumes") {
            while let Some(below) = words.next_if(|word| !KEYWORDS.iter().any(|keyword| word.is(keyword))) {
                volume.subvolumes.push(below.text);
            }
        } else {
            return Err(keyword.unexpected("type, option, subvolumes or end-volume"));
        }
    }
}

/// The keywords inside a volfile's `volume … end-volume` block. Any of them ends a list of subvolumes.
const KEYWORDS: [&str; 4] = ["type", "option", "subvolumes", "end-volume"];

fn malformed(found: impl ToString, expected: &'static str) -> Malformed {
    Malformed { place: "volfile", field: "word", found: found.to_string(), expected }
}

/// A token of a volfile, with its line number for error messages.
struct Token {
    text: String,
    line: usize,
    is_quoted: bool,
}

impl Token {
    fn is(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text.eq_ignore_ascii_case(keyword)
    }

    fn unexpected(&self, expected: &'static str) -> Malformed {
        malformed(format!("`{}` on line {}", self.text, self.line), expected)
    }
}

fn tokenize(text: &str) -> Result<Vec<Token>, Malformed> {
    let mut words = Vec::new();
    let mut line = 1;
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\n' => line += 1,
            '#' => while rest.next_if(|&c| c != '\n').is_some() {},
            '"' => {
                let mut quoted = String::new();
                loop {
                    match rest.next() {
                        Some('"') => break,
                        Some('\\') => quoted.extend(rest.next()),
                        None => {
                            let start = quoted.lines().next().unwrap_or_default();
                            return Err(malformed(format!("\"{start} on line {line}"), "a closing quote"));
                        }
                        Some(c) => quoted.push(c),
                    }
                }
                let breaks = quoted.matches('\n').count();
                words.push(Token { text: quoted, line, is_quoted: true });
                line += breaks;
            }
            c if c.is_whitespace() => {}
            c => {
                let mut text = String::from(c);
                while let Some(c) = rest.next_if(|c| !c.is_whitespace() && !matches!(c, '"' | '\\')) {
                    text.push(c);
                }
                words.push(Token { text, line, is_quoted: false });
            }
        }
    }
    match words.iter().find(|word| word.text.contains(char::REPLACEMENT_CHARACTER)) {
        Some(word) => Err(word.unexpected("UTF-8 outside comments")),
        None => Ok(words),
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_quoted_value_can_span_lines() {
        let start = "volume a\n type b\n option c \"one\ntwo";
        assert_eq!(parse(&format!("{start}\" end-volume")).unwrap()[0].get("c"), Some("one\ntwo"));
        assert_eq!(parse(&format!("{start}\" three")).unwrap_err().found, "`three` on line 4");
        assert_eq!(parse(start).unwrap_err().found, "\"one on line 3");
    }
}
