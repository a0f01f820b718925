//! The parser's core: loading files, includes, the top-level sections and resources.

use std::collections::HashSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use conf::{
    Diagnostic, FILE_BYTES_MAX, FileId, FileSystem, Files, Lexer, Sources, Span, Token, TokenKind, nearest,
};

use super::model::{Config, Global, Resource, Sections, Word};
use super::options::Section;
use super::statements;
use super::survey::Tolerance;
use super::unique::Unique;

/// Maximum nesting depth of includes, as in drbdadm.
const INCLUDE_DEPTH_MAX: usize = 10;

/// The errors of a configuration that could not be loaded.
#[derive(Debug)]
pub struct Invalid {
    /// The files that were read, for rendering the findings.
    pub sources: Sources,
    /// The errors and warnings.
    pub findings: Vec<Diagnostic>,
}

impl Invalid {
    /// Renders all findings with their source lines.
    pub fn render(&self, colour: bool) -> String {
        self.findings.iter().map(|finding| finding.render(&self.sources, colour)).collect()
    }
}

/// Loads the configuration at `path` and its includes.
///
/// # Errors
/// All errors found. Parsing of a file stops at its first syntax error.
pub fn load(path: &Path) -> Result<Config, Invalid> {
    load_also(path, None)
}

/// Loads the configuration at `path` (stdin for `-`), and then `also` as if it were included.
///
/// # Errors
/// As for [`load`].
pub fn load_also(path: &Path, also: Option<&Path>) -> Result<Config, Invalid> {
    if path == Path::new("-") {
        let mut bytes = Vec::new();
        return match std::io::stdin().lock().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes) {
            Ok(length) => load_with(&FileSystem, also, |sources| {
                let path = Path::new("STDIN");
                if length as u64 > FILE_BYTES_MAX {
                    return Err(conf::ReadError::TooLong { path: path.into() });
                }
                sources.add(path, conf::decode(&bytes))
            }),
            Err(error) => Err(Invalid {
                sources: Sources::new(),
                findings: vec![Diagnostic::error_without_place(format!("stdin: {error}"))],
            }),
        };
    }
    load_with(&FileSystem, also, |sources| sources.read(&FileSystem, path))
}

/// Loads the configuration at `path` from `files` instead of the local file system.
///
/// # Errors
/// As for [`load`].
pub fn load_from(files: &dyn Files, path: &Path) -> Result<Config, Invalid> {
    load_with(files, None, |sources| sources.read(files, path))
}

/// Loads `/etc/drbd.conf`. If it is missing, loads `/etc/drbd.d` as Debian's drbd.conf would.
///
/// # Errors
/// As for [`load`].
pub fn load_default(also: Option<&Path>) -> Result<Config, Invalid> {
    let file = Path::new("/etc/drbd.conf");
    if file.exists() || !Path::new("/etc/drbd.d").is_dir() {
        return load_also(file, also);
    }
    load_with(&FileSystem, also, |sources| sources.add(file, default_includes(&FileSystem).into()))
}

/// The text used in place of a missing /etc/drbd.conf.
pub(super) fn default_includes(files: &dyn Files) -> &'static str {
    if files.exists(Path::new("/etc/drbd.d/global_common.conf")) {
        "include \"drbd.d/global_common.conf\";\ninclude \"drbd.d/*.res\";\n"
    } else {
        "include \"drbd.d/*.res\";\n"
    }
}

fn load_with(
    files: &dyn Files,
    also: Option<&Path>,
    read: impl FnOnce(&mut Sources) -> Result<FileId, conf::ReadError>,
) -> Result<Config, Invalid> {
    let mut sources = Sources::new();
    sources.hide_values_of("shared-secret");
    let file = match read(&mut sources) {
        Ok(file) => file,
        Err(fault) => {
            let finding = Diagnostic::error_without_place(fault.to_string())
                .help("name a configuration with `-c FILE`, or write /etc/drbd.conf");
            return Err(Invalid { sources, findings: vec![finding] });
        }
    };
    let mut parser = Parser::new(files, &mut sources, file);
    parser.file();
    if let Some(also) = also {
        parser.second_file(also);
    }
    parser.finish();
    let Parser { global, common, resources, findings, .. } = parser;
    if findings.iter().all(Diagnostic::is_warning) {
        Ok(Config { sources, global, common, resources, warnings: findings })
    } else {
        Err(Invalid { sources, findings })
    }
}

/// A recursive-descent parser for a configuration and its includes.
///
/// A method returns an error for a syntax error, which ends the parsing of the current file. Other errors are
/// collected in `findings`, and parsing continues.
pub(super) struct Parser<'a> {
    files: &'a dyn Files,
    pub(super) sources: &'a mut Sources,
    lexer: Lexer,
    /// The position of the most recently consumed token.
    previous: Span,
    include_stack: Vec<PathBuf>,
    pub(super) read_files: HashSet<PathBuf>,
    /// Set during a survey, which tolerates the syntax of other DRBD versions.
    pub(super) tolerance: Option<Tolerance>,
    pub(super) unique: Unique,
    pub(super) findings: Vec<Diagnostic>,
    pub(super) global: Global,
    pub(super) common: Option<Sections>,
    pub(super) resources: Vec<Resource>,
}

impl<'a> Parser<'a> {
    pub(super) fn new(files: &'a dyn Files, sources: &'a mut Sources, file: FileId) -> Self {
        let identity = files.identity(sources.path(file));
        Self {
            files,
            sources,
            lexer: Lexer::new(file),
            previous: Span { file, start: 0, end: 0 },
            include_stack: vec![identity.clone()],
            read_files: HashSet::from([identity]),
            tolerance: None,
            unique: Unique::default(),
            findings: Vec::new(),
            global: Global::default(),
            common: None,
            resources: Vec::new(),
        }
    }

    pub(super) fn next(&mut self) -> Token {
        let token = self.lexer.next(self.sources);
        self.previous = token.span;
        token
    }

    pub(super) fn peek(&self) -> Token {
        self.lexer.peek(self.sources)
    }

    /// Consumes raw text up to `delimiter` or the end of the line, without tokenizing it.
    pub(super) fn raw_until(&mut self, delimiter: char) -> Span {
        let span = self.lexer.take_raw(self.sources, delimiter);
        self.previous = span;
        span
    }

    pub(super) fn previous(&self) -> Span {
        self.previous
    }

    pub(super) fn report(&mut self, outcome: Result<(), Diagnostic>) {
        self.findings.extend(outcome.err());
    }

    /// Consumes `punctuation` or reports it as missing. A missing `;` is reported after the previous token,
    /// not at the next one.
    pub(super) fn expect(&mut self, punctuation: char) -> Result<Span, Diagnostic> {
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
    pub(super) fn unexpected(&self, token: Token, expected: &str) -> Diagnostic {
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
    pub(super) fn unknown(&self, token: Token, what: &str, known: &[&str]) -> Diagnostic {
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
    pub(super) fn value(&mut self, expected: &str) -> Result<Word, Diagnostic> {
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
    pub(super) fn integer(&mut self, what: &str, min: u32, max: u32) -> Result<(u32, Span), Diagnostic> {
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

    /// Parses the current file to its end or its first syntax error.
    pub(super) fn file(&mut self) {
        let outcome = self.top_level();
        match &mut self.tolerance {
            Some(tolerance) => tolerance.syntax_errors.extend(outcome.err()),
            None => self.report(outcome),
        }
    }

    /// Parses an additional top-level file (`--config-to-test`).
    fn second_file(&mut self, path: &Path) {
        match self.sources.read(self.files, path) {
            Err(fault) => self.findings.push(Diagnostic::error_without_place(fault.to_string())),
            Ok(file) => {
                self.lexer = Lexer::new(file);
                self.previous = Span { file, start: 0, end: 0 };
                self.file();
            }
        }
    }

    fn top_level(&mut self) -> Result<(), Diagnostic> {
        const KNOWN: &[&str] = &["global", "common", "resource", "include", "skip"];
        loop {
            let token = self.keyword()?;
            match self.sources.slice(token.span) {
                _ if token.kind == TokenKind::End => return Ok(()),
                "global" => self.global_section(token.span)?,
                "common" => self.common_section(token.span)?,
                "resource" => self.resource()?,
                "include" => self.include()?,
                "skip" => self.skip()?,
                _ => return Err(self.unknown(token, "keyword", KNOWN)),
            }
        }
    }

    fn global_section(&mut self, span: Span) -> Result<(), Diagnostic> {
        const KNOWN: &[&str] = &[
            "usage-count",
            "minor-count",
            "dialog-refresh",
            "disable-ip-verification",
            "udev-always-use-vnr",
            "cmd-timeout-short",
            "cmd-timeout-medium",
            "cmd-timeout-long",
        ];
        let once = self.unique.claim("section", "global", span);
        self.report(once);
        self.expect('{')?;
        loop {
            let token = self.keyword()?;
            match self.sources.slice(token.span) {
                "}" => return Ok(()),
                "udev-always-use-vnr" => self.global.udev_always_use_vnr = true,
                "disable-ip-verification" => self.global.disable_ip_verification = true,
                "minor-count" => {
                    // DRBD 9 has a higher limit.
                    let max = if self.tolerance.is_some() { 1 << 20 } else { 255 };
                    self.global.minor_count = Some(self.integer("minor-count", 1, max)?.0);
                }
                "dialog-refresh" => {
                    self.global.dialog_refresh = Some(self.integer("dialog-refresh", 0, 600)?.0);
                }
                "cmd-timeout-short" => self.command_timeout(0, "cmd-timeout-short")?,
                "cmd-timeout-medium" => self.command_timeout(1, "cmd-timeout-medium")?,
                "cmd-timeout-long" => self.command_timeout(2, "cmd-timeout-long")?,
                "usage-count" => self.usage_count()?,
                _ => return Err(self.unknown(token, "option of the global section", KNOWN)),
            }
            self.expect(';')?;
        }
    }

    fn command_timeout(&mut self, which: usize, name: &str) -> Result<(), Diagnostic> {
        self.global.command_timeouts_s[which] = Some(self.integer(name, 0, 900)?.0);
        Ok(())
    }

    fn usage_count(&mut self) -> Result<(), Diagnostic> {
        let word = self.value("yes, no or ask")?;
        if !["yes", "no", "ask"].contains(&word.text.as_str()) {
            return Err(Diagnostic::error(
                format!("`{}` is not a value of `usage-count`", word.text),
                word.span,
                "",
            )
            .help("`usage-count` is one of yes, no, ask"));
        }
        self.global.usage_count = Some(word.text);
        Ok(())
    }

    fn common_section(&mut self, span: Span) -> Result<(), Diagnostic> {
        let once = self.unique.claim("section", "common", span);
        self.report(once);
        self.expect('{')?;
        let mut resource = Resource {
            name: Word { text: "common".into(), span },
            sections: Sections::default(),
            volumes: Vec::new(),
            hosts: Vec::new(),
            span,
        };
        self.resource_statements(&mut resource)?;
        for host in &resource.hosts {
            self.findings.push(
                Diagnostic::error("a host section in the common section", host.span, "")
                    .help("move `on` into a resource section"),
            );
        }
        self.common = Some(resource.sections);
        Ok(())
    }

    fn resource(&mut self) -> Result<(), Diagnostic> {
        let name = self.value("the name of a resource")?;
        let named = if name.text == "all" || name.text.is_empty() || name.text.contains(['/', ' ', '\t']) {
            Err(Diagnostic::error(format!("`{}` cannot be the name of a resource", name.text), name.span, "")
                .help("`all` means every resource, and `/` separates a volume number"))
        } else {
            self.unique.claim("resource", &name.text, name.span)
        };
        self.report(named);
        let span = self.expect('{')?;
        let mut resource =
            Resource { name, sections: Sections::default(), volumes: Vec::new(), hosts: Vec::new(), span };
        self.resource_statements(&mut resource)?;
        self.claim_unsupported(&resource);
        self.resources.push(resource);
        Ok(())
    }

    /// Parses the body of a resource, including its closing brace.
    fn resource_statements(&mut self, resource: &mut Resource) -> Result<(), Diagnostic> {
        const KNOWN: &[&str] = &[
            "protocol",
            "on",
            "disk",
            "net",
            "syncer",
            "startup",
            "handlers",
            "options",
            "volume",
            "device",
            "meta-disk",
            "flexible-meta-disk",
            "floating",
            "stacked-on-top-of",
        ];
        loop {
            let token = self.keyword()?;
            let word = self.sources.slice(token.span).to_owned();
            match word.as_str() {
                "}" => return Ok(()),
                "protocol" => {
                    self.check_once(resource, "protocol statement", token.span);
                    let setting = self.setting(Section::Net, token)?;
                    resource.sections.net.extend(setting);
                    self.expect(';')?;
                }
                "on" => self.host(resource, token.span)?,
                "floating" => self.floating(resource, token.span)?,
                "stacked-on-top-of" => self.stacked(resource, token.span)?,
                "disk" if self.peek().is('{') => {
                    self.option_section(resource, Section::Disk, "disk", token.span)?;
                }
                "net" => self.option_section(resource, Section::Net, "net", token.span)?,
                "syncer" => self.syncer_section(resource, token.span)?,
                "startup" => self.startup_section(resource, token.span)?,
                "handlers" => self.option_section(resource, Section::Handlers, "handlers", token.span)?,
                "options" => self.option_section(resource, Section::Options, "options", token.span)?,
                "volume" => self.volume_section(&mut resource.volumes)?,
                "disk" | "device" | "meta-disk" | "flexible-meta-disk" => {
                    let volume = self.implicit_volume(&mut resource.volumes, token.span);
                    self.volume_statement(volume, token)?;
                }
                "proxy" => return Err(proxy(token.span)),
                // Discarded: a node without a host section ignores the resource anyway, and dumps omit the
                // statement.
                "ignore-on" => {
                    self.value("the name of a host")?;
                    self.expect(';')?;
                }
                word @ ("connection" | "connection-mesh" | "peer-device-options" | "template-file") => {
                    return Err(only_in_9(word, token.span));
                }
                _ => return Err(self.unknown(token, "keyword", KNOWN)),
            }
        }
    }

    /// Reports an error if the resource already has a statement or section of the kind `what`.
    pub(super) fn check_once(&mut self, resource: &Resource, what: &str, span: Span) {
        let once = self.unique.claim(what, &resource.name.text, span);
        self.report(once);
    }

    /// Skips a `skip [TEXT] { … }` block.
    fn skip(&mut self) -> Result<(), Diagnostic> {
        let begin = self.previous();
        if !self.peek().is('{') {
            self.value("`{`")?;
        }
        self.expect('{')?;
        let mut depth = 1;
        while depth > 0 {
            let token = self.next();
            match token.kind {
                TokenKind::Punctuation('{') => depth += 1,
                TokenKind::Punctuation('}') => depth -= 1,
                TokenKind::End => {
                    return Err(Diagnostic::error("end of the file in a skip block", token.span, "")
                        .also(begin, "it begins here"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn include(&mut self) -> Result<(), Diagnostic> {
        let pattern = self.value("a file name")?;
        self.expect(';')?;
        let including = self.sources.path(pattern.span.file).to_path_buf();
        let wild = conf::include::has_wildcard(&pattern.text);
        let found = conf::include::matches(self.files, &including, &pattern.text).unwrap_or_else(|error| {
            let message = format!("cannot search for `{}`: {error}", pattern.text);
            self.findings.push(Diagnostic::error(message, pattern.span, ""));
            Vec::new()
        });
        if found.is_empty() && !wild {
            self.findings.push(
                Diagnostic::error(
                    format!("include file `{}` does not exist", pattern.text),
                    pattern.span,
                    "",
                )
                .help(format!("the name is relative to the directory of {}", including.display())),
            );
        }
        for path in found {
            self.include_file(&path, &pattern, wild);
        }
        Ok(())
    }

    fn include_file(&mut self, path: &Path, pattern: &Word, wild: bool) {
        let identity = self.files.identity(path);
        if self.include_stack.contains(&identity) {
            // A wildcard that also matches the including file is meant for the other files.
            if !wild {
                self.findings.push(
                    Diagnostic::error(
                        format!("{} includes itself", path.display()),
                        pattern.span,
                        "this include closes the cycle",
                    )
                    .help("remove one of the include statements in the cycle"),
                );
            }
            return;
        }
        // As in drbd-utils, a file that two patterns match is read once.
        if !self.read_files.insert(identity.clone()) {
            return;
        }
        if self.include_stack.len() >= INCLUDE_DEPTH_MAX {
            let message = format!("includes are nested more than {INCLUDE_DEPTH_MAX} deep");
            self.findings.push(Diagnostic::error(message, pattern.span, ""));
            return;
        }
        match self.sources.read(self.files, path) {
            Err(fault) => {
                self.findings.push(Diagnostic::error(fault.to_string(), pattern.span, ""));
            }
            Ok(file) => {
                let (lexer, previous) = (self.lexer, self.previous);
                self.lexer = Lexer::new(file);
                self.previous = Span { file, start: 0, end: 0 };
                self.include_stack.push(identity);
                self.file();
                self.include_stack.pop();
                (self.lexer, self.previous) = (lexer, previous);
            }
        }
    }
}

/// The diagnostic for a keyword that only DRBD 9 has.
pub(super) fn only_in_9(word: &str, span: Span) -> Diagnostic {
    Diagnostic::error(format!("`{word}` requires DRBD 9"), span, "")
        .help("Lockstep implements DRBD 8.4: two nodes, each with an `on HOST { … }` section")
}

/// The diagnostic for a `proxy` section.
pub(super) fn proxy(span: Span) -> Diagnostic {
    Diagnostic::error("`proxy` is not supported", span, "")
        .help("DRBD Proxy is a separate product that Lockstep does not include: remove the section")
}

pub(super) fn known_text(known: &[&str]) -> String {
    known.join(", ")
}
