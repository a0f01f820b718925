//! Locates and reads the system files below the master directory.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gfs2_format::Malformed;
use gfs2_format::dinode::DINODE_BYTES;
use gfs2_format::quota::StatfsChange;
use zerocopy::FromBytes;

use super::error::OpenError;
use crate::error::{Abort, AtBlock, Attempt, Error};
use crate::file_system::FileSystem;
use crate::inode::extent::Extent;
use crate::journal::disk::Journal;
use crate::statfs::counters::Statfs;
use crate::transaction::Transaction;
use crate::transaction::state::SystemInodes;

/// How often to read the journal index, which another node may be changing, before giving up.
const JINDEX_READ_TRIES: u32 = 100;
const JINDEX_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Number of indirect blocks that one attempt maps. Those of a whole journal may not fit into the cache.
const MAP_BATCH_BLOCKS: u64 = 128;

/// No valid journal or `quota_change` file is larger. This bounds the work for a corrupt size.
const SYSTEM_FILE_BYTES_MAX: u64 = 1 << 30;

/// The system files that belong to one journal ID.
#[derive(Clone, Debug)]
pub(crate) struct NodeFiles {
    pub journal: Journal,
    pub statfs_change: u64,
    pub quota_change: u64,
}

/// The dinode addresses of the system files, and the files of each journal ID.
#[derive(Clone, Debug)]
pub(crate) struct SystemFiles {
    pub master: u64,
    pub rindex: u64,
    pub statfs: u64,
    pub quota: u64,
    pub nodes: Vec<NodeFiles>,
}

impl SystemFiles {
    pub fn node(&self, jid: u32) -> Result<&NodeFiles, OpenError> {
        self.nodes
            .get(jid as usize)
            .ok_or(OpenError::NoJournal { jid, last: self.nodes.len().saturating_sub(1) as u32 })
    }
}

impl Transaction<'_> {
    /// Returns the inode number of the system file `name` in `dir`. A missing file is corruption.
    pub fn system_file(&mut self, dir: u64, name: &str) -> Attempt<u64> {
        let missing = || Abort::corrupt(dir, Malformed::new("system directory", "name", "missing", name));
        Ok(self.find_entry(dir, name.as_bytes())?.ok_or_else(missing)?.inum.addr.get())
    }

    /// Returns the extents and holes in a range of a file's blocks. Fetches the indirect blocks in one batch.
    fn map_range(&mut self, ino: u64, blocks: Range<u64>) -> Attempt<Vec<Extent>> {
        let mut missing: Vec<u64> = Vec::new();
        for logical in blocks.clone().step_by(self.core.geometry.indirect_pointers) {
            match self.map(ino, logical, 1) {
                Err(Abort::MissingBlocks(more)) => missing.extend(more),
                mapped => drop(mapped?),
            }
        }
        self.require_blocks(&missing)?;
        let (mut at, mut extents) = (blocks.start, Vec::new());
        while at < blocks.end {
            let extent = self.map(ino, at, blocks.end - at)?;
            at += extent.blocks;
            extents.push(extent);
        }
        Ok(extents)
    }

    /// Reads the record at the start of a stuffed system file.
    pub fn read_stuffed<T: FromBytes>(&mut self, ino: u64) -> Attempt<T> {
        let block = self.dinode(ino)?;
        let short = |_| Malformed::new("system file", "length", block.len(), DINODE_BYTES + size_of::<T>());
        T::read_from_prefix(&block[DINODE_BYTES..]).map(|(value, _)| value).map_err(short).at(ino)
    }
}

impl FileSystem {
    /// Returns the size of a system file in bytes, and the extents and holes of all its whole blocks.
    pub(crate) fn extents(&self, ino: u64) -> Result<(u64, Vec<Extent>), Error> {
        let size = self.attributes(ino)?.size;
        let blocks = size >> self.geometry.block.shift();
        let step = MAP_BATCH_BLOCKS * self.geometry.indirect_pointers as u64;
        let (mut at, mut extents): (u64, Vec<Extent>) = (0, Vec::new());
        while at < blocks.min(SYSTEM_FILE_BYTES_MAX >> self.geometry.block.shift()) {
            extents.extend(self.run(|tx| tx.map_range(ino, at..blocks.min(at + step)))?);
            at += step;
        }
        Ok((size, extents))
    }

    /// Locates the system files, bypassing the cache. Takes no glocks, because their holders may be waiting for a
    /// recovery that needs the result. Retries on a shared mount, where another node may be adding a journal;
    /// journals in use are always on disk.
    pub(crate) fn read_system_files(&self, master: u64) -> Result<SystemFiles, OpenError> {
        let mut tries_left: u32 = if self.is_shared() { JINDEX_READ_TRIES } else { 1 };
        loop {
            tries_left -= 1;
            let reader = Self::new(Arc::clone(&self.device), self.geometry.clone(), 0);
            let files = reader.find_system_files(master);
            if files.is_ok() || tries_left == 0 {
                return files;
            }
            threads::sleep(JINDEX_RETRY_DELAY);
        }
    }

    fn find_system_files(&self, master: u64) -> Result<SystemFiles, OpenError> {
        let (index, per_node) =
            self.run(|tx| Ok((tx.system_file(master, "jindex")?, tx.system_file(master, "per_node")?)))?;
        let names = self.list(index, 0, usize::MAX)?;
        let mut nodes = Vec::new();
        for jid in 0_u32.. {
            let name = format!("journal{jid}");
            let Some(entry) = names.iter().find(|entry| entry.name == name.as_bytes()) else { break };
            let (bytes, extents) = self.extents(entry.ino)?;
            let journal = Journal::new(jid, entry.ino, bytes, self.geometry.block, &extents)?;
            let files = self.run(|tx| {
                let mut find = |name: &str| tx.find_entry(per_node, format!("{name}{jid}").as_bytes());
                Ok(find("statfs_change")?.zip(find("quota_change")?))
            })?;
            // `gfs2_jadd` was interrupted, so this journal has never been used.
            let Some(files) = files else { break };
            let (statfs_change, quota_change) = (files.0.inum.addr.get(), files.1.inum.addr.get());
            nodes.push(NodeFiles { journal, statfs_change, quota_change });
        }
        let find = |name: &str| self.run(|tx| tx.system_file(master, name));
        Ok(SystemFiles {
            master,
            rindex: find("rindex")?,
            statfs: find("statfs")?,
            quota: find("quota")?,
            nodes,
        })
    }

    /// Adopts the addresses of this node's system files, and reads the statfs counters from them.
    pub(super) fn load_statfs(&self, files: &SystemFiles, own: &NodeFiles) -> Result<(), Error> {
        let SystemFiles { master, statfs, quota, .. } = *files;
        let NodeFiles { statfs_change, quota_change, .. } = *own;
        self.run(|tx| {
            let counters = Statfs::new(
                tx.read_stuffed::<StatfsChange>(statfs)?,
                tx.read_stuffed::<StatfsChange>(statfs_change)?,
            );
            tx.core.load_system_files(
                SystemInodes { master, rindex: 0, statfs, quota, statfs_change, quota_change },
                counters,
            );
            Ok(())
        })
    }
}
