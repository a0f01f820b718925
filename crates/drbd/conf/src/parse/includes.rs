//! Parses `include` and `template-file` statements, and the files that they name.

use std::path::Path;

use conf::{Diagnostic, Lexer, Span, Token, TokenKind};

use super::Parser;
use crate::model::{Resource, Sections, Word};
use crate::v9::model::Template;

/// Maximum nesting depth of includes, as in drbdadm.
const INCLUDE_DEPTH_MAX: usize = 10;

impl Parser<'_> {
    /// Parses an additional top-level file (`--config-to-test`).
    pub(super) fn second_file(&mut self, path: &Path) {
        match self.sources.read(self.files, path) {
            Err(fault) => self.findings.push(Diagnostic::error_without_place(fault.to_string())),
            Ok(file) => {
                self.lexer = Lexer::new(file);
                self.previous = Span { file, start: 0, end: 0 };
                self.file();
            }
        }
    }

    pub(super) fn include(&mut self) -> Result<(), Diagnostic> {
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

    /// Parses `template-file FILE;` after its keyword.
    pub(super) fn template_file(&mut self, resource: &mut Resource, span: Span) -> Result<(), Diagnostic> {
        self.note_version_9(span);
        self.check_once(resource, "template-file statement", span);
        let name = self.value("a file name")?;
        self.expect(';')?;
        let path = self.sources.path(span.file).with_file_name("").join(&name.text);
        let identity = self.files.identity(&path);
        if !self.templates.contains_key(&identity) {
            let file = self
                .sources
                .read(self.files, &path)
                .map_err(|fault| Diagnostic::error(fault.to_string(), name.span, ""))?;
            let outer = (self.lexer, self.previous);
            self.lexer = Lexer::new(file);
            self.previous = Span { file, start: 0, end: 0 };
            let sections = self.template_sections();
            (self.lexer, self.previous) = outer;
            self.templates.insert(identity.clone(), sections?);
        }
        resource.v9.template = Some(Template { path, sections: self.templates[&identity].clone() });
        Ok(())
    }

    fn template_sections(&mut self) -> Result<Sections, Diagnostic> {
        let token = self.peek();
        if !self.accept("common") {
            return Err(self.unexpected(token, "`common`, the only section of a template"));
        }
        let sections = self.common_statements(token.span)?;
        match self.next() {
            Token { kind: TokenKind::End, .. } => Ok(sections),
            token => Err(self.unexpected(token, "the end of the template")),
        }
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
                let lexer = self.lexer;
                let previous = self.previous;
                self.lexer = Lexer::new(file);
                self.previous = Span { file, start: 0, end: 0 };
                self.include_stack.push(identity);
                self.file();
                self.include_stack.pop();
                self.lexer = lexer;
                self.previous = previous;
            }
        }
    }
}
