//! Walks the directory trees, and claims the blocks of each inode.

use std::collections::BTreeSet;

use gfs2_format::dinode::{FileType, Flags};
use gfs2_format::directory::{LEAF_BYTES, Leaf, entries};
use gfs2_format::xattr::{self, Value};
use gfs2_format::{BlockKind, HEADER_BYTES, Inum, Malformed, disk_hash};
use gfs2_tools::reader::{Inode, nonzero_pointers};

use super::{Census, Checked, Damage, expect_equal};

/// A directory entry: its name, inode and file type.
type Entry = (Vec<u8>, Inum, u16);

fn malformed(block: u64) -> impl Fn(Malformed) -> Damage {
    move |why| Damage(format!("block {block}: {why}"))
}

impl Census<'_> {
    /// Checks an inode that has not been seen yet and, if it is a directory, everything below it.
    pub(super) fn visit(&mut self, inum: Inum, parent: Inum) -> Checked {
        let inode = self.reader.inode(inum.addr.get())?;
        self.inodes.insert(inode.addr, (inode.dinode, 0));
        let mut blocks = vec![inode.addr];
        self.list_mapped_blocks(&inode, &mut blocks)?;
        self.list_xattr_blocks(&inode, &mut blocks)?;
        let entries =
            if inode.dinode.is_directory() { self.read_directory(&inode, &mut blocks)? } else { Vec::new() };
        expect_equal(inode.addr, "di_blocks", inode.dinode.blocks.get(), blocks.len() as u64)?;
        for block in blocks {
            let owner = self.owners.get_mut(block as usize).ok_or_else(|| {
                Damage(format!("block {}: a pointer leads to block {block}, beyond the disk", inode.addr))
            })?;
            if *owner != 0 {
                return Err(Damage(format!(
                    "block {block} belongs to the inodes {owner} and {}",
                    inode.addr
                )));
            }
            *owner = inode.addr;
        }
        if inode.dinode.is_directory() { self.follow_entries(&inode, parent, &entries) } else { Ok(()) }
    }

    fn follow_entries(&mut self, directory: &Inode, parent: Inum, entries: &[Entry]) -> Checked {
        let names: BTreeSet<&[u8]> = entries.iter().map(|(name, ..)| &name[..]).collect();
        expect_equal(directory.addr, "di_entries", directory.dinode.entries.get() as usize, entries.len())?;
        expect_equal(directory.addr, "the number of entries", entries.len(), names.len())?;
        for (dots, wanted) in [(".", directory.dinode.num), ("..", parent)] {
            let found = entries.iter().find(|(name, ..)| name == dots.as_bytes());
            expect_equal(directory.addr, dots, found.map(|(_, inum, _)| *inum), Some(wanted))?;
        }
        for (name, inum, kind) in entries {
            let addr = inum.addr.get();
            match self.inodes.get(&addr) {
                None => self.visit(*inum, directory.dinode.num)?,
                Some((dinode, _)) if dinode.is_directory() && !matches!(&name[..], b"." | b"..") => {
                    return Err(Damage(format!("block {addr}: the directory has two names")));
                }
                Some(_) => {}
            }
            let (dinode, links) = self.inodes.get_mut(&addr).expect("the inode has been visited");
            *links += 1;
            expect_equal(directory.addr, "de_inum", *inum, dinode.num)?;
            expect_equal(
                directory.addr,
                "de_type",
                Some(*kind),
                dinode.file_type().map(FileType::dirent_kind),
            )?;
        }
        Ok(())
    }

    fn read_metadata(&self, addr: u64, kind: BlockKind) -> Checked<Vec<u8>> {
        let block = self.reader.block(addr)?;
        kind.check(&block).map_err(malformed(addr))?;
        Ok(block)
    }

    fn list_mapped_blocks(&self, inode: &Inode, blocks: &mut Vec<u64>) -> Checked {
        if inode.dinode.is_stuffed() {
            return Ok(());
        }
        let mut level = nonzero_pointers(&inode.body, 0);
        for _ in 1..inode.dinode.height.get() {
            for (_, addr) in std::mem::take(&mut level) {
                blocks.push(addr);
                level.extend(nonzero_pointers(
                    &self.read_metadata(addr, BlockKind::Indirect)?[HEADER_BYTES..],
                    0,
                ));
            }
        }
        blocks.extend(level.into_iter().map(|(_, addr)| addr));
        Ok(())
    }

    fn list_xattr_blocks(&self, inode: &Inode, blocks: &mut Vec<u64>) -> Checked {
        let first = inode.dinode.eattr.get();
        let mut records = if first == 0 { Vec::new() } else { vec![first] };
        if inode.dinode.flags().contains(Flags::EA_INDIRECT) {
            blocks.push(first);
            let indirect = self.read_metadata(first, BlockKind::Indirect)?;
            records =
                nonzero_pointers(&indirect[HEADER_BYTES..], 0).into_iter().map(|(_, addr)| addr).collect();
        }
        for addr in records {
            blocks.push(addr);
            for attribute in
                xattr::attributes(&self.read_metadata(addr, BlockKind::Attributes)?[HEADER_BYTES..])
            {
                let Value::Blocks(pointers, _) = attribute.map_err(malformed(addr))?.value else { continue };
                for pointer in pointers {
                    self.read_metadata(pointer.get(), BlockKind::AttributeData)?;
                    blocks.push(pointer.get());
                }
            }
        }
        Ok(())
    }

    /// Returns a directory's entries, and adds its leaves to `blocks`.
    fn read_directory(&self, directory: &Inode, blocks: &mut Vec<u64>) -> Checked<Vec<Entry>> {
        if !directory.dinode.flags().contains(Flags::EXHASH) {
            return parse_entries(directory.addr, &directory.body);
        }
        let depth = directory.dinode.depth.get();
        let table = nonzero_pointers(&self.reader.read_prefix(directory, 8 << depth)?, 0);
        expect_equal(directory.addr, "the number of leaf pointers", table.len(), 1 << depth)?;
        let mut all: Vec<Entry> = Vec::new();
        for run in table.chunk_by(|one, next| one.1 == next.1) {
            let mut addr = run[0].1;
            while addr != 0 {
                if blocks.contains(&addr) {
                    return Err(Damage(format!(
                        "block {addr}: the directory {} has this leaf twice",
                        directory.addr
                    )));
                }
                blocks.push(addr);
                let block = self.reader.block(addr)?;
                let leaf = Leaf::check(&block).map_err(malformed(addr))?;
                let found = parse_entries(addr, &block[LEAF_BYTES..])?;
                expect_equal(
                    addr,
                    "lf_depth",
                    u32::from(leaf.depth.get()),
                    u32::from(depth) - run.len().ilog2(),
                )?;
                expect_equal(addr, "lf_entries", usize::from(leaf.entries.get()), found.len())?;
                for (name, ..) in &found {
                    let index = u64::from(disk_hash(name)) << depth >> 32;
                    expect_equal(
                        addr,
                        "the first leaf for an entry's hash",
                        run[0].1,
                        table[index as usize].1,
                    )?;
                }
                all.extend(found);
                addr = leaf.next.get();
            }
        }
        Ok(all)
    }
}

fn parse_entries(addr: u64, area: &[u8]) -> Checked<Vec<Entry>> {
    let parsed = entries(area).map(|entry| {
        let entry = entry.map_err(malformed(addr))?;
        expect_equal(addr, "de_hash", entry.dirent.hash.get(), disk_hash(entry.name))?;
        Ok((entry.name.to_vec(), entry.dirent.inum, entry.dirent.kind.get()))
    });
    parsed.collect()
}
