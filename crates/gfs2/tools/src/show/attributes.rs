//! Shows extended attributes.

use gfs2_format::dinode::{Dinode, Flags};
use gfs2_format::xattr::{Value, attributes};
use gfs2_format::{BlockKind, HEADER_BYTES};
use serde_json::json;

use super::page::Page;
use gfs2_reader::{ReadError, Reader, nonzero_pointers};

/// Adds a table to `page` that lists the extended attributes in one attribute block.
pub fn block(page: &mut Page, block: &[u8]) {
    let rows = rows(page, block);
    table(page, rows);
}

/// Adds a table of all extended attributes of an inode to `page`, the output of `lockstep gfs2 show`.
///
/// # Errors
/// If a block cannot be read.
pub fn of(page: &mut Page, reader: &Reader<'_>, dinode: &Dinode) -> Result<(), ReadError> {
    let first = dinode.eattr.get();
    if first == 0 {
        return Ok(());
    }
    let block = reader.block(first)?;
    if !dinode.flags().contains(Flags::EA_INDIRECT) {
        self::block(page, &block);
        return Ok(());
    }
    page.check(BlockKind::Indirect.check(&block));
    let mut all = Vec::new();
    for (_, addr) in nonzero_pointers(&block[HEADER_BYTES..], 0) {
        all.extend(rows(page, &reader.block(addr)?));
    }
    table(page, all);
    Ok(())
}

fn table(page: &mut Page, rows: Vec<Vec<serde_json::Value>>) {
    page.table("attributes", &["name", "bytes", "blocks", "value"], rows);
}

fn rows(page: &mut Page, block: &[u8]) -> Vec<Vec<serde_json::Value>> {
    page.check(BlockKind::Attributes.check(block));
    let mut rows = Vec::new();
    for attribute in attributes(&block[HEADER_BYTES..]) {
        let Some(attribute) = page.check(attribute) else { continue };
        let Some(namespace) = attribute.namespace else { continue };
        let name = format!("{}{}", namespace.prefix(), String::from_utf8_lossy(attribute.name));
        let (length, blocks, value) = match attribute.value {
            Value::Stuffed(value) => (value.len(), json!(null), json!(text_or_hex(value))),
            Value::Blocks(blocks, length) => {
                (length, blocks.iter().map(|block| block.get()).collect(), json!(null))
            }
        };
        rows.push(vec![json!(name), json!(length), blocks, value]);
    }
    rows
}

/// Formats a value as text if it is printable, otherwise (as for ACLs) in hexadecimal.
fn text_or_hex(value: &[u8]) -> String {
    let is_text = |text: &&str| !text.chars().any(char::is_control);
    std::str::from_utf8(value).ok().filter(is_text).map_or_else(
        || value.iter().fold("0x".to_owned(), |hex, byte| hex + &format!("{byte:02x}")),
        str::to_owned,
    )
}
