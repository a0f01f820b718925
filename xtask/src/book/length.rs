//! The quick starts stay short. Words are counted as by `wc -w`.

use super::Files;
use super::site::Book;

const QUICK_START_WORDS_MAX: usize = 1_000;

pub fn check(pages: &Files) -> Vec<String> {
    let quick_starts = pages.iter().filter(|(path, _)| path.starts_with("docs/quick-"));
    quick_starts
        .map(|(path, text)| (path, text.split_whitespace().count()))
        .filter(|(_, words)| *words > QUICK_START_WORDS_MAX)
        .map(|(path, words)| format!("{path} has {words} words, and may have {QUICK_START_WORDS_MAX}"))
        .collect()
}

/// The length of a book without its reference: the generated pages, the glossary and the changelog.
pub fn words(pages: &Files, book: Book) -> usize {
    let is_reference = |path: &str, text: &str| {
        path.starts_with("docs/reference/")
            || text.contains("\n<!-- Generated from ")
            || matches!(path, "GLOSSARY.md" | "CHANGELOG.md")
    };
    let counted = pages.iter().filter(|(path, text)| Book::of(path) == book && !is_reference(path, text));
    counted.map(|(_, text)| text.split_whitespace().count()).sum()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::book::files;

    #[test]
    fn one_word_too_many_is_found() {
        let mut pages =
            files(&[("docs/quick-a.md", &"word ".repeat(1_000)), ("docs/b.md", &"word\n".repeat(2_000))]);
        assert_eq!(check(&pages), Vec::<String>::new());
        pages.get_mut("docs/quick-a.md").unwrap().push('|');
        assert_eq!(check(&pages), ["docs/quick-a.md has 1001 words, and may have 1000"]);
    }
}
