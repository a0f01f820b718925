//! Shows directory entries, leaves and hash tables.

use gfs2_format::dinode::FileType;
use gfs2_format::directory::{DEPTH_MAX, LEAF_BYTES, Leaf, entries};
use gfs2_format::disk_hash;
use serde_json::{Value, json};
use zerocopy::FromBytes;

use super::page::Page;
use super::{block_or_none, time};
use gfs2_reader::nonzero_pointers;

/// The name of a `DT_*` file type, or the number if it is unknown.
fn kind(number: u16) -> Value {
    let types = [
        (FileType::Regular, "file"),
        (FileType::Directory, "directory"),
        (FileType::Symlink, "link"),
        (FileType::CharacterDevice, "character device"),
        (FileType::BlockDevice, "block device"),
        (FileType::Fifo, "pipe"),
        (FileType::Socket, "socket"),
    ];
    types
        .into_iter()
        .find(|(kind, _)| kind.dirent_kind() == number)
        .map_or(json!(number), |(_, name)| json!(name))
}

/// Adds a table to `page` that lists the directory entries in `bytes`. Reports a fault for each wrong name
/// hash, and if the number of entries is not `count`.
pub fn names(page: &mut Page, bytes: &[u8], count: u32) {
    let mut rows = Vec::new();
    for entry in entries(bytes) {
        let Some(entry) = page.check(entry) else { continue };
        let name = String::from_utf8_lossy(entry.name);
        let hash = entry.dirent.hash.get();
        let expected = disk_hash(entry.name);
        if hash != expected {
            page.fault(format!("gfs2_dirent {name:?}: de_hash is {hash:#010x}, expected {expected:#010x}"));
        }
        let inum = entry.dirent.inum;
        rows.push(vec![
            json!(name),
            kind(entry.dirent.kind.get()),
            json!(inum.formal_ino.get()),
            json!(inum.addr.get()),
        ]);
    }
    if rows.len() != count as usize {
        page.fault(format!("the entry count is {count}, but the block has {} entries", rows.len()));
    }
    page.table("names", &["name", "type", "number", "block"], rows);
}

/// Shows a directory leaf's header and entries.
pub fn leaf(page: &mut Page, block: &[u8]) {
    page.check(Leaf::check(block));
    let Ok((leaf, rest)) = Leaf::ref_from_prefix(block) else { return };
    page.explained("directory", leaf.inode.get(), "the block of its inode");
    page.explained("depth", leaf.depth.get(), "leading hash bits that all entries share");
    page.field("entries", leaf.entries.get());
    let (next, meaning) = block_or_none(leaf.next.get(), "overflow leaf for the same hashes");
    page.explained("next leaf", next, meaning);
    page.explained("distance", leaf.distance.get(), "position in the overflow chain");
    page.field("changed", time(leaf.time_s.get().cast_signed(), leaf.time_ns.get()));
    names(page, rest, leaf.entries.get().into());
}

/// Adds a table to `page` that shows a directory's hash table entries, numbered from `first`. Entries that
/// point to the same leaf share a row.
pub fn hash_table(page: &mut Page, pointers: &[u8], first: u64) {
    let mut rows: Vec<(u64, u64, u64)> = Vec::new();
    for (place, leaf) in nonzero_pointers(pointers, first) {
        match rows.last_mut() {
            Some((_, count, last)) if *last == leaf => *count += 1,
            _ => rows.push((place, 1, leaf)),
        }
    }
    let rows = rows.into_iter().map(|(place, count, leaf)| vec![json!(place), json!(count), json!(leaf)]);
    page.table("leaves", &["hash table entry", "entries", "block"], rows.collect());
}

const _: () = assert!(LEAF_BYTES == size_of::<Leaf>() && DEPTH_MAX < 32);
