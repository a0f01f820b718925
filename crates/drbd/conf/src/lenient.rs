//! Lenient loading for analysis: accepts the syntax of any drbdadm version, and returns a result despite
//! errors.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use conf::{Diagnostic, Files, ReadError, Sources, Span, Token, TokenKind};
use support::Support;

use super::model::{Config, Resource};
use super::options::OptionDef;
use super::parse::{Parser, default_includes};
use super::statements;
use super::value::{Scale, number};

/// A DRBD configuration that was parsed leniently for analysis, with the errors and unsupported statements
/// found in it.
#[derive(Debug)]
pub struct LenientConfig {
    /// The part of the configuration that could be parsed.
    pub config: Config,
    /// The first syntax error of each file; the rest of that file is missing from `config`.
    pub syntax_errors: Vec<Diagnostic>,
    /// The errors that did not stop the parser.
    pub errors: Vec<Diagnostic>,
    /// Statements that some version of drbd-utils accepts but [`super::load`] refuses.
    pub unsupported: Vec<Unsupported>,
    /// [`Files::identity`] of every file that is part of the configuration.
    pub included: HashSet<PathBuf>,
}

/// A statement that only other versions of DRBD accept.
#[derive(Debug)]
pub struct Unsupported {
    /// The DRBD resource whose section contains the unsupported statement; `None` in `common` and at the top
    /// level.
    pub resource: Option<String>,
    /// Where the unsupported statement is in the DRBD configuration files.
    pub span: Span,
}

/// The syntax errors and unsupported statements that the parser collects when it loads a configuration
/// leniently for analysis.
#[derive(Default)]
pub(super) struct Tolerance {
    pub(super) syntax_errors: Vec<Diagnostic>,
    unsupported: Vec<Unsupported>,
}

/// Loads /etc/drbd.conf in `files`, or /etc/drbd.d if that file is missing.
///
/// # Errors
/// If /etc/drbd.conf exists and cannot be read.
pub fn load_leniently(files: &dyn Files) -> Result<LenientConfig, ReadError> {
    let path = Path::new("/etc/drbd.conf");
    let mut sources = Sources::new();
    let file = if files.exists(path) {
        sources.read(files, path)?
    } else {
        sources.add(path, default_includes(files).into())?
    };
    let mut parser = Parser::new(files, &mut sources, file);
    parser.tolerance = Some(Tolerance::default());
    parser.file();
    parser.finish();
    let Parser { global, common, resources, findings, tolerance, read_files, templates, version_9, .. } =
        parser;
    let included: HashSet<PathBuf> = read_files.into_iter().chain(templates.into_keys()).collect();
    let Tolerance { syntax_errors, unsupported } = tolerance.unwrap_or_default();
    let (warnings, errors) = findings.into_iter().partition(Diagnostic::is_warning);
    let config = Config { sources, global, common, resources, version_9, warnings };
    Ok(LenientConfig { config, syntax_errors, errors, unsupported, included })
}

/// Whether DRBD 8.3 or DRBD 9 accepts this value for the option, although DRBD 8.4 does not.
pub(super) fn is_valid_elsewhere(option: &OptionDef, value: &str) -> bool {
    let within = |min, max| number(value, Scale::One).is_some_and(|number| (min..=max).contains(&number));
    match option.name {
        "al-extents" | "congestion-extents" => within(7, 66),
        "sndbuf-size" | "rcvbuf-size" => within(0, 128 << 20),
        "c-max-rate" => within(0, 0),
        "rr-conflict" => ["retry-connect", "auto-discard"].contains(&value),
        _ => false,
    }
}

impl Parser<'_> {
    /// When parsing leniently for analysis, records the statement at `span` as unsupported and returns true.
    /// In a normal parse, returns false.
    pub(super) fn tolerates(&mut self, span: Span) -> bool {
        let Some(tolerance) = &mut self.tolerance else { return false };
        tolerance.unsupported.push(Unsupported { resource: None, span });
        true
    }

    /// Like `tolerates`, for a statement of a resource that has been parsed already.
    pub(super) fn tolerates_in(&mut self, resource: &Resource, span: Span) -> bool {
        let Some(tolerance) = &mut self.tolerance else { return false };
        tolerance.unsupported.push(Unsupported { resource: Some(resource.name.text.clone()), span });
        true
    }

    /// Consumes the first token of the next statement. When parsing leniently, it
    /// first skips any unsupported statements.
    pub(super) fn keyword(&mut self) -> Result<Token, Diagnostic> {
        loop {
            let token = self.next();
            let word = self.sources.slice(token.span);
            let is_unsupported =
                self.tolerance.is_some() && matches!(statements::class(word), Some(Support::Unsupported(..)));
            if !is_unsupported {
                return Ok(token);
            }
            let end = self.skip_statement()?;
            self.tolerates(token.span.to(end));
        }
    }

    /// Consumes tokens through the `;` or `}` that ends the current statement.
    pub(super) fn skip_statement(&mut self) -> Result<Span, Diagnostic> {
        let mut depth = 0_usize;
        loop {
            let token = self.next();
            match (token.kind, depth) {
                (TokenKind::Punctuation(';'), 0) | (TokenKind::Punctuation('}'), 1) => return Ok(token.span),
                (TokenKind::End, _) | (TokenKind::Punctuation('}'), 0) => {
                    return Err(self.unexpected(token, "the end of the statement"));
                }
                (TokenKind::Punctuation('{'), _) => depth += 1,
                (TokenKind::Punctuation('}'), _) => depth -= 1,
                _ => {}
            }
        }
    }

    /// Attributes the unsupported statements inside a newly parsed resource to that resource.
    pub(super) fn claim_unsupported(&mut self, resource: &Resource) {
        let Span { file, start, .. } = resource.span;
        let latest = self.tolerance.iter_mut().flat_map(|tolerance| &mut tolerance.unsupported).rev();
        for statement in latest.take_while(|found| found.span.file == file && found.span.start > start) {
            statement.resource = Some(resource.name.text.clone());
        }
    }

    pub(super) fn has_unsupported(&self, resource: &Resource) -> bool {
        let mut all = self.tolerance.iter().flat_map(|tolerance| &tolerance.unsupported);
        all.any(|statement| statement.resource.as_ref() == Some(&resource.name.text))
    }
}
