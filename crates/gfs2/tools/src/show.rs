//! `lockstep gfs2 show`: decodes and checks any block, even on a damaged file system.

mod attributes;
mod bytes;
mod directory;
mod disk_map;
mod group;
mod inode;
mod log;
mod page;
mod system_file;
#[cfg(test)]
mod tests;

use block::Device;
use gfs2_format::{BlockKind, HEADER_BYTES, MetaHeader, SUPERBLOCK_OFFSET, Superblock};
use serde_json::{Value, json};
use zerocopy::FromBytes;

use disk_map::{BlockRole, DiskMap};
use gfs2_reader::{ReadError, Reader};
pub use page::Page;

/// The block shown if the user names none.
const SUPERBLOCK: &str = "superblock";

/// Decodes one block. `what` is a block number, an absolute path or the name of a system file, and defaults
/// to the superblock.
///
/// # Errors
/// If `what` cannot be resolved, or the block cannot be read.
pub fn show(device: &dyn Device, what: Option<&str>) -> Result<Page, ReadError> {
    let atlas = DiskMap::new(Reader::new(device)?);
    let addr = find(&atlas, what.unwrap_or(SUPERBLOCK))?;
    explain(&atlas, addr)
}

/// Resolves the argument of `lockstep gfs2 show` (a block number, a path or a system file name) to a block
/// address.
fn find(atlas: &DiskMap<'_>, what: &str) -> Result<u64, ReadError> {
    let number =
        what.strip_prefix("0x").map_or_else(|| what.parse().ok(), |hex| u64::from_str_radix(hex, 16).ok());
    if let Some(number) = number {
        return Ok(number);
    }
    if what == SUPERBLOCK {
        return Ok(SUPERBLOCK_OFFSET >> atlas.reader.geometry.block.shift());
    }
    if what.starts_with('/') {
        return atlas.reader.path(what).map(|inode| inode.addr);
    }
    let matches = |path: &str| path == what || path.rsplit('/').next() == Some(what);
    let found = atlas.system_files.iter().find(|file| matches(&file.path));
    found.map(|file| file.addr).ok_or_else(|| {
        let names: Vec<&str> =
            atlas.system_files.iter().map(|file| &*file.path).filter(|path| !path.contains('/')).collect();
        ReadError::Unknown { what: what.to_owned(), names: [&[SUPERBLOCK], &names[..]].concat().join(", ") }
    })
}

fn explain(atlas: &DiskMap<'_>, addr: u64) -> Result<Page, ReadError> {
    let block = atlas.reader.block(addr)?;
    let place = atlas.role(addr);
    // If the block's header is damaged, decode it as the kind that belongs at its address.
    let found = BlockKind::of(&block);
    let kind = found.or(place.kind());
    let mut page = Page::default();
    page.field("block", addr);
    page.field("kind", kind.map_or("data", BlockKind::name));
    page.field("place", place.describe());
    if let (Some(found), Some(expected)) = (found, place.kind())
        && found != expected
    {
        page.fault(format!("this is a {}, but its place is for a {}", found.name(), expected.name()));
    }
    if let Some(kind) = kind {
        check_header(&mut page, &block, kind);
    }
    match kind {
        None => bytes::dump(&mut page, &block),
        Some(BlockKind::Superblock) => superblock(&mut page, atlas, &block),
        Some(BlockKind::ResourceGroup) => {
            let entry = if let BlockRole::RgrpHeader(entry, 0) = &place { Some(entry) } else { None };
            group::header(&mut page, atlas, &block, entry);
        }
        Some(BlockKind::ResourceBitmap) => {
            if let BlockRole::RgrpHeader(group, part) = &place {
                group::bitmap(&mut page, &block, group, *part, &atlas.reader.geometry);
            }
        }
        Some(BlockKind::Dinode) => inode::inode(&mut page, atlas, &block, addr, &place)?,
        Some(BlockKind::Indirect) => inode::indirect(&mut page, atlas, &block),
        Some(BlockKind::Leaf) => directory::leaf(&mut page, &block),
        Some(BlockKind::JournaledData) => directory::hash_table(&mut page, &block[HEADER_BYTES..], 0),
        Some(BlockKind::LogHeader) => {
            let at = if let BlockRole::Journal(_, at) = place { Some(at) } else { None };
            log::header(&mut page, &block, at);
        }
        Some(BlockKind::LogDescriptor) => log::descriptor(&mut page, &block),
        Some(BlockKind::LogBlock) => log::revokes(&mut page, &block),
        Some(BlockKind::Attributes) => attributes::block(&mut page, &block),
        Some(BlockKind::AttributeData) => bytes::dump(&mut page, &block[HEADER_BYTES..]),
        Some(BlockKind::QuotaChange) => system_file::changes(&mut page, &block),
    }
    Ok(page)
}

/// Reports a wrong magic number, type or format in a block's metadata header.
fn check_header(page: &mut Page, block: &[u8], kind: BlockKind) {
    if BlockKind::of(block).is_none() {
        page.check(kind.check(block));
        return;
    }
    let Ok((header, _)) = MetaHeader::ref_from_prefix(block) else { return };
    if header.format != kind.format() {
        page.fault(format!("{}: mh_format is {}, expected {}", kind.name(), header.format, kind.format()));
    }
}

fn superblock(page: &mut Page, atlas: &DiskMap<'_>, block: &[u8]) {
    let Ok((superblock, _)) = Superblock::ref_from_prefix(block) else { return };
    page.check(Superblock::read(block));
    page.field("format", superblock.fs_format.get());
    page.field("uuid", uuid::Uuid::from_bytes(superblock.uuid).to_string());
    page.explained("block size", superblock.block_bytes.get(), "bytes");
    page.explained("device", atlas.reader.device_blocks(), "blocks");
    page.field("lock protocol", superblock.lock_proto());
    page.field("lock table", superblock.lock_table());
    page.explained("resource groups", atlas.groups.len(), "listed by `rindex`");
    page.field("journals", atlas.journals().count());
    if atlas.system_files.is_empty() {
        page.fault(format!("the master directory, at block {}, is damaged", superblock.master_dir.addr));
    } else if atlas.groups.is_empty() {
        page.fault("rindex is damaged");
    }
    let rows = atlas.system_files.iter().map(|file| vec![json!(file.path), json!(file.addr)]);
    page.table("own files", &["name", "block"], rows.collect());
}

/// Lists the names of the flags set in `value`, followed by any unknown bits in hexadecimal.
fn flags(value: u32, names: &[(u32, &'static str)]) -> Value {
    let named = names.iter().filter(|(flag, _)| value & flag != 0);
    let mut set: Vec<Value> = named.clone().map(|(_, name)| json!(name)).collect();
    let rest = named.fold(value, |rest, (flag, _)| rest & !flag);
    if rest != 0 {
        set.push(json!(format!("{rest:#x}")));
    }
    set.into()
}

/// Formats a timestamp as ISO 8601, or as plain seconds if it is out of range.
fn time(s: i64, ns: u32) -> Value {
    let at = i32::try_from(ns).ok().and_then(|ns| jiff::Timestamp::new(s, ns).ok());
    at.map_or_else(|| json!(s), |at| json!(at.to_string()))
}

/// The value and explanation for a block pointer: null and "none" if it is 0.
fn block_or_none(block: u64, meaning: &'static str) -> (Value, &'static str) {
    if block == 0 { (Value::Null, "none") } else { (json!(block), meaning) }
}
