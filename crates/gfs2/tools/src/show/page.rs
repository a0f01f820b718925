//! The decoded form of a block, which renders as text or as JSON.

use std::fmt::Write;

use gfs2_format::Malformed;
use serde_json::{Map, Value, json};

/// A decoded block: named fields, tables, and the faults found in it.
#[derive(Debug, Default)]
pub struct Page {
    fields: Vec<Field>,
    tables: Vec<Table>,
    faults: Vec<String>,
}

#[derive(Debug)]
struct Field {
    name: &'static str,
    value: Value,
    /// An explanation of the value of a GFS2 block's field, shown in the text output but not in JSON.
    meaning: String,
}

#[derive(Debug)]
struct Table {
    name: &'static str,
    columns: &'static [&'static str],
    rows: Vec<Vec<Value>>,
}

impl Page {
    /// Adds a named value to the report on a decoded GFS2 block. In JSON output, the spaces in `name` become
    /// underscores.
    pub fn field(&mut self, name: &'static str, value: impl Into<Value>) {
        self.explained(name, value, "");
    }

    /// Adds a named value to the report on a decoded GFS2 block. The text output shows `meaning` beside it.
    pub fn explained(&mut self, name: &'static str, value: impl Into<Value>, meaning: impl Into<String>) {
        self.fields.push(Field { name, value: value.into(), meaning: meaning.into() });
    }

    /// Adds a table to the report on a decoded GFS2 block. The text output omits a table that has no rows.
    pub fn table(&mut self, name: &'static str, columns: &'static [&'static str], rows: Vec<Vec<Value>>) {
        self.tables.push(Table { name, columns, rows });
    }

    /// Records an inconsistency found in the block.
    pub fn fault(&mut self, fault: impl Into<String>) {
        self.faults.push(fault.into());
    }

    /// Returns the value of a successful validation. Otherwise adds the error to the inconsistencies reported
    /// for the decoded block, and returns `None`.
    pub fn check<T>(&mut self, checked: Result<T, Malformed>) -> Option<T> {
        checked.map_err(|malformed| self.fault(malformed.to_string())).ok()
    }

    /// Renders a decoded GFS2 block as a JSON object with one key per field and table, plus `faults` for the
    /// inconsistencies found.
    pub fn json(&self) -> Value {
        let key = |name: &str| name.replace(' ', "_");
        let mut object: Map<String, Value> =
            self.fields.iter().map(|field| (key(field.name), field.value.clone())).collect();
        for table in &self.tables {
            let row = |row: &Vec<Value>| -> Value {
                table
                    .columns
                    .iter()
                    .map(|name| key(name))
                    .zip(row.iter().cloned())
                    .collect::<Map<_, _>>()
                    .into()
            };
            object.insert(key(table.name), table.rows.iter().map(row).collect());
        }
        object.insert("faults".to_owned(), json!(self.faults));
        object.into()
    }

    /// Renders the fields and tables of a decoded GFS2 block as text in aligned columns.
    pub fn text(&self) -> String {
        let width = self.fields.iter().map(|field| field.name.len()).max().unwrap_or_default();
        let mut text = String::new();
        for Field { name, value, meaning } in &self.fields {
            let gap = if meaning.is_empty() { "" } else { "  " };
            line(&mut text, format_args!("{name:width$}  {}{gap}{meaning}", format_value(value)));
        }
        for table in self.tables.iter().filter(|table| !table.rows.is_empty()) {
            line(&mut text, format_args!("\n{}", table.name));
            table.write_to(&mut text);
        }
        if !self.faults.is_empty() {
            text += "\nwrong\n";
            self.faults.iter().for_each(|fault| line(&mut text, format_args!("  {fault}")));
        }
        text
    }
}

/// Appends a line without trailing whitespace.
fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    let line = line.to_string();
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{}", line.trim_end());
}

/// Formats a value as text, escaping control characters so that on-disk names cannot affect the terminal.
fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.chars().flat_map(escape).collect(),
        Value::Array(values) => values.iter().map(format_value).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// Formats a value for a table cell, truncating long lists.
fn cell(value: &Value) -> String {
    const LISTED_MAX: usize = 10;
    match value.as_array() {
        Some(list) if list.len() > LISTED_MAX => {
            let more = list.len() - LISTED_MAX;
            format!("{} and {more} more", format_value(&list[..LISTED_MAX].into()))
        }
        _ => format_value(value),
    }
}

fn escape(letter: char) -> Vec<char> {
    if letter.is_control() { letter.escape_default().collect() } else { vec![letter] }
}

impl Table {
    fn write_to(&self, text: &mut String) {
        let cells: Vec<Vec<String>> = self.rows.iter().map(|row| row.iter().map(cell).collect()).collect();
        let width = |column: usize| {
            let head = self.columns[column].len();
            cells.iter().map(|row| row[column].chars().count()).max().unwrap_or_default().max(head)
        };
        let widths: Vec<usize> = (0..self.columns.len()).map(width).collect();
        // Numeric columns are right-aligned.
        let is_number = |column: usize| self.rows.iter().all(|row| row[column].is_number());
        let aligned: Vec<bool> = (0..self.columns.len()).map(is_number).collect();
        let heads = self.columns.iter().map(|name| (*name).to_owned()).collect();
        for row in [heads].iter().chain(&cells) {
            let mut cells = String::new();
            for (cell, (width, is_number)) in row.iter().zip(widths.iter().zip(&aligned)) {
                // Writing to a String cannot fail.
                let _ = if *is_number {
                    write!(cells, "  {cell:>width$}")
                } else {
                    write!(cells, "  {cell:<width$}")
                };
            }
            line(text, format_args!("{cells}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Page;

    #[test]
    fn renders_as_text_and_as_json() {
        let mut page = Page::default();
        page.field("kind", "directory leaf");
        page.explained("next leaf", 0, "none");
        page.table(
            "names",
            &["name", "block"],
            vec![vec![json!("a\u{1b}[2J"), json!(7)], vec![json!("b"), json!(12)]],
        );
        page.table("nothing", &["name"], Vec::new());
        page.fault("lf_entries is 3, expected 2");
        assert_eq!(
            page.text(),
            "kind       directory leaf\nnext leaf  0  none\n\nnames\n  name        block\n  a\\u{1b}[2J      7\n  \
             b              12\n\nwrong\n  lf_entries is 3, expected 2\n"
        );
        let names = [json!({ "name": "a\u{1b}[2J", "block": 7 }), json!({ "name": "b", "block": 12 })];
        assert_eq!(
            page.json(),
            json!({ "kind": "directory leaf", "next_leaf": 0, "names": names, "nothing": [],
                    "faults": ["lf_entries is 3, expected 2"] })
        );
    }
}
