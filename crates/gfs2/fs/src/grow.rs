//! A file system that gets larger while it is mounted, and more journals: what `gfs2_grow` and `gfs2_jadd` order.
//!
//! Other nodes notice new resource groups by the lock of the file `rindex`, which they give away for that.

use gfs2_format::dinode::{FileType, Flags};
use gfs2_format::group_plan::{GROUP_MIB_MAX, GROUP_MIB_MIN, Indivisible, Run, Stripe, divide};
use gfs2_format::log::{LogHeader, UNMOUNT, USERSPACE};
use gfs2_format::quota::{InumRange, StatfsChange};
use gfs2_format::resource_group::{GroupHeader, IndexEntry};
use gfs2_format::{BlockKind, HEADER_BYTES};
use rustix::io::Errno;
use zerocopy::IntoBytes;

use crate::file_system::FileSystem;
use crate::glock::Mode;
use crate::inode::{NewInode, Renaming};
use crate::stop::{Attempt, Error};
use crate::transaction::Transaction;

/// Where a file system could grow to, in blocks.
#[derive(Clone, Copy, Debug)]
pub struct Growth {
    /// Where the first new resource group begins.
    pub begin: u64,
    /// Where the device ends.
    pub device: u64,
    /// New resource groups; none where there is too little space for one.
    runs: Option<[Run; 2]>,
}

impl Growth {
    /// New resource groups.
    pub fn groups(&self) -> u64 {
        self.runs.iter().flatten().map(Run::groups).sum()
    }
}

/// Entries that are added to `rindex` in one transaction. The first one goes alone, as there is always room for that: the others may
/// need blocks that it has brought.
const ENTRIES_MAX: usize = 4096;

/// Bytes that are written at once.
const PIECE_BYTES: usize = 1 << 20;

/// What a node has of its own.
const NODES_FILES: [&str; 4] = ["inum_range", "statfs_change", "quota_change", "journal"];

/// What it is called before it is whole.
fn new_name(name: &str) -> String {
    format!("new_{name}")
}

impl FileSystem {
    /// Where it could grow to, as its device is now.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn growth(&self, stripe: Stripe) -> Result<Growth, Error> {
        let block = self.geometry.block;
        let device = self.device.measure()? >> block.shift();
        // Upstream leaves a block.
        let begin = stripe.begin(self.run(|tx| Ok(tx.core.groups.end()))? + 1);
        let least = (u64::from(GROUP_MIB_MIN) << 20) >> block.shift();
        let runs = device
            .checked_sub(begin)
            .ok_or(Indivisible::TooLittle)
            .and_then(|space| divide(block, stripe, GROUP_MIB_MAX, begin, space));
        let runs = runs
            .ok()
            .filter(|runs| u64::from(runs[0].distance()) >= least && runs.iter().any(|run| run.groups() > 0));
        Ok(Growth { begin, device, runs })
    }

    /// Grows to the end of the device.
    ///
    /// # Errors
    /// EROFS; ENOSPC where there is too little for a resource group; if the file system withdraws, or had.
    pub fn grow(&self, stripe: Stripe) -> Result<Growth, Error> {
        let file = self.core()?.files.rindex;
        let _held = self.hold(file, Mode::Exclusive)?;
        let growth = self.growth(stripe)?;
        if !self.core()?.is_writable() {
            return Err(Error::Refused(Errno::ROFS));
        }
        let runs = growth.runs.ok_or(Error::Refused(Errno::NOSPC))?;
        let entries: Vec<IndexEntry> =
            runs.iter().flat_map(|run| (0..run.groups()).map(|index| run.entry(index))).collect();
        self.write_groups(&growth, &entries)?;
        let (first, more) = entries.split_at(1);
        for some in std::iter::once(first).chain(more.chunks(ENTRIES_MAX)) {
            self.change_index(file, |tx| {
                let end = tx.attributes(file)?.size;
                tx.plan_write(file, end, some.as_bytes())
            })?;
        }
        // The next time there is to be room for the first entry, too.
        self.change_index(file, |tx| {
            let end = tx.attributes(file)?.size;
            tx.preallocate(file, end..end + size_of::<IndexEntry>() as u64, true).map(drop)
        })?;
        self.sync_statfs()?;
        self.sync()?;
        Ok(growth)
    }

    /// Changes the file `rindex`. fsck.gfs2 reads it before it replays journals, and relies on that: so its own block changes at a stroke and in its
    /// place, when all is there that it leads to. If the power fails just before, some blocks are nobody's.
    fn change_index(
        &self,
        file: u64,
        change: impl Fn(&mut Transaction<'_>) -> Attempt<()>,
    ) -> Result<(), Error> {
        let after = self.run(|tx| {
            let before = tx.dinode(file)?;
            change(tx)?;
            let after = tx.dinode(file)?;
            tx.change(file, BlockKind::Dinode)?.copy_from_slice(&before);
            Ok(after)
        })?;
        self.write_in_place(file, &after)?;
        self.core()?.groups.outdate();
        Ok(())
    }

    /// Writes empty resource groups, of which nobody knows yet.
    fn write_groups(&self, growth: &Growth, entries: &[IndexEntry]) -> Result<(), Error> {
        let block = self.geometry.block;
        // Who does not listen has nothing to lose.
        let _ = self
            .device
            .discard(growth.begin << block.shift(), (growth.device - growth.begin) << block.shift());
        for (at, entry) in entries.iter().enumerate() {
            let addr = entry.addr.get();
            let skip = entries.get(at + 1).map_or(0, |next| (next.addr.get() - addr) as u32);
            let mut bytes = GroupHeader::new(entry, skip, entry.data.get(), 0).as_bytes().to_vec();
            for _ in 1..entry.length.get() {
                bytes.resize(bytes.len().next_multiple_of(block.bytes()), 0);
                bytes.extend_from_slice(BlockKind::ResourceBitmap.header(0).as_bytes());
            }
            bytes.resize(bytes.len().next_multiple_of(block.bytes()), 0);
            self.device.write_at(&bytes, addr << block.shift())?;
        }
        Ok(self.device.flush()?)
    }

    /// Adds a journal, and what else a node has of its own. `sequence` is the number of its first header, any that is smaller than its blocks. Gives
    /// how many there are then.
    ///
    /// # Errors
    /// EROFS, ENOSPC; if the file system withdraws, or had.
    pub fn add_journal(&self, mib: u32, quota_change_mib: u32, sequence: u64) -> Result<u32, Error> {
        let master = self.core()?.files.master;
        let (index, per_node) =
            self.run(|tx| Ok((tx.own_file(master, "jindex")?, tx.own_file(master, "per_node")?)))?;
        // Two who do this at a time would both have the same number.
        let _held = self.hold(index, Mode::Exclusive)?;
        let names = self.list(index, 0, usize::MAX)?;
        let jid = names.iter().filter(|entry| entry.name.starts_with(b"journal")).count() as u32;
        let made = self.make_files([mib, quota_change_mib], sequence).and_then(|()| {
            // Whoever sees their names finds them on the disk, whatever happens.
            self.empty_journal()?;
            // fsck.gfs2 misses a journal that has some of these files and not the others.
            self.run(|tx| {
                for name in NODES_FILES {
                    let dir = if name == "journal" { index } else { per_node };
                    let to = format!("{name}{jid}");
                    tx.rename(
                        (master, new_name(name).as_bytes()),
                        (dir, to.as_bytes()),
                        Renaming::NoReplace,
                    )?;
                }
                Ok(())
            })
        });
        if made.is_err() {
            // What is left of it would only take room.
            let _ = self.remove_new();
        }
        made?;
        self.empty_journal()?;
        Ok(jid + 1)
    }

    fn make_files(&self, [mib, quota_change_mib]: [u32; 2], sequence: u64) -> Result<(), Error> {
        // Somebody may not have come to an end.
        self.remove_new()?;
        let block = self.geometry.block;
        let blocks = (u64::from(mib) << 20) >> block.shift();
        for name in NODES_FILES {
            let file = self.make_file(&new_name(name))?;
            match name {
                "inum_range" => self.write_record(file, InumRange::default().as_bytes())?,
                "statfs_change" => self.write_record(file, StatfsChange::default().as_bytes())?,
                "quota_change" => self.fill(file, quota_change_mib, |block, _, _| {
                    block[..HEADER_BYTES].copy_from_slice(BlockKind::QuotaChange.header(0).as_bytes());
                })?,
                _ => self.fill(file, mib, |block, at, addr| {
                    let number = (sequence + at) % blocks;
                    LogHeader::new(0, number, UNMOUNT | USERSPACE, 0, at as u32, addr, file).write_to(block);
                })?,
            }
        }
        Ok(())
    }

    /// Fills a file that goes through the journal.
    fn write_record(&self, file: u64, record: &[u8]) -> Result<(), Error> {
        self.set_flags(file, Flags::JDATA, Flags::JDATA)?;
        self.write(file, 0, record)
    }

    /// Makes a file in the directory of the file system's own.
    fn make_file(&self, name: &str) -> Result<u64, Error> {
        let new = NewInode {
            mode: FileType::Regular as u32 | 0o600,
            umask: 0,
            uid: 0,
            gid: 0,
            device: (0, 0),
            target: b"",
        };
        let master = self.core()?.files.master;
        Ok(self.create(master, name.as_bytes(), &new)?.ino)
    }

    fn remove_new(&self) -> Result<(), Error> {
        let master = self.core()?.files.master;
        for name in NODES_FILES {
            match self.unlink(master, new_name(name).as_bytes(), false) {
                Ok((left, _)) => drop(self.free(left)?),
                Err(Error::Refused(Errno::NOENT)) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(())
    }

    /// Gives a file so many MiB. `content` fills a block of zeroes, from its number in the file and its address.
    fn fill(&self, file: u64, mib: u32, content: impl Fn(&mut [u8], u64, u64)) -> Result<(), Error> {
        let (block, bytes) = (self.geometry.block, u64::from(mib) << 20);
        self.allocate(file, 0..bytes, false)?;
        let (_, extents) = self.run(|tx| tx.extents(file))?;
        let missing = Error::Refused(Errno::IO);
        let addresses =
            extents.iter().flat_map(|extent| extent.physical.map(|addr| addr..addr + extent.blocks));
        let addresses: Vec<u64> = addresses.flatten().collect();
        if (addresses.len() as u64) << block.shift() != bytes {
            return Err(missing);
        }
        for (piece, some) in addresses.chunks(PIECE_BYTES >> block.shift()).enumerate() {
            let first = (piece * PIECE_BYTES) as u64 >> block.shift();
            let mut payload = vec![0; some.len() << block.shift()];
            for ((into, addr), at) in payload.chunks_mut(block.bytes()).zip(some).zip(first..) {
                content(into, at, *addr);
            }
            self.write(file, first << block.shift(), &payload)?;
        }
        Ok(())
    }
}
