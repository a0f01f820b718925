//! Builds both books as one site: the manual at its top, and the developer's book in dev/.
//!
//! Pages link to each other by their paths in the repository, so that they can be read there too. mdbook needs all
//! pages of a book below one directory, so each is copied to its path in the site, with its links adapted.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use regex::Captures;

use super::{Files, captures, pattern};

pub const PAGES_OUTSIDE_DOCS: &[&str] = &[
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "GLOSSARY.md",
    "SECURITY.md",
    "examples/README.md",
];

/// Matches a link to a file of the repository, up to its anchor.
const LINK: &str = r"\]\(([^)#:\s]+)([)#])";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Book {
    Manual,
    Developers,
}

impl Book {
    /// In the order of building: mdbook empties its output directory, and the manual's contains the other.
    pub const BOTH: [Self; 2] = [Self::Manual, Self::Developers];

    /// The book that has the page at this path of the repository.
    pub fn of(path: &str) -> Self {
        if site_path(path).starts_with(Self::Developers.directory()) {
            Self::Developers
        } else {
            Self::Manual
        }
    }

    pub fn summary(self) -> &'static str {
        match self {
            Self::Manual => "docs/SUMMARY.md",
            Self::Developers => "docs/dev/SUMMARY.md",
        }
    }

    fn directory(self) -> &'static str {
        match self {
            Self::Manual => "",
            Self::Developers => "dev/",
        }
    }

    fn title(self) -> &'static str {
        match self {
            Self::Manual => "Lockstep: the administrator's manual",
            Self::Developers => "Lockstep: the developer's book",
        }
    }
}

/// Replaces `output` by a directory that has the site in html/. Returns mdbook's warnings.
pub fn build(root: &Path, pages: &Files, output: &Path) -> anyhow::Result<String> {
    if output.exists() {
        fs::remove_dir_all(output)?;
    }
    let html = output.join("html");
    let link = pattern(LINK);
    let mut warnings = String::new();
    for book in Book::BOTH {
        let source = output.join("source").join(book.directory());
        for path in ["book.toml", "docs/book.css"] {
            put(&source.join(path), &fs::read(root.join(path))?)?;
        }
        for (path, text) in pages.iter().filter(|(path, _)| Book::of(path) == book) {
            let in_book = &site_path(path)[book.directory().len()..];
            let adapt = |found: &Captures<'_>| format!("]({}{}", site_link(path, &found[1]), &found[2]);
            put(&source.join("docs").join(in_book), link.replace_all(text, adapt).as_bytes())?;
        }
        let mut mdbook = Command::new("mdbook");
        mdbook.arg("build").arg(&source).arg("--dest-dir").arg(html.join(book.directory()));
        let built = mdbook.env("MDBOOK_LOG", "warn").env("MDBOOK_BOOK__TITLE", book.title()).output()?;
        warnings += &String::from_utf8_lossy(&built.stderr);
        ensure!(built.status.success(), "mdbook failed:\n{warnings}");
    }
    for (page, text) in pages {
        let targets = captures(&link, text).map(|target| resolve(page, target));
        for path in targets.filter(|path| !path.ends_with(".md")) {
            let content = fs::read(root.join(&path)).with_context(|| format!("{page} links to {path}"))?;
            put(&html.join(site_path(&path)), &content)?;
        }
    }
    Ok(warnings)
}

fn put(path: &Path, content: &[u8]) -> std::io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, content)
}

/// The path in the repository to which a link on `page` leads.
pub fn resolve(page: &str, target: &str) -> String {
    let mut parts = Vec::from_iter(page.split('/'));
    parts.pop();
    for part in target.split('/') {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

fn site_path(path: &str) -> String {
    let name = path.strip_prefix("docs/").unwrap_or(path);
    if name.starts_with("design/") || matches!(name, "ARCHITECTURE.md" | "CONTRIBUTING.md") {
        format!("dev/{name}")
    } else {
        name.to_owned()
    }
}

/// The link in the site that corresponds to `target` on `page`.
fn site_link(page: &str, target: &str) -> String {
    let from = site_path(page);
    let to = site_path(&resolve(page, target));
    // mdbook takes the links of SUMMARY.md as paths below the book's own directory.
    let common =
        if to.starts_with(Book::of(page).directory()) { Book::of(page).directory().len() } else { 0 };
    "../".repeat(from[common..].matches('/').count()) + &to[common..]
}

#[cfg(test)]
mod tests {
    #[test]
    fn links_follow_their_pages_into_the_site() {
        for (page, target, expected) in [
            ("docs/a.md", "b.md", "b.md"),
            ("docs/a.md", "../GLOSSARY.md", "GLOSSARY.md"),
            ("docs/a.md", "design/b.md", "dev/design/b.md"),
            ("docs/dev/SUMMARY.md", "../design/b.md", "design/b.md"),
            ("docs/design/a.md", "../dev/b.md", "../b.md"),
            ("docs/design/a.md", "../b.md", "../../b.md"),
            ("ARCHITECTURE.md", "docs/dev/b.md", "b.md"),
            ("ARCHITECTURE.md", "GLOSSARY.md", "../GLOSSARY.md"),
        ] {
            assert_eq!(super::site_link(page, target), expected, "{page}: {target}");
        }
    }
}
