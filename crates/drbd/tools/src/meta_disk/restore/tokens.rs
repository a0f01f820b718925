//! The lexer for meta-data dumps. Upstream: drbdmeta_scanner.fl, `md_parse_error`.

/// One token of the text that `drbdmeta dump-md` prints and `restore-md` reads.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Token {
    /// One of `{};[]`.
    Punctuation(char),
    /// A quoted string of 1 to 20 characters.
    String(String),
    /// `0x` followed by 16 hexadecimal digits.
    Hex64(u64),
    /// `0x` followed by 8 hexadecimal digits.
    Hex32(u32),
    /// A decimal number of at most 19 digits.
    Number(u64),
    /// A keyword of the text that `drbdmeta dump-md` prints.
    Word(String),
    /// Text in a meta-data dump that is not a valid token. The string is the error message.
    Bad(String),
    End,
}

/// A parse error in a DRBD meta-data dump: a token differs from the one that the grammar requires.
#[derive(Debug, thiserror::Error)]
#[error("Parse error in line {line}: {expected} expected{}", describe(.found))]
pub struct SyntaxError {
    line: usize,
    expected: String,
    found: Token,
}

/// The end of a [`SyntaxError`]'s message, which says what was found.
fn describe(found: &Token) -> String {
    match found {
        Token::End => ", but end of file encountered".to_owned(),
        Token::Bad(why) => format!("; {why}"),
        Token::Punctuation(sign) => format!(", not '{sign}'"),
        Token::Number(_) | Token::Hex32(_) | Token::Hex64(_) => ", not some number".to_owned(),
        Token::Word(word) | Token::String(word) => format!(", not '{word}'"),
    }
}

/// A lexer over the text of a dump, with helpers that expect a specific token.
pub struct Lexer<'t> {
    rest: &'t str,
    line: usize,
}

/// An invalid word in a meta-data dump is truncated to this length when an error message quotes it.
const WORD_BYTES_MAX: usize = 100;

impl<'t> Lexer<'t> {
    pub fn new(text: &'t str) -> Self {
        Self { rest: text, line: 1 }
    }

    fn skip_blank(&mut self) {
        loop {
            let trimmed = self.rest.trim_start_matches([' ', '\t', '\r']);
            self.rest = match trimmed.as_bytes().first() {
                Some(b'\n') => {
                    self.line += 1;
                    &trimmed[1..]
                }
                Some(b'#') => &trimmed[trimmed.find('\n').unwrap_or(trimmed.len())..],
                _ => {
                    self.rest = trimmed;
                    return;
                }
            };
        }
    }

    /// Consumes the next token, skipping white space and comments.
    pub fn next(&mut self) -> Token {
        self.skip_blank();
        let Some(first) = self.rest.chars().next() else { return Token::End };
        if "{};[]".contains(first) {
            self.rest = &self.rest[1..];
            return Token::Punctuation(first);
        }
        if first == '"' {
            let end = self.rest[1..].find(['"', '\n']).map(|at| at + 1);
            let whole = end.filter(|&end| self.rest[end..].starts_with('"') && (2..=21).contains(&end));
            let Some(end) = whole else {
                let shown: String = self.rest.chars().take(21).collect();
                self.rest = "";
                return Token::Bad(format!("line {}: invalid string: {shown} ...", self.line));
            };
            let text = self.rest[1..end].to_owned();
            self.rest = &self.rest[end + 1..];
            return Token::String(text);
        }
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        let end = self.rest.find(|c| !is_part(c)).unwrap_or(self.rest.len());
        if end == 0 {
            self.rest = &self.rest[first.len_utf8()..];
            return Token::Bad(format!("got invalid input character '\\x{:02x}' [{first}]", first as u32));
        }
        let word = &self.rest[..end];
        self.rest = &self.rest[end..];
        self.classify(word)
    }

    fn classify(&self, word: &str) -> Token {
        let bad = |what: &str| {
            let shown: String = word.chars().take(WORD_BYTES_MAX).collect();
            Token::Bad(format!("line {}: {what}: {shown} ...", self.line))
        };
        if let Some(digits) = word.strip_prefix("0x") {
            return match (digits.len(), u64::from_str_radix(digits, 16)) {
                (16, Ok(number)) => Token::Hex64(number),
                (8, Ok(number)) => Token::Hex32(number as u32),
                _ => bad("invalid hex number (only 8 or 16 hex digits accepted)"),
            };
        }
        if word.bytes().all(|b| b.is_ascii_digit()) {
            return match word.parse() {
                Ok(number) if word.len() <= 19 => Token::Number(number),
                _ => bad("number too big"),
            };
        }
        Token::Word(word.to_owned())
    }

    /// The error for an unexpected token on the current line.
    pub fn unexpected(&self, expected: &str, found: Token) -> SyntaxError {
        SyntaxError { line: self.line, expected: expected.to_owned(), found }
    }

    pub fn word(&mut self, keyword: &str) -> Result<(), SyntaxError> {
        match self.next() {
            Token::Word(word) if word == keyword => Ok(()),
            other => Err(self.unexpected(&format!("keyword '{keyword}'"), other)),
        }
    }

    /// Consumes the given punctuation character: `;`, `{` or `}`.
    pub fn punctuation(&mut self, sign: char) -> Result<(), SyntaxError> {
        let name = match sign {
            ';' => "semicolon (;)",
            '{' => "opening brace ({)",
            _ => "closing brace (})",
        };
        match self.next() {
            Token::Punctuation(found) if found == sign => Ok(()),
            other => Err(self.unexpected(name, other)),
        }
    }

    /// Consumes a quoted string.
    pub fn string(&mut self) -> Result<String, SyntaxError> {
        match self.next() {
            Token::String(text) => Ok(text),
            other => {
                Err(self.unexpected("short quoted string (\"..up to 20 characters, no newline..\")", other))
            }
        }
    }

    /// Consumes a 16-digit hexadecimal number.
    pub fn hex64(&mut self) -> Result<u64, SyntaxError> {
        match self.next() {
            Token::Hex64(number) => Ok(number),
            other => Err(self.unexpected("a 16-digit hex number", other)),
        }
    }

    /// Consumes an 8-digit hexadecimal number.
    pub fn hex32(&mut self) -> Result<u32, SyntaxError> {
        match self.next() {
            Token::Hex32(number) => Ok(number),
            other => Err(self.unexpected("an 8-digit hex number", other)),
        }
    }

    /// Consumes `KEYWORD NUMBER;` and returns the number.
    pub fn setting(&mut self, keyword: &str) -> Result<u64, SyntaxError> {
        self.word(keyword)?;
        let number = match self.next() {
            Token::Number(number) => number,
            other => return Err(self.unexpected("number ([0-9], up to 20 digits)", other)),
        };
        self.punctuation(';')?;
        Ok(number)
    }

    /// Checks that the input is exhausted.
    pub fn end(&mut self) -> Result<(), SyntaxError> {
        match self.next() {
            Token::End => Ok(()),
            other => Err(self.unexpected("end of file", other)),
        }
    }
}
