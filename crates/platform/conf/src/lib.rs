//! Shared parts of the configuration parsers: source files, tokens, includes and diagnostics.
//!
//! [`Sources`] holds the text of a configuration's files, and a [`Span`] is a position in one of them.
//! [`Lexer`] splits a file into tokens, and [`include`] expands include patterns. A [`Diagnostic`] shows the
//! user the offending text, the problem and how to fix it.

#![forbid(unsafe_code)]

mod diagnostic;
mod excerpt;
mod files;
pub mod include;
mod lexer;
mod nearest;
mod sources;
mod text;

pub use diagnostic::Diagnostic;
pub use files::{FileSystem, Files};
pub use lexer::{Lexer, STRING_BYTES_MAX, Token, TokenKind, WORD_BYTES_MAX};
pub use nearest::nearest;
pub use sources::{FILE_BYTES_MAX, FILES_MAX, FileId, ReadError, Sources, Span};
pub use text::{NOT_UTF8, decode, has_byte_order_mark};
