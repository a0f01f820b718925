//! Parses the tables and code blocks of docs/dev/tutorial.md, so that tests and the demo run exactly the
//! documented commands.

use std::collections::BTreeMap;
use std::path::Path;

/// The names in the tutorial's "where" column that stand for several servers.
pub const GROUPS: &[(&str, &[&str])] = &[
    ("both", &["drbd0", "drbd1"]),
    ("bricks", &["gluster-00", "gluster-01", "gluster-02", "gluster-03"]),
    ("webs", &["webHead0", "webHead1"]),
    ("new-bricks", &["gluster-04", "gluster-05"]),
    ("all-bricks", &["gluster-00", "gluster-01", "gluster-02", "gluster-03", "gluster-04", "gluster-05"]),
    ("all-webs", &["webHead0", "webHead1", "webHead2"]),
    ("visitor", &["visitor"]),
];

/// The interactive programs that the tutorial uses. A row of its tables with one of these in the "where"
/// column is an answer to that program's prompt.
const PROMPTS: &[&str] = &["fdisk", "mkfs.gfs2"];

/// Whether the command in a row of the tutorial works in Lockstep.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RowStatus {
    /// The command from the original 2013 tutorial works unchanged in Lockstep.
    Works,
    /// The command from the original 2013 tutorial must fail, and the corrected one in docs/dev/tutorial.md must
    /// work.
    Corrected,
    /// Lockstep does not implement what this step of the tutorial needs, so its command, if there is one,
    /// must fail.
    NotYet,
    /// The command from the original 2013 tutorial cannot work in user space. Its replacement in
    /// docs/dev/tutorial.md, if there is one, must work.
    Cannot,
    /// This step of the tutorial is unnecessary in Lockstep and is skipped.
    NotNeeded,
}

/// A shell command, which may span several lines.
pub type Line = String;

/// A row of the tutorial's tables.
#[derive(Clone, Debug)]
pub struct Row {
    /// The line number of this table row in docs/dev/tutorial.md, for error messages.
    pub number: usize,
    /// The `###` heading that precedes the row in the tutorial, or an empty string.
    pub chapter: String,
    /// Where the tutorial runs the command: `cloud` (the host), a server, a group of servers, or a program's
    /// prompt.
    pub place: String,
    /// The command of the 2013 tutorial. `None` if it has none or only opens an editor.
    pub original: Option<Line>,
    /// The command that this table row of docs/dev/tutorial.md runs in Lockstep, if there is one.
    pub command: Option<Line>,
    pub status: RowStatus,
    /// The notes column of this table row in docs/dev/tutorial.md, which can quote output that the command must
    /// print.
    pub notes: String,
}

impl Row {
    /// Returns the names of the servers in which this row of the tutorial runs its command. Empty if its
    /// "where" column says `cloud`, which stands for the host.
    pub fn servers(&self) -> Vec<&str> {
        match GROUPS.iter().find(|(name, _)| *name == self.place) {
            Some((_, servers)) => servers.to_vec(),
            None if self.place == "cloud" => Vec::new(),
            None => vec![&self.place],
        }
    }

    /// Whether this row of the tutorial answers a prompt of the program that an earlier row started.
    pub fn is_at_prompt(&self) -> bool {
        PROMPTS.contains(&self.place.as_str())
    }

    /// Returns the strings that the command's output must contain. The notes of the tutorial's row introduce
    /// each with "Says".
    pub fn expected_output(&self) -> Vec<&str> {
        after(&self.notes, "Says `")
    }

    /// Returns the strings that the notes of the tutorial's row introduce with "wait until it says". The
    /// command is repeated until it prints them.
    pub fn waits_for(&self) -> Vec<&str> {
        after(&self.notes, "ait until it says `")
    }
}

/// A command of the tutorial, with the answers to its prompts.
#[derive(Debug)]
pub struct Step<'a> {
    /// The table row of docs/dev/tutorial.md that contains this step's command.
    pub row: &'a Row,
    /// The text to pass to the tutorial command's stdin, which answers its interactive prompts.
    pub answers: String,
    /// The strings that the command's output must contain, from its own row of the tutorial and the rows that
    /// answer its prompts.
    pub expected_output: Vec<&'a str>,
}

/// Groups the rows of the tutorial's tables, so that each command is joined by the rows that answer its
/// prompts.
pub fn steps(rows: &[Row]) -> impl Iterator<Item = Step<'_>> {
    rows.chunk_by(|_, next| next.is_at_prompt()).map(|rows| Step {
        row: &rows[0],
        answers: rows[1..].iter().filter_map(|row| Some(row.command.clone()? + "\n")).collect(),
        expected_output: rows.iter().flat_map(Row::expected_output).collect(),
    })
}

fn after<'a>(text: &'a str, marker: &str) -> Vec<&'a str> {
    text.split(marker).skip(1).filter_map(|rest| rest.split('`').next()).collect()
}

fn document() -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/dev/tutorial.md");
    std::fs::read_to_string(&path).expect("docs/dev/tutorial.md")
}

/// Returns the tutorial's code block with this name. Panics if there is none.
pub fn block(name: &str) -> Line {
    blocks(&document()).remove(name).unwrap_or_else(|| panic!("docs/dev/tutorial.md has no block {name}"))
}

/// Returns the table rows of each `##` section of the tutorial, in order. Panics on a malformed row.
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

/// Returns the named shell code blocks of a Markdown text. A block's name follows `sh` on its opening fence.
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
    // A `|` inside a cell is escaped with a backslash.
    let cells: Vec<String> = line
        .trim_matches('|')
        .replace("\\|", "\u{1}")
        .split('|')
        .map(|cell| cell.trim().replace('\u{1}', "|"))
        .collect();
    let [place, tutorial, today, now, about] = &cells[..] else { panic!("line {number}: not five cells") };
    let status = match now.as_str() {
        "yes" => RowStatus::Works,
        "corrected" | "partly" => RowStatus::Corrected,
        "not yet" => RowStatus::NotYet,
        "cannot" => RowStatus::Cannot,
        "not needed" => RowStatus::NotNeeded,
        other => panic!("line {number}: unknown status {other:?}"),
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
    let original = typed(tutorial);
    let command = match today.as_str() {
        "same" => original.clone(),
        "—" => None,
        cell => Some(typed(cell).unwrap_or_else(|| panic!("line {number}: the cell has no command"))),
    };
    Row {
        number,
        chapter: chapter.to_owned(),
        place: place.clone(),
        original,
        command,
        status,
        notes: about.clone(),
    }
}
