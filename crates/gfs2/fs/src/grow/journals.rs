//! Adds a journal and its per-node files to a mounted file system.

use gfs2_format::dinode::{FileType, Flags};
use gfs2_format::log::{LogHeader, UNMOUNT, USERSPACE};
use gfs2_format::quota::{InumRange, StatfsChange};
use gfs2_format::{BlockKind, HEADER_BYTES};
use rustix::io::Errno;
use zerocopy::IntoBytes;

use super::Growth;
use crate::error::Error;
use crate::inode::attributes::NewInode;
use crate::inode::directory::Directory;
use crate::inode::namespace::{DirectoryTree, EntryName, RenameMode};
use crate::mount::system_files::system_file_extents;

/// The size of each write that initializes a new system file.
const WRITE_CHUNK_BYTES: usize = 1 << 20;

/// The base names of the system files that exist once per journal.
const PER_NODE_FILES: [&str; 4] = ["inum_range", "statfs_change", "quota_change", "journal"];

/// The name of a per-node file in the master directory while it is being initialized.
fn temporary_name(name: &str) -> String {
    format!("new_{name}")
}

impl Growth<'_> {
    /// Adds a journal of `mib` MiB and its per-node files, and returns the new number of journals. `sequence`
    /// numbers the first log header and must be less than the journal's length in blocks.
    ///
    /// # Errors
    /// EROFS, ENOSPC.
    pub fn add_journal(&self, mib: u32, quota_change_mib: u32, sequence: u64) -> Result<u32, Error> {
        let master = self.state.core()?.system_inodes.master;
        let (index, per_node) = self.files.runner().run(|tx| {
            Ok((
                Directory::new(tx, master).system_file("jindex")?,
                Directory::new(tx, master).system_file("per_node")?,
            ))
        })?;
        // Serialize with other callers, which would pick the same journal ID.
        let _guard = self.files.lock_inode_for_write(index)?;
        let names = self.files.list(index, 0, usize::MAX)?;
        let jid = names.iter().filter(|entry| entry.name.starts_with(b"journal")).count() as u32;
        let result = self.create_per_node_files([mib, quota_change_mib], sequence).and_then(|()| {
            // The files must be complete on disk before their final names appear.
            self.journal.flush_and_checkpoint()?;
            // Rename in one transaction: fsck.gfs2 misses a journal that has only some of its files.
            self.files.runner().run(|tx| {
                for name in PER_NODE_FILES {
                    let dir = if name == "journal" { index } else { per_node };
                    let to = format!("{name}{jid}");
                    DirectoryTree::new(tx).rename(
                        EntryName::new(master, temporary_name(name).as_bytes()),
                        EntryName::new(dir, to.as_bytes()),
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
        self.journal.flush_and_checkpoint()?;
        Ok(jid + 1)
    }

    fn create_per_node_files(&self, [mib, quota_change_mib]: [u32; 2], sequence: u64) -> Result<(), Error> {
        // An earlier attempt may have been interrupted.
        self.remove_temporary_files()?;
        let block = self.state.geometry.block;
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
        self.files.set_flags(file, Flags::JDATA, Flags::JDATA)?;
        self.files.write(file, 0, record)
    }

    /// Creates an empty regular file in the master directory and returns its inode number.
    fn create_system_file(&self, name: &str) -> Result<u64, Error> {
        let new = NewInode { mode: FileType::Regular as u32 | 0o600, ..NewInode::default() };
        let master = self.state.core()?.system_inodes.master;
        Ok(self.files.create(master, name.as_bytes(), &new)?.ino)
    }

    fn remove_temporary_files(&self) -> Result<(), Error> {
        let master = self.state.core()?.system_inodes.master;
        for name in PER_NODE_FILES {
            match self.files.unlink(master, temporary_name(name).as_bytes(), false) {
                Ok((left, _)) => {
                    if !self.files.delete_unlinked(left)? {
                        self.unlinked.add(left);
                    }
                }
                Err(Error::Refused(Errno::NOENT)) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(())
    }

    /// Allocates and writes `mib` MiB of `file`. `content` initializes each zeroed block, given its logical
    /// number and disk address.
    fn fill(&self, file: u64, mib: u32, content: impl Fn(&mut [u8], u64, u64)) -> Result<(), Error> {
        let block = self.state.geometry.block;
        let bytes = u64::from(mib) << 20;
        self.files.allocate(file, 0..bytes, false)?;
        let (_, extents) = system_file_extents(self.files.runner(), file)?;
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
            self.files.write(file, first << block.shift(), &payload)?;
        }
        Ok(())
    }
}
