//! The rows of docs/tutorial.md, which is the one place that has the tutorial's lines.

use std::collections::BTreeMap;
use std::path::Path;

/// Servers that several rows are for.
pub const GROUPS: &[(&str, &[&str])] = &[
    ("both", &["drbd0", "drbd1"]),
    ("bricks", &["gluster-00", "gluster-01", "gluster-02", "gluster-03"]),
    ("webs", &["webHead0", "webHead1"]),
    ("new-bricks", &["gluster-04", "gluster-05"]),
    ("all-bricks", &["gluster-00", "gluster-01", "gluster-02", "gluster-03", "gluster-04", "gluster-05"]),
    ("all-webs", &["webHead0", "webHead1", "webHead2"]),
    ("visitor", &["visitor"]),
];

/// Prompts whose answers are the rows behind the program's own.
const PROMPTS: &[&str] = &["fdisk", "mkfs.gfs2"];

/// What a row says about today.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Now {
    /// Today's line works.
    Yes,
    /// The tutorial's line is refused, today's works: a slip in the tutorial, or a part that is not written.
    Instead,
    /// A part of Lockstep is not written: today's line, if there is one, must fail.
    NotYet,
    /// No program in user space could do it; today's line, if there is one, works.
    Cannot,
    /// Left out.
    NotNeeded,
}

/// A line as it is typed, which may be several.
pub type Line = String;

/// One row.
#[derive(Clone, Debug)]
pub struct Row {
    /// Its line number in the document, for messages.
    pub number: usize,
    /// The `### ` heading above it; empty if there is none.
    pub chapter: String,
    /// `cloud`, a server, a group of servers, or the prompt of a program.
    pub place: String,
    /// As the tutorial has it; none if it has no such line, or names an editor.
    pub tutorial: Option<Line>,
    /// As it is typed today; none if it is not.
    pub today: Option<Line>,
    /// What is true of it.
    pub now: Now,
    /// What the reader is told.
    pub about: String,
}

impl Row {
    /// The servers that it is typed in; none for `cloud`.
    pub fn servers(&self) -> Vec<&str> {
        match GROUPS.iter().find(|(name, _)| *name == self.place) {
            Some((_, servers)) => servers.to_vec(),
            None if self.place == "cloud" => Vec::new(),
            None => vec![&self.place],
        }
    }

    /// Whether it answers a prompt of the program in an earlier row.
    pub fn is_at_prompt(&self) -> bool {
        PROMPTS.contains(&self.place.as_str())
    }

    /// What the line that decides must print.
    pub fn says(&self) -> Vec<&str> {
        after(&self.about, "Says `")
    }

    /// What is waited for, by typing the line again.
    pub fn waits_for(&self) -> Vec<&str> {
        after(&self.about, "ait until it says `")
    }
}

/// A command, with the rows that answer its prompts.
#[derive(Debug)]
pub struct Step<'a> {
    /// The command's row.
    pub row: &'a Row,
    /// Its standard input.
    pub answers: String,
    /// What all these rows say that it prints.
    pub says: Vec<&'a str>,
}

/// The commands of these rows, in order.
pub fn steps(rows: &[Row]) -> impl Iterator<Item = Step<'_>> {
    rows.chunk_by(|_, next| next.is_at_prompt()).map(|rows| Step {
        row: &rows[0],
        answers: rows[1..].iter().filter_map(|row| Some(row.today.clone()? + "\n")).collect(),
        says: rows.iter().flat_map(Row::says).collect(),
    })
}

fn after<'a>(text: &'a str, marker: &str) -> Vec<&'a str> {
    text.split(marker).skip(1).filter_map(|rest| rest.split('`').next()).collect()
}

fn document() -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/tutorial.md");
    std::fs::read_to_string(&path).expect("docs/tutorial.md")
}

/// The line that the document has in the block of this name.
///
/// # Panics
/// If there is none.
pub fn block(name: &str) -> Line {
    blocks(&document()).remove(name).unwrap_or_else(|| panic!("docs/tutorial.md has no block {name}"))
}

/// The rows of each part, in order; parts begin with `## `.
///
/// # Panics
/// On a row that is not as the document's own explanation has it.
pub fn parts() -> Vec<Vec<Row>> {
    let text = document();
    let blocks = blocks(&text);
    let mut parts = Vec::new();
    let mut chapter = "";
    for (index, line) in text.lines().enumerate() {
        if line.starts_with("## ") {
            parts.push(Vec::new());
            chapter = "";
        }
        chapter = line.strip_prefix("### ").unwrap_or(chapter);
        let header = line.starts_with("| where |") || line.starts_with("|---");
        if let (true, false, Some(part)) = (line.starts_with("| "), header, parts.last_mut()) {
            part.push(row(index + 1, chapter, line, &blocks));
        }
    }
    parts
}

/// The fenced blocks by name: behind the fence stand the language and the name.
fn blocks(text: &str) -> BTreeMap<&str, Line> {
    let mut blocks = BTreeMap::new();
    for block in text.split("\n```sh ").skip(1) {
        let (name, rest) = block.split_once('\n').expect("a block's name ends its line");
        let (body, _) = rest.split_once("\n```").expect("a block ends with a fence");
        assert!(blocks.insert(name, format!("{body}\n")).is_none(), "two blocks {name}");
    }
    blocks
}

fn row(number: usize, chapter: &str, line: &str, blocks: &BTreeMap<&str, Line>) -> Row {
    // A bar within a cell stands behind a backslash.
    let cells: Vec<String> = line
        .trim_matches('|')
        .replace("\\|", "\u{1}")
        .split('|')
        .map(|cell| cell.trim().replace('\u{1}', "|"))
        .collect();
    let [place, tutorial, today, now, about] = &cells[..] else { panic!("line {number}: not five cells") };
    let now = match now.as_str() {
        "yes" => Now::Yes,
        "corrected" | "partly" => Now::Instead,
        "not yet" => Now::NotYet,
        "cannot" => Now::Cannot,
        "not needed" => Now::NotNeeded,
        other => panic!("line {number}: {other:?} is not explained"),
    };
    let typed = |cell: &str| -> Option<Line> {
        if let Some(name) = cell.strip_prefix("[block `").and_then(|cell| cell.strip_suffix("`]")) {
            return Some(
                blocks.get(name).unwrap_or_else(|| panic!("line {number}: no block {name}")).clone(),
            );
        }
        let line = cell.strip_prefix('`').and_then(|cell| cell.strip_suffix('`'));
        let line = line.filter(|line| !line.contains('`')).map(str::to_owned);
        line.or_else(|| (cell == "*Enter*").then(String::new))
    };
    let tutorial = typed(tutorial);
    let today = match today.as_str() {
        "same" => tutorial.clone(),
        "—" => None,
        cell => Some(typed(cell).unwrap_or_else(|| panic!("line {number}: what is typed?"))),
    };
    Row {
        number,
        chapter: chapter.to_owned(),
        place: place.clone(),
        tutorial,
        today,
        now,
        about: about.clone(),
    }
}
