//! Consumes tokens, and describes unexpected ones.

use conf::{Diagnostic, Span, Token, TokenKind, nearest};

use super::{Parser, known_text};
use crate::model::Word;
use crate::statements;

impl Parser<'_> {
    pub(crate) fn next(&mut self) -> Token {
        let token = self.lexer.next(self.sources);
        self.previous = token.span;
        token
    }

    pub(crate) fn peek(&self) -> Token {
        self.lexer.peek(self.sources)
    }

    /// Consumes the next token if it is the keyword `word`.
    pub(crate) fn accept(&mut self, word: &str) -> bool {
        let is_next = self.peek_is(word);
        if is_next {
            self.next();
        }
        is_next
    }

    pub(crate) fn peek_is(&self, word: &str) -> bool {
        let token = self.peek();
        token.kind == TokenKind::Word && self.sources.slice(token.span) == word
    }

    /// Consumes raw text up to `delimiter` or the end of the line, without tokenizing it.
    pub(crate) fn raw_until(&mut self, delimiter: char) -> Span {
        let span = self.lexer.take_raw(self.sources, delimiter);
        self.previous = span;
        span
    }

    pub(crate) fn previous(&self) -> Span {
        self.previous
    }

    /// Consumes `punctuation` or reports it as missing. A missing `;` is reported after the previous token,
    /// not at the next one.
    pub(crate) fn expect(&mut self, punctuation: char) -> Result<Span, Diagnostic> {
        let before = self.previous;
        let token = self.peek();
        if token.is(punctuation) {
            return Ok(self.next().span);
        }
        if punctuation == ';' {
            let end = Span { start: before.end, ..before };
            return Err(Diagnostic::error("missing `;`", end, "expected `;` here")
                .help("every statement ends with `;`"));
        }
        Err(self.unexpected(token, &format!("`{punctuation}`")))
    }

    /// The diagnostic for a token that is invalid or not the `expected` one.
    pub(crate) fn unexpected(&self, token: Token, expected: &str) -> Diagnostic {
        let text = self.sources.slice(token.span);
        match token.kind {
            TokenKind::UnterminatedString => {
                Diagnostic::error("unterminated string", token.span, "no closing `\"` on this line")
                    .help("close the string with `\"`; a string cannot span lines")
            }
            TokenKind::StringTooLong => Diagnostic::error("string is too long", token.span, "")
                .help(format!("a string has at most {} bytes", conf::STRING_BYTES_MAX)),
            TokenKind::WordTooLong => Diagnostic::error("word is too long", token.span, "")
                .help(format!("a word has at most {} bytes", conf::WORD_BYTES_MAX)),
            TokenKind::Stray(conf::NOT_UTF8) => {
                Diagnostic::error("bytes that are not UTF-8 outside a comment", token.span, "")
                    .help("save the file as UTF-8")
            }
            TokenKind::Stray(c) => Diagnostic::error(
                format!("unexpected character `{c}`"),
                token.span,
                format!("expected {expected}"),
            )
            .help("put a value with characters other than letters, digits and ./_- into quotes"),
            TokenKind::End => {
                // Point at the last character, because the end of the file cannot be highlighted.
                let end = self.sources.text(token.span.file).trim_end().len();
                let last = Span { start: end.saturating_sub(1), end, ..token.span };
                Diagnostic::error(
                    "unexpected end of the file",
                    last,
                    format!("expected {expected} after this"),
                )
                .help("is a `}` missing?")
            }
            TokenKind::Word | TokenKind::String | TokenKind::Punctuation(_) => {
                Diagnostic::error(format!("unexpected `{text}`"), token.span, format!("expected {expected}"))
            }
        }
    }

    /// The diagnostic for a word that is not one of `known`, with a suggestion.
    pub(crate) fn unknown(&self, token: Token, what: &str, known: &[&str]) -> Diagnostic {
        if token.kind != TokenKind::Word {
            return self.unexpected(token, &known_text(known));
        }
        let text = self.sources.slice(token.span);
        if let Some(found) = statements::class(text).and_then(|class| class.check(format_args!("`{text}`"))) {
            return Diagnostic::error(found.to_string(), token.span, "").help("remove it");
        }
        let help = match nearest(text, known.iter().copied()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("one of {}", known_text(known)),
        };
        Diagnostic::error(format!("unknown {what} `{text}`"), token.span, "").help(help)
    }

    /// Consumes a word or a quoted string.
    pub(crate) fn value(&mut self, expected: &str) -> Result<Word, Diagnostic> {
        let token = self.peek();
        match token.value(self.sources) {
            Some(text) => {
                let text = text.into_owned();
                self.next();
                Ok(Word { text, span: token.span })
            }
            None => Err(self.unexpected(token, expected)),
        }
    }

    /// Consumes an integer between `min` and `max`, inclusive.
    pub(crate) fn integer(&mut self, what: &str, min: u32, max: u32) -> Result<(u32, Span), Diagnostic> {
        let word = self.value("a number")?;
        let out_of_range = |message: String| {
            Diagnostic::error(message, word.span, "").help(format!("{what} is {min} to {max}"))
        };
        match word.text.parse::<u64>() {
            Err(_) => Err(out_of_range(format!("`{}` is not a number", word.text))),
            Ok(number) => match u32::try_from(number) {
                Ok(small) if (min..=max).contains(&small) => Ok((small, word.span)),
                _ => Err(out_of_range(format!("{what} `{number}` is out of range"))),
            },
        }
    }
}
