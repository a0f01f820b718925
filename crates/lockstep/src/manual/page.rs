//! A page's structure, and its rendering as roff and as Markdown.

use roff::{Inline, Roff, bold, roman};

/// A manual page. In its prose, backticks mark literal text and nothing else is markup.
pub struct Page {
    file: String,
    about: String,
    blocks: Vec<Block>,
}

/// A block-level element of a manual page.
pub enum Block {
    Heading(String),
    Subheading(String),
    Paragraph(String),
    /// One synopsis line of a command in a manual page. It may be wrapped.
    Usage(String),
    /// Lines of a manual page whose layout is kept as written.
    Literal(String),
    /// An entry of a definition list in a manual page: a term, such as an option, and its description.
    Definition(String, String),
    /// One possible value of an option in a manual page, and the value's description. It follows the option's
    /// [`Block::Definition`].
    Value(String, String),
    /// A reference to another manual page: its file name, and its description.
    Link(String, String),
    /// A list of references to other manual pages, by file name.
    Links(Vec<String>),
}

impl Page {
    /// Creates an empty manual page. `file` has the form `NAME.SECTION`, and `about` is the one-line summary.
    pub fn new(file: &str, about: &str) -> Self {
        Self { file: file.to_owned(), about: about.to_owned(), blocks: Vec::new() }
    }

    pub fn push(&mut self, block: Block) {
        self.blocks.push(block);
    }

    pub fn heading(&mut self, title: &str) {
        self.push(Block::Heading(title.to_owned()));
    }

    pub fn define(&mut self, term: impl Into<String>, description: impl Into<String>) {
        self.push(Block::Definition(term.into(), description.into()));
    }

    /// Adds paragraphs that are separated by blank lines. A paragraph with indented lines keeps its layout.
    pub fn text(&mut self, text: &str) {
        for paragraph in text.trim_end().split("\n\n").filter(|paragraph| !paragraph.is_empty()) {
            let has_layout = paragraph.lines().any(|line| line.starts_with(' '));
            self.push(if has_layout {
                Block::Literal(paragraph.to_owned())
            } else {
                Block::Paragraph(paragraph.to_owned())
            });
        }
    }

    pub fn see_also(&mut self, files: Vec<String>) {
        self.heading("See also");
        self.push(Block::Links(files));
    }

    /// Renders the page as roff, for man(1).
    pub fn roff(&self) -> String {
        let (name, section) = self.file.rsplit_once('.').unwrap_or_default();
        let source = concat!("lockstep ", env!("CARGO_PKG_VERSION"));
        let mut out = Roff::new();
        out.control("TH", [&name.to_uppercase(), section, "\"\"", source, "Lockstep Manual"]);
        // Hyphenation would corrupt option names, and justification fails on long ones.
        out.control("nh", []).control("ds", ["AD", "l"]).control("ad", ["l"]);
        out.control("SH", ["NAME"]).text([roman(format!("{name} - {}", self.about.replace('`', "")))]);
        for block in &self.blocks {
            match block {
                Block::Heading(title) => out.control("SH", [title.to_uppercase().as_str()]),
                Block::Subheading(title) => out.control("SS", [title.as_str()]),
                Block::Paragraph(text) => out.control("PP", []).text(inlines(text)),
                Block::Usage(text) => out.control("PP", []).text([bold(text)]),
                Block::Literal(text) => {
                    out.control("PP", []).control("nf", []).text([roman(text)]).control("fi", [])
                }
                Block::Definition(term, text) => tagged(&mut out, term, text),
                Block::Value(term, text) => tagged(out.control("RS", []), term, text).control("RE", []),
                Block::Link(file, text) => tagged(&mut out, &citation(file), text),
                Block::Links(files) => out.text([roman(list(files, citation))]),
            };
        }
        // `\:` lets a line break inside a long list of alternatives.
        out.render().replace('|', "|\\:")
    }

    /// Renders the page as Markdown for the book. Links point to `NAME.SECTION.md` in the same directory.
    pub fn markdown(&self) -> String {
        let link = |file: &str| format!("[{}]({file}.md)", citation(file));
        let blocks = self.blocks.iter().map(|block| match block {
            Block::Heading(title) => format!("## {title}"),
            Block::Subheading(title) => format!("### {title}"),
            Block::Paragraph(text) => escaped(text),
            Block::Usage(text) | Block::Literal(text) => format!("```text\n{text}\n```"),
            Block::Definition(term, text) => format!("`{term}`\n: {}", escaped(text)),
            Block::Value(term, text) => format!("  - `{term}`: {}", escaped(text)),
            Block::Link(file, text) => format!("- {}: {}", link(file), escaped(text)),
            Block::Links(files) => list(files, link),
        });
        let body = blocks.collect::<Vec<_>>().join("\n\n");
        format!("# {}\n\n{}.\n\n{body}\n", citation(&self.file), escaped(&self.about))
    }
}

/// Converts a file name such as `drbdadm.8` to `drbdadm(8)`.
fn citation(file: &str) -> String {
    let (name, section) = file.rsplit_once('.').unwrap_or_default();
    format!("{name}({section})")
}

fn list(files: &[String], render: impl Fn(&str) -> String) -> String {
    files.iter().map(|file| render(file)).collect::<Vec<_>>().join(", ")
}

fn tagged<'r>(out: &'r mut Roff, term: &str, text: &str) -> &'r mut Roff {
    out.control("TP", []).text([bold(term)]).text(inlines(text))
}

/// Splits prose at backticks, and flags the spans that are literal text.
fn spans(text: &str) -> impl Iterator<Item = (String, bool)> {
    text.split('`').map(|span| span.replace('\n', " ")).zip([false, true].into_iter().cycle())
}

fn inlines(text: &str) -> Vec<Inline> {
    spans(text).map(|(span, is_literal)| if is_literal { bold(span) } else { roman(span) }).collect()
}

fn escaped(text: &str) -> String {
    let plain = |span: String| "\\<*[_~".chars().fold(span, |span, c| span.replace(c, &format!("\\{c}")));
    spans(text).map(|(span, is_literal)| if is_literal { format!("`{span}`") } else { plain(span) }).collect()
}
