//! Shows file data as a hex dump.

use serde_json::json;

use super::page::Page;

const LINE_BYTES: usize = 16;

/// Adds a hex dump of `bytes` to `page`, omitting each line that repeats the previous one.
pub fn dump(page: &mut Page, bytes: &[u8]) {
    let mut before = None;
    let mut rows = Vec::new();
    for (number, line) in bytes.chunks(LINE_BYTES).enumerate() {
        if before == Some(line) {
            continue;
        }
        before = Some(line);
        let hex = line.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
        let letter =
            |byte: &u8| if byte.is_ascii_graphic() || *byte == b' ' { char::from(*byte) } else { '.' };
        let text: String = line.iter().map(letter).collect();
        rows.push(vec![json!(format!("{:04x}", number * LINE_BYTES)), json!(hex), json!(text)]);
    }
    page.table("content", &["at", "bytes", "text"], rows);
}
