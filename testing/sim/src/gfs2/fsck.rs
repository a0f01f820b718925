//! Checks an unmounted file system as fsck.gfs2 does. It shares only the on-disk structures with `gfs2-fs`.

mod counters;
mod inodes;

use std::collections::BTreeMap;

use gfs2_format::BlockKind;
use gfs2_format::dinode::Dinode;
use gfs2_format::log::{LogHeader, UNMOUNT};
use gfs2_tools::reader::{Inode, ReadError, Reader};

/// A description of the first inconsistency found.
#[derive(Debug)]
pub struct Damage(pub String);

impl From<ReadError> for Damage {
    fn from(why: ReadError) -> Self {
        Self(why.to_string())
    }
}

type Checked<T = ()> = Result<T, Damage>;

fn expect_equal<T: PartialEq + std::fmt::Debug>(block: u64, field: &str, recorded: T, counted: T) -> Checked {
    if recorded == counted {
        return Ok(());
    }
    Err(Damage(format!("block {block}: {field} is {recorded:?}, but should be {counted:?}")))
}

/// What a run's mount options and faults leave to expect.
#[derive(Clone, Copy, Debug)]
pub struct Expectations {
    /// Every mount has accounted quotas.
    pub has_quotas: bool,
    /// How many blocks may be allocated without an owner. An interrupted `gfs2_grow` can leak one.
    pub leaked_blocks_max: u64,
}

/// The blocks and inodes that can be reached from the superblock.
struct Census<'a> {
    reader: &'a Reader<'a>,
    /// For each block, the address of the dinode that owns it, or 0.
    owners: Vec<u64>,
    /// Each dinode, and the number of directory entries that point to it.
    inodes: BTreeMap<u64, (Dinode, u32)>,
}

/// Checks the directory trees, block maps, bitmaps, counters and journals.
pub fn check(reader: &Reader<'_>, expectations: Expectations) -> Checked {
    check_journals(reader)?;
    let mut census =
        Census { reader, owners: vec![0; reader.device_blocks() as usize], inodes: BTreeMap::new() };
    for top in [reader.superblock.root_dir, reader.superblock.master_dir] {
        census.visit(top, top)?;
    }
    for (addr, (dinode, links)) in &census.inodes {
        expect_equal(*addr, "di_nlink", dinode.nlink.get(), *links)?;
    }
    census.check_allocation(expectations.leaked_blocks_max)?;
    if expectations.has_quotas { census.check_quotas() } else { Ok(()) }
}

/// Checks that no journal needs recovery.
pub fn check_journals(reader: &Reader<'_>) -> Checked {
    let jindex = reader.system_file("jindex")?;
    for (name, inum) in reader.names(&jindex)?.iter().filter(|(name, _)| name.starts_with("journal")) {
        if find_head(reader, &reader.inode(inum.addr.get())?)?.flags.get() & UNMOUNT == 0 {
            return Err(Damage(format!("{name} is dirty")));
        }
    }
    Ok(())
}

/// Returns a journal's newest log header, after which sequence numbers drop.
fn find_head(reader: &Reader<'_>, journal: &Inode) -> Checked<LogHeader> {
    let mut head: Option<LogHeader> = None;
    for (index, addr) in reader.content_blocks(journal)? {
        let block = reader.block(addr)?;
        if BlockKind::of(&block) != Some(BlockKind::LogHeader) {
            continue;
        }
        let header =
            LogHeader::read(&block, index as u32).map_err(|why| Damage(format!("block {addr}: {why}")))?;
        if head.is_some_and(|head| head.sequence.get() > header.sequence.get()) {
            break;
        }
        head = Some(header);
    }
    head.ok_or_else(|| Damage(format!("the journal at block {} has no log header", journal.addr)))
}
