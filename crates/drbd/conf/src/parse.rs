//! The parser's core: its state, the top-level sections and resources.

mod includes;
mod loading;
mod tokens;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;

use conf::{Diagnostic, FileId, Files, Lexer, Sources, Span, TokenKind};

use super::lenient::Tolerance;
use super::model::{Global, Resource, Sections, Word};
use super::options::Section;
use super::unique::Unique;
pub(crate) use loading::default_includes;
pub use loading::{Invalid, load, load_also, load_default, load_from};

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
    /// The sections of each `template-file`, by the file's identity.
    pub(super) templates: HashMap<PathBuf, Sections>,
    /// The first statement that only DRBD 9 has.
    pub(super) version_9: Option<Span>,
    /// Set when parsing leniently for analysis, which tolerates the syntax of other DRBD versions. It
    /// collects the syntax errors and unsupported statements.
    pub(super) tolerance: Option<Tolerance>,
    pub(super) unique: Unique,
    pub(super) findings: Vec<Diagnostic>,
    pub(super) global: Global,
    pub(super) common: Option<Sections>,
    pub(super) resources: Vec<Resource>,
}

/// The kind of section whose statements are being parsed.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Scope {
    Common,
    Resource,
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
            templates: HashMap::new(),
            version_9: None,
            tolerance: None,
            unique: Unique::default(),
            findings: Vec::new(),
            global: Global::default(),
            common: None,
            resources: Vec::new(),
        }
    }

    pub(super) fn report(&mut self, outcome: Result<(), Diagnostic>) {
        self.findings.extend(outcome.err());
    }

    /// Parses the current file to its end or its first syntax error.
    pub(super) fn file(&mut self) {
        let outcome = self.top_level();
        match &mut self.tolerance {
            Some(tolerance) => tolerance.syntax_errors.extend(outcome.err()),
            None => self.report(outcome),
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
        self.common = Some(self.common_statements(span)?);
        Ok(())
    }

    /// Parses `{ … }` after the keyword `common`.
    fn common_statements(&mut self, span: Span) -> Result<Sections, Diagnostic> {
        self.expect('{')?;
        // Each section may appear once in the configuration's `common`, and once in that of each template.
        let outer = std::mem::take(&mut self.unique);
        let mut resource = Resource::new(Word { text: "common".into(), span }, span);
        let parsed = self.resource_statements(&mut resource, Scope::Common);
        self.unique = outer;
        for host in &resource.hosts {
            self.findings.push(
                Diagnostic::error("a host section in the common section", host.span, "")
                    .help("move `on` into a resource section"),
            );
        }
        parsed.map(|()| resource.sections)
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
        let mut resource = Resource::new(name, span);
        self.resource_statements(&mut resource, Scope::Resource)?;
        self.claim_unsupported(&resource);
        self.resources.push(resource);
        Ok(())
    }

    /// Parses the body of a resource, including its closing brace.
    fn resource_statements(&mut self, resource: &mut Resource, scope: Scope) -> Result<(), Diagnostic> {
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
            "connection",
            "connection-mesh",
            "template-file",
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
                "connection" | "connection-mesh" | "template-file" if scope == Scope::Common => {
                    return Err(Diagnostic::error(format!("`{word}` in the common section"), token.span, "")
                        .help("move it into a resource section"));
                }
                "connection" => self.connection(resource, token.span)?,
                "connection-mesh" => self.mesh(resource, token.span)?,
                "template-file" => self.template_file(resource, token.span)?,
                "skip" => self.inner_skip(token.span)?,
                _ => return Err(self.unknown(token, "keyword", KNOWN)),
            }
        }
    }

    /// Reports an error if the resource already has a statement or section of the kind `what`.
    pub(super) fn check_once(&mut self, resource: &Resource, what: &str, span: Span) {
        let once = self.unique.claim(what, &resource.name.text, span);
        self.report(once);
    }

    /// Skips a `skip` block within a section, which only DRBD 9 allows.
    pub(super) fn inner_skip(&mut self, span: Span) -> Result<(), Diagnostic> {
        self.note_version_9(span);
        self.skip()
    }

    /// Skips a `skip [TEXT] { … }` block.
    pub(super) fn skip(&mut self) -> Result<(), Diagnostic> {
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
}

pub(super) fn proxy(span: Span) -> Diagnostic {
    Diagnostic::error("`proxy` is not supported", span, "")
        .help("DRBD Proxy is a separate product that Lockstep does not include: remove the section")
}

pub(super) fn known_text(known: &[&str]) -> String {
    known.join(", ")
}
