//! Every page can be reached, and every link within and between the books leads somewhere. External links are not fetched.

use std::fs;
use std::path::Path;

use super::site::{self, Book};
use super::{Files, captures, pattern, read, text};

/// Pages that their book's SUMMARY.md omits, and pages that are named without a link.
pub fn check_pages(pages: &Files) -> Vec<String> {
    let link = pattern(r"\]\(([^)]+)\)");
    let mention = pattern(r"[\s(](docs/[\w/-]+\.md)");
    let mut problems = Vec::new();
    for (path, page) in pages {
        let summary = Book::of(path).summary();
        let mut listed = captures(&link, text(pages, summary)).map(|target| site::resolve(summary, target));
        if path != summary && !listed.any(|listed| listed == *path) {
            problems.push(format!("{path}: list it in {summary}"));
        }
        // Help texts and code blocks cannot hold links, and CONTRIBUTING.md names pages as files to edit.
        let needs_links = path.starts_with("docs/") && !path.starts_with("docs/reference/");
        let prose = page.split("```").step_by(2).filter(|_| needs_links);
        let bare = prose.flat_map(|prose| captures(&mention, prose));
        problems.extend(bare.map(|other| format!("{path}: make {other} a link")));
    }
    problems
}

/// Links and images in `book`/html whose file or anchor does not exist.
pub fn check_html(book: &Path) -> anyhow::Result<Vec<String>> {
    let link = pattern(r#"<(?:a|img) [^>]*?(?:href|src)="([^":]*)""#);
    let mut problems = Vec::new();
    for (path, html) in read(book, "html", "html")? {
        for target in captures(&link, &html) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file_path = book.join(&path).with_file_name(file);
            let id = format!(" id=\"{anchor}\"");
            let exists = match (file, anchor) {
                (_, "") => file_path.exists(),
                ("", _) => html.contains(&id),
                _ => fs::read_to_string(file_path).is_ok_and(|other| other.contains(&id)),
            };
            problems.extend((!exists).then(|| format!("{path}: broken link to {target}")));
        }
    }
    Ok(problems)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::book::files;

    #[test]
    fn unlisted_pages_and_bare_mentions_are_found() {
        let pages = files(&[
            ("docs/SUMMARY.md", "[A](a.md) [D](design/d.md)"),
            ("docs/a.md", "see docs/b.md"),
            ("docs/b.md", ""),
            ("docs/design/c.md", ""),
            ("docs/design/d.md", ""),
            ("docs/dev/SUMMARY.md", "[C](../design/c.md)"),
        ]);
        assert_eq!(
            check_pages(&pages),
            [
                "docs/a.md: make docs/b.md a link",
                "docs/b.md: list it in docs/SUMMARY.md",
                "docs/design/d.md: list it in docs/dev/SUMMARY.md"
            ]
        );
    }

    #[test]
    fn missing_files_and_anchors_are_found() {
        let book = tempfile::tempdir().unwrap();
        let good = ["#x", "a.html#x", "https://example.org/"];
        let bad = ["#y", "a.html#y", "b.html"];
        let links: String = good.iter().chain(&bad).map(|to| format!("<a id=\"x\" href=\"{to}\">")).collect();
        fs::create_dir(book.path().join("html")).unwrap();
        fs::write(book.path().join("html/a.html"), links).unwrap();
        assert_eq!(
            check_html(book.path()).unwrap(),
            bad.map(|to| format!("html/a.html: broken link to {to}"))
        );
    }
}
