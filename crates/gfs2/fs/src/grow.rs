//! Online growth and addition of journals: the work behind `gfs2_grow` and `gfs2_jadd`.
//!
//! Other nodes notice new resource groups because they must release the `rindex` glock for the change.

use gfs2_format::dinode::{FileType, Flags};
use gfs2_format::log::{LogHeader, UNMOUNT, USERSPACE};
use gfs2_format::quota::{InumRange, StatfsChange};
use gfs2_format::resource_group::{RgrpHeader, RindexEntry};
use gfs2_format::rgrp_plan::{GROUP_MIB_MAX, GROUP_MIB_MIN, PlanError, RgrpRun, Stripe, plan_rgrps};
use gfs2_format::{BlockKind, HEADER_BYTES};
use rustix::io::Errno;
use zerocopy::IntoBytes;

use crate::error::{Attempt, Error};
use crate::file_system::FileSystem;
use crate::inode::{NewInode, RenameMode};
use crate::io_lock::IoMode;
use crate::transaction::Transaction;

/// The resource groups that growing the file system to the end of its device adds.
#[derive(Clone, Copy, Debug)]
pub struct GrowthPlan {
    /// Block address of the first new resource group.
    pub begin: u64,
    /// Size of the device in blocks.
    pub device: u64,
    /// The new resource groups, or `None` if there is too little space for one.
    runs: Option<[RgrpRun; 2]>,
}

impl GrowthPlan {
    /// The number of new resource groups.
    pub fn groups(&self) -> u64 {
        self.runs.iter().flatten().map(RgrpRun::groups).sum()
    }
}

/// Maximum number of entries appended to `rindex` in one transaction. The first entry is appended alone, into
/// preallocated space, because the others may need blocks from its resource group.
const ENTRIES_MAX: usize = 4096;

/// The size of each write that initializes a new system file.
const WRITE_CHUNK_BYTES: usize = 1 << 20;

/// The base names of the system files that exist once per journal.
const PER_NODE_FILES: [&str; 4] = ["inum_range", "statfs_change", "quota_change", "journal"];

/// The name of a per-node file in the master directory while it is being initialized.
fn temporary_name(name: &str) -> String {
    format!("new_{name}")
}

impl FileSystem {
    /// Measures the device and plans the new resource groups, without changing anything.
    ///
    /// # Errors
    /// If the device cannot be measured, or the file system has withdrawn.
    pub fn plan_growth(&self, stripe: Stripe) -> Result<GrowthPlan, Error> {
        let block = self.geometry.block;
        let device = self.device.measure()? >> block.shift();
        // Upstream leaves a gap of one block.
        let begin = stripe.align(self.run(|tx| Ok(tx.core.rgrps.end()))? + 1);
        let min_blocks = (u64::from(GROUP_MIB_MIN) << 20) >> block.shift();
        let runs = device
            .checked_sub(begin)
            .ok_or(PlanError::TooLittleSpace)
            .and_then(|space| plan_rgrps(block, stripe, GROUP_MIB_MAX, begin, space));
        let runs = runs.ok().filter(|runs| {
            u64::from(runs[0].distance()) >= min_blocks && runs.iter().any(|run| run.groups() > 0)
        });
        Ok(GrowthPlan { begin, device, runs })
    }

    /// Extends the file system to the end of its device.
    ///
    /// # Errors
    /// EROFS; ENOSPC if no new resource group fits; or if the file system has withdrawn.
    pub fn grow(&self, stripe: Stripe) -> Result<GrowthPlan, Error> {
        let file = self.core()?.system_inodes.rindex;
        let _guard = self.lock_inode(file, IoMode::Exclusive)?;
        let growth = self.plan_growth(stripe)?;
        if !self.core()?.is_writable() {
            return Err(Error::Refused(Errno::ROFS));
        }
        let runs = growth.runs.ok_or(Error::Refused(Errno::NOSPC))?;
        let entries: Vec<RindexEntry> =
            runs.iter().flat_map(|run| (0..run.groups()).map(|index| run.entry(index))).collect();
        self.write_groups(&growth, &entries)?;
        let (first, more) = entries.split_at(1);
        for chunk in std::iter::once(first).chain(more.chunks(ENTRIES_MAX)) {
            self.update_rindex(file, |tx| {
                let end = tx.attributes(file)?.size;
                tx.plan_write(file, end, chunk.as_bytes())
            })?;
        }
        // Preallocate space for the first entry of the next growth.
        self.update_rindex(file, |tx| {
            let end = tx.attributes(file)?.size;
            tx.preallocate(file, end..end + size_of::<RindexEntry>() as u64, true).map(drop)
        })?;
        self.sync_statfs()?;
        self.sync()?;
        Ok(growth)
    }

    /// Applies `change` to the `rindex` file. fsck.gfs2 reads that file before it replays journals, so its
    /// dinode is written in place, in one write, after all the blocks that it points to. A power failure just
    /// before that write leaks those blocks.
    fn update_rindex(
        &self,
        file: u64,
        change: impl Fn(&mut Transaction<'_>) -> Attempt<()>,
    ) -> Result<(), Error> {
        let after = self.run(|tx| {
            let before = tx.dinode(file)?;
            change(tx)?;
            let after = tx.dinode(file)?;
            tx.modify(file, BlockKind::Dinode)?.copy_from_slice(&before);
            Ok(after)
        })?;
        self.write_in_place(file, &after)?;
        self.core()?.rgrps.invalidate();
        Ok(())
    }

    /// Writes the headers and bitmaps of empty resource groups that `rindex` does not list yet.
    fn write_groups(&self, growth: &GrowthPlan, entries: &[RindexEntry]) -> Result<(), Error> {
        let block = self.geometry.block;
        // The discard is only an optimization, so ignore a failure.
        let _ = self
            .device
            .discard(growth.begin << block.shift(), (growth.device - growth.begin) << block.shift());
        for (at, entry) in entries.iter().enumerate() {
            let addr = entry.addr.get();
            let skip = entries.get(at + 1).map_or(0, |next| (next.addr.get() - addr) as u32);
            let mut bytes = RgrpHeader::new(entry, skip, entry.data.get(), 0).as_bytes().to_vec();
            for _ in 1..entry.length.get() {
                bytes.resize(bytes.len().next_multiple_of(block.bytes()), 0);
                bytes.extend_from_slice(BlockKind::ResourceBitmap.header(0).as_bytes());
            }
            bytes.resize(bytes.len().next_multiple_of(block.bytes()), 0);
            self.device.write_at(&bytes, addr << block.shift())?;
        }
        Ok(self.device.flush()?)
    }

    /// Adds a journal of `mib` MiB and its per-node files, and returns the new number of journals. `sequence`
    /// numbers the first log header and must be less than the journal's length in blocks.
    ///
    /// # Errors
    /// EROFS, ENOSPC, or if the file system has withdrawn.
    pub fn add_journal(&self, mib: u32, quota_change_mib: u32, sequence: u64) -> Result<u32, Error> {
        let master = self.core()?.system_inodes.master;
        let (index, per_node) =
            self.run(|tx| Ok((tx.system_file(master, "jindex")?, tx.system_file(master, "per_node")?)))?;
        // Serialize with other callers, which would pick the same journal ID.
        let _guard = self.lock_inode(index, IoMode::Exclusive)?;
        let names = self.list(index, 0, usize::MAX)?;
        let jid = names.iter().filter(|entry| entry.name.starts_with(b"journal")).count() as u32;
        let result = self.create_per_node_files([mib, quota_change_mib], sequence).and_then(|()| {
            // The files must be complete on disk before their final names appear.
            self.flush_and_checkpoint()?;
            // Rename in one transaction: fsck.gfs2 misses a journal that has only some of its files.
            self.run(|tx| {
                for name in PER_NODE_FILES {
                    let dir = if name == "journal" { index } else { per_node };
                    let to = format!("{name}{jid}");
                    tx.rename(
                        (master, temporary_name(name).as_bytes()),
                        (dir, to.as_bytes()),
                        RenameMode::NoReplace,
                    )?;
                }
                Ok(())
            })
        });
        if result.is_err() {
            // Free the space of the incomplete files.
            let _ = self.remove_temporary_files();
        }
        result?;
        self.flush_and_checkpoint()?;
        Ok(jid + 1)
    }

    fn create_per_node_files(&self, [mib, quota_change_mib]: [u32; 2], sequence: u64) -> Result<(), Error> {
        // An earlier attempt may have been interrupted.
        self.remove_temporary_files()?;
        let block = self.geometry.block;
        let blocks = (u64::from(mib) << 20) >> block.shift();
        for name in PER_NODE_FILES {
            let file = self.create_system_file(&temporary_name(name))?;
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

    /// Turns on data journaling for `file` and writes `record` at its start.
    fn write_record(&self, file: u64, record: &[u8]) -> Result<(), Error> {
        self.set_flags(file, Flags::JDATA, Flags::JDATA)?;
        self.write(file, 0, record)
    }

    /// Creates an empty regular file in the master directory and returns its inode number.
    fn create_system_file(&self, name: &str) -> Result<u64, Error> {
        let new = NewInode {
            mode: FileType::Regular as u32 | 0o600,
            umask: 0,
            uid: 0,
            gid: 0,
            device: (0, 0),
            target: b"",
        };
        let master = self.core()?.system_inodes.master;
        Ok(self.create(master, name.as_bytes(), &new)?.ino)
    }

    fn remove_temporary_files(&self) -> Result<(), Error> {
        let master = self.core()?.system_inodes.master;
        for name in PER_NODE_FILES {
            match self.unlink(master, temporary_name(name).as_bytes(), false) {
                Ok((left, _)) => drop(self.delete_unlinked(left)?),
                Err(Error::Refused(Errno::NOENT)) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(())
    }

    /// Allocates and writes `mib` MiB of `file`. `content` initializes each zeroed block, given its logical
    /// number and disk address.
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
        for (piece, chunk) in addresses.chunks(WRITE_CHUNK_BYTES >> block.shift()).enumerate() {
            let first = (piece * WRITE_CHUNK_BYTES) as u64 >> block.shift();
            let mut payload = vec![0; chunk.len() << block.shift()];
            for ((into, addr), at) in payload.chunks_mut(block.bytes()).zip(chunk).zip(first..) {
                content(into, at, *addr);
            }
            self.write(file, first << block.shift(), &payload)?;
        }
        Ok(())
    }
}
