//! `cargo xtask book`: builds the administrator's manual and the developer's book with mdbook, and checks them.

mod handbook;
mod length;
mod links;
mod matrix;
mod site;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use regex::Regex;

use self::site::Book;
use crate::process;
use crate::workspace::{Profile, Workspace};

/// The entry of SUMMARY.md below which the generated pages are listed.
const REFERENCE: &str = "(reference.md)\n";

/// Names of systemd journal fields. They look like `LOCKSTEP_` environment variables, so the check for
/// undocumented variables skips them.
const JOURNAL_FIELDS: &[&str] = &["LOCKSTEP_INSTANCE", "LOCKSTEP_MODULE"];

/// Text files by relative path.
type Files = BTreeMap<String, String>;

/// Builds both books below the target directory. The manual's reference pages come from the
/// executable `lockstep`, or from a new build if that is `None`. Returns true if all documentation checks
/// pass.
pub fn run(workspace: &Workspace, lockstep: Option<PathBuf>) -> anyhow::Result<bool> {
    ensure!(process::is_installed("mdbook"), "mdbook is not installed: `cargo xtask setup book` installs it");
    let lockstep = match lockstep {
        Some(path) => path,
        None => workspace.build_programs(&["lockstep"], Profile::Dev)?.join("lockstep"),
    };
    let root = workspace.root();
    let book = workspace.target_dir().join("book");
    let mut pages = read(root, "docs", "md")?;
    for path in site::PAGES_OUTSIDE_DOCS {
        pages.insert((*path).to_owned(), fs::read_to_string(root.join(path)).context(*path)?);
    }
    add_reference(&mut pages, &lockstep)?;
    let warnings = site::build(root, &pages, &book)?;

    let mut sources = read(root, "crates", "rs")?;
    sources.append(&mut read(root, "testing", "rs")?);
    let problems = [
        warnings.lines().map(str::to_owned).collect(),
        links::check_pages(&pages),
        length::check(&pages),
        links::check_html(&book)?,
        handbook::check(&pages, &sources),
        matrix::check(text(&pages, "docs/dev/compatibility.md"), &sources),
        matrix::check_guarantees(text(&pages, "docs/dev/guarantees.md"), &sources),
        undocumented_variables(&pages, &sources),
    ]
    .concat();
    problems.iter().for_each(|problem| println!("book: {problem}"));
    let [manual, developers] = Book::BOTH.map(|book| length::words(&pages, book));
    println!("book: {manual} words in the manual, {developers} in the developer's book");
    println!("book: {} pages, {} problems: {}/html/index.html", pages.len(), problems.len(), book.display());
    Ok(problems.is_empty())
}

fn add_reference(pages: &mut Files, lockstep: &Path) -> anyhow::Result<()> {
    let markdown = |page: Option<&str>| {
        let (success, text) = process::output(Command::new(lockstep).arg("--markdown").args(page))?;
        success.then_some(text).context("`lockstep --markdown` failed")
    };
    let mut entries = REFERENCE.to_owned();
    for page in markdown(None)?.lines() {
        let text = markdown(Some(page))?;
        let title = text.lines().next().unwrap_or_default().trim_start_matches("# ");
        entries += &format!("  - [{title}](reference/{page}.md)\n");
        pages.insert(format!("docs/reference/{page}.md"), text);
    }
    pages.entry("docs/SUMMARY.md".to_owned()).and_modify(|text| *text = text.replace(REFERENCE, &entries));
    Ok(())
}

fn undocumented_variables(pages: &Files, sources: &Files) -> Vec<String> {
    let variable = pattern(r#""(LOCKSTEP_[A-Z_]+)""#);
    let page = text(pages, "docs/reference/lockstep-environment.7.md");
    let used =
        shipped(sources).flat_map(|(path, code)| captures(&variable, code).map(move |name| (path, name)));
    used.filter(|(_, name)| !JOURNAL_FIELDS.contains(name) && !page.contains(&format!("`{name}`")))
        .map(|(path, name)| format!("{path}: describe {name} in crates/lockstep/src/manual/topics.rs"))
        .collect()
}

/// Returns the path and text of each source file below crates/, leaving out test files and test modules.
fn shipped(sources: &Files) -> impl Iterator<Item = (&String, &str)> {
    let files = sources.iter().filter(|(path, _)| path.starts_with("crates/") && !path.contains("/tests"));
    files.map(|(path, code)| (path, code.split("\nmod tests {").next().unwrap_or_default()))
}

/// Lists all files below `root`/`directory` recursively, as paths relative to `root`.
fn walk(root: &Path, directory: &str) -> anyhow::Result<Vec<String>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(root.join(directory)).with_context(|| format!("listing {directory}"))? {
        let entry = entry?;
        let path = format!("{directory}/{}", entry.file_name().display());
        paths.extend(if entry.file_type()?.is_dir() { walk(root, &path)? } else { vec![path] });
    }
    Ok(paths)
}

fn read(root: &Path, directory: &str, extension: &str) -> anyhow::Result<Files> {
    let paths = walk(root, directory)?.into_iter().filter(|path| path.ends_with(&format!(".{extension}")));
    paths.map(|path| Ok((path.clone(), fs::read_to_string(root.join(&path)).context(path)?))).collect()
}

/// A file's text. A missing file reads as empty, so that the checks report its missing contents.
fn text<'f>(files: &'f Files, path: &str) -> &'f str {
    files.get(path).map_or("", String::as_str)
}

fn pattern(source: &str) -> Regex {
    Regex::new(source).expect("a constant pattern")
}

/// The first capture group of every match.
fn captures<'t>(pattern: &Regex, text: &'t str) -> impl Iterator<Item = &'t str> {
    pattern.captures_iter(text).filter_map(|found| Some(found.get(1)?.as_str()))
}

/// The cells of each row of the Markdown tables whose first column has this `heading`.
fn rows<'t>(page: &'t str, heading: &str) -> Vec<Vec<&'t str>> {
    let tables = page.split("\n\n").filter(|block| block.starts_with(&format!("| {heading} |")));
    let lines = tables.flat_map(|table| table.lines().skip(2));
    lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// The inline code spans of a Markdown text.
fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[cfg(test)]
fn files(pairs: &[(&str, &str)]) -> Files {
    pairs.iter().map(|&(path, text)| (path.to_owned(), text.to_owned())).collect()
}
