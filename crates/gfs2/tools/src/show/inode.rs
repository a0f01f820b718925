//! Shows dinodes and indirect blocks.

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags};
use gfs2_format::{BlockKind, HEADER_BYTES};
use serde_json::json;

use super::disk_map::{BlockRole, DiskMap};
use super::page::Page;
use super::{attributes, block_or_none, bytes, directory, flags, system_file, time};
use gfs2_reader::{Inode, ReadError, nonzero_pointers};

const FLAGS: &[(u32, &str)] = &[
    (Flags::JDATA.0, "journaled data"),
    (Flags::EXHASH.0, "hashed directory"),
    (Flags::EA_INDIRECT.0, "indirect attributes"),
    (Flags::IMMUTABLE.0, "immutable"),
    (Flags::APPEND_ONLY.0, "append only"),
    (Flags::NO_ATIME.0, "no atime"),
    (Flags::SYNC.0, "sync"),
    (Flags::SYSTEM.0, "system"),
    (Flags::TOP_DIR.0, "top directory"),
    (Flags::TRUNCATING.0, "truncating"),
    (Flags::INHERIT_JDATA.0, "inherit journaled data"),
];

/// Shows a dinode and its content. A copy in a journal is validated against the address that it records.
///
/// # Errors
/// If a related block cannot be read.
pub fn inode(
    page: &mut Page,
    map: &DiskMap<'_>,
    block: &[u8],
    addr: u64,
    place: &BlockRole,
) -> Result<(), ReadError> {
    let Ok(dinode) = Dinode::from_block(block) else { return Ok(()) };
    let is_copy = matches!(place, BlockRole::Journal(..));
    let home = if is_copy { dinode.num.addr.get() } else { addr };
    let geometry = &map.reader.geometry;
    let is_valid = page.check(Dinode::check(block, home, geometry)).is_some();
    if is_copy {
        page.explained("copy of", home, "a block that a transaction has changed");
    }
    let own = map.system_file(home).map(|file| file.path.clone());
    if let Some(path) = &own {
        page.explained("name", path.clone(), "a system file");
    }
    describe(page, dinode);
    if !is_valid {
        return Ok(());
    }
    attributes::of(page, &map.reader, dinode)?;
    let after = &block[DINODE_BYTES..];
    if dinode.is_directory() {
        if !dinode.flags().contains(Flags::EXHASH) {
            directory::names(page, after, dinode.entries.get());
        } else if dinode.is_stuffed() {
            directory::hash_table(page, &after[..(dinode.size.get() as usize).min(after.len())], 0);
        } else {
            pointers(page, map, after, dinode.height.get());
        }
        return Ok(());
    }
    let inode = Inode { addr: home, dinode: *dinode, body: after.to_vec() };
    let is_decoded = match own {
        Some(path) if !is_copy => system_file::content(page, map, &path, &inode)?,
        _ => false,
    };
    if is_decoded {
        return Ok(());
    }
    match dinode.file_type() {
        Some(FileType::Symlink) if dinode.is_stuffed() => {
            page.field(
                "leads to",
                String::from_utf8_lossy(&after[..dinode.size.get() as usize]).into_owned(),
            );
        }
        Some(FileType::Regular) if dinode.is_stuffed() => {
            bytes::dump(page, &after[..dinode.size.get() as usize]);
        }
        _ => pointers(page, map, after, dinode.height.get()),
    }
    Ok(())
}

fn describe(page: &mut Page, dinode: &Dinode) {
    page.explained("number", dinode.num.formal_ino.get(), "the formal inode number");
    page.field("type", dinode.file_type().map(words));
    page.field("mode", format!("{:04o}", dinode.mode.get() & 0o7777));
    page.field("uid", dinode.uid.get());
    page.field("gid", dinode.gid.get());
    page.field("links", dinode.nlink.get());
    page.explained("size", dinode.size.get(), "bytes");
    page.explained("blocks", dinode.blocks.get(), "including the dinode");
    for (name, at) in
        [("accessed", dinode.atime()), ("modified", dinode.mtime()), ("changed", dinode.ctime())]
    {
        page.field(name, time(at.s, at.ns));
    }
    if let Some(FileType::BlockDevice | FileType::CharacterDevice) = dinode.file_type() {
        page.field("device", format!("{}:{}", dinode.major, dinode.minor));
    }
    page.field("flags", flags(dinode.flags.get(), FLAGS));
    let height = dinode.height.get();
    page.explained(
        "height",
        height,
        if height == 0 { "the content is in this block" } else { "levels of pointers" },
    );
    if dinode.is_directory() {
        if dinode.flags().contains(Flags::EXHASH) {
            page.explained("depth", dinode.depth.get(), "log2 of the number of hash table entries");
        }
        page.explained("entries", dinode.entries.get(), "including . and ..");
    }
    let (block, meaning) = block_or_none(dinode.eattr.get(), "");
    page.explained("attributes at", block, meaning);
    page.field("generation", dinode.generation.get());
    page.explained(
        "goal",
        json!([dinode.goal_meta.get(), dinode.goal_data.get()]),
        "where the next allocation starts",
    );
}

fn words(kind: FileType) -> &'static str {
    match kind {
        FileType::Fifo => "pipe",
        FileType::CharacterDevice => "character device",
        FileType::Directory => "directory",
        FileType::BlockDevice => "block device",
        FileType::Regular => "file",
        FileType::Symlink => "link",
        FileType::Socket => "socket",
    }
}

/// Adds the block pointers in an indirect block to `page`, the output of `lockstep gfs2 show`.
pub fn indirect(page: &mut Page, map: &DiskMap<'_>, block: &[u8]) {
    page.check(BlockKind::Indirect.check(block));
    pointers(page, map, &block[HEADER_BYTES..], 0);
}

/// Adds a table to `page` that shows block pointers, merged into contiguous runs. `height` is the height of
/// the inode's pointer tree, or 0 if unknown.
fn pointers(page: &mut Page, map: &DiskMap<'_>, pointers: &[u8], height: u16) {
    let mut runs: Vec<(u64, u64, u64)> = Vec::new();
    for (place, block) in nonzero_pointers(pointers, 0) {
        if !map.groups.is_empty() && !map.is_allocatable(block) {
            page.fault(format!(
                "pointer {place} leads to block {block}, which is outside the allocatable blocks"
            ));
        }
        match runs.last_mut() {
            Some((first, blocks, to)) if *first + *blocks == place && *to + *blocks == block => *blocks += 1,
            _ => runs.push((place, 1, block)),
        }
    }
    if height > 1 {
        page.explained("leads to", "pointers", format!("{} levels of indirect blocks", height - 1));
    }
    let rows = runs.into_iter().map(|(place, blocks, to)| vec![json!(place), json!(blocks), json!(to)]);
    page.table("pointers", &["pointer", "pointers", "block"], rows.collect());
}
