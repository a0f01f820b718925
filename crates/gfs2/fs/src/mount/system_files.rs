//! Locates and reads the system files below the master directory.

use std::sync::Arc;
use std::time::Duration;

use super::error::OpenError;
use crate::context::RequestContext;
use crate::error::Error;
use crate::glock::manager::GlockManager;
use crate::inode::attributes::Inode;
use crate::inode::bmap::BlockMap;
use crate::inode::directory::Directory;
use crate::inode::extent::Extent;
use crate::journal::disk::Journal;
use crate::journal::writer::JournalWriter;
use crate::state::MountState;
use crate::transaction::run::Runner;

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

/// Returns the size of a system file in bytes, and the extents and holes of all its whole blocks.
pub(crate) fn system_file_extents(runner: &Runner<'_>, ino: u64) -> Result<(u64, Vec<Extent>), Error> {
    let geometry = &runner.state().geometry;
    let size = runner.run(|tx| Inode::new(tx, ino).attributes())?.size;
    let blocks = size >> geometry.block.shift();
    let step = MAP_BATCH_BLOCKS * geometry.indirect_pointers as u64;
    let mut at: u64 = 0;
    let mut extents: Vec<Extent> = Vec::new();
    while at < blocks.min(SYSTEM_FILE_BYTES_MAX >> geometry.block.shift()) {
        extents.extend(runner.run(|tx| BlockMap::new(tx, ino).map_range(at..blocks.min(at + step)))?);
        at += step;
    }
    Ok((size, extents))
}

/// Locates the system files, bypassing the cache. Takes no glocks, because their holders may be waiting for a
/// recovery that needs the result. Retries on a shared mount, where another node may be adding a journal;
/// journals in use are always on disk.
pub(crate) fn read_system_files(state: &MountState, master: u64) -> Result<SystemFiles, OpenError> {
    let mut tries_left: u32 = if state.is_shared() { JINDEX_READ_TRIES } else { 1 };
    loop {
        tries_left -= 1;
        let uncached = MountState::new(Arc::clone(&state.device), state.geometry.clone(), 0, None);
        let journal = JournalWriter::new(Arc::clone(&uncached));
        let glocks = GlockManager::new(Arc::clone(&uncached));
        let files = find_system_files(
            &Runner::new(&uncached, &journal, &glocks, None, RequestContext::default()),
            master,
        );
        if files.is_ok() || tries_left == 0 {
            return files;
        }
        threads::sleep(JINDEX_RETRY_DELAY);
    }
}

fn find_system_files(runner: &Runner<'_>, master: u64) -> Result<SystemFiles, OpenError> {
    let (index, per_node) = runner.run(|tx| {
        Ok((
            Directory::new(tx, master).system_file("jindex")?,
            Directory::new(tx, master).system_file("per_node")?,
        ))
    })?;
    let names = runner.run(|tx| Directory::new(tx, index).list(0, usize::MAX))?;
    let mut nodes = Vec::new();
    for jid in 0_u32.. {
        let name = format!("journal{jid}");
        let Some(entry) = names.iter().find(|entry| entry.name == name.as_bytes()) else { break };
        let (bytes, extents) = system_file_extents(runner, entry.ino)?;
        let journal = Journal::new(jid, entry.ino, bytes, runner.state().geometry.block, &extents)?;
        let files = runner.run(|tx| {
            let mut find =
                |name: &str| Directory::new(tx, per_node).find_entry(format!("{name}{jid}").as_bytes());
            Ok(find("statfs_change")?.zip(find("quota_change")?))
        })?;
        // `gfs2_jadd` was interrupted, so this journal has never been used.
        let Some(files) = files else { break };
        let statfs_change = files.0.inum.addr.get();
        let quota_change = files.1.inum.addr.get();
        nodes.push(NodeFiles { journal, statfs_change, quota_change });
    }
    let find = |name: &str| runner.run(|tx| Directory::new(tx, master).system_file(name));
    Ok(SystemFiles { master, rindex: find("rindex")?, statfs: find("statfs")?, quota: find("quota")?, nodes })
}
