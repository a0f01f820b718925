//! Reads an unmounted or damaged file system block by block, without trusting its contents or replaying
//! journals.

#![forbid(unsafe_code)]

use std::collections::HashSet;
use std::io;

use block::Device;
use gfs2_format::dinode::{DINODE_BYTES, Dinode, Flags};
use gfs2_format::directory::{DEPTH_MAX, Entry, LEAF_BYTES, Leaf, entries};
use gfs2_format::resource_group::RindexEntry;
use gfs2_format::{
    BlockKind, BlockSize, Geometry, HEADER_BYTES, Inum, Malformed, SUPERBLOCK_OFFSET, Superblock, disk_hash,
};
use zerocopy::big_endian::U64;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

/// Maximum length of a directory leaf chain. Upstream has no limit, but a damaged chain may be a cycle.
const CHAIN_MAX: usize = 1 << 16;

/// A lower bound on a resource group's size, which limits how much of a damaged `rindex` is read.
const GROUP_BLOCKS_MIN: u64 = 1024;

/// The reason why a block, inode or path cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Reading the block from the device failed.
    #[error("block {block}: {source}")]
    Disk { block: u64, source: io::Error },
    /// The block's content failed validation.
    #[error("block {block}: {source}")]
    Malformed { block: u64, source: Malformed },
    /// The argument is not a block number, an absolute path or the name of a system file.
    #[error("{what}: not a block number, an absolute path, or one of {names}")]
    Unknown {
        /// The user's argument that names neither a block nor a file, as it was given.
        what: String,
        /// The names of the system files that the user could have given, separated by commas, for the error
        /// message.
        names: String,
    },
    /// A directory has no entry with this name.
    #[error("{0}: no such file or directory")]
    NotFound(String),
}

/// Read-only, uncached access to the structures of a file system that may be damaged.
pub struct Reader<'a> {
    device: &'a dyn Device,
    /// How much each kind of GFS2 block can hold at the superblock's block size.
    pub geometry: Geometry,
    /// The superblock as read, without validation.
    pub superblock: Superblock,
}

/// A validated dinode block and its address.
#[derive(Clone, Debug)]
pub struct Inode {
    /// The block address, which is also the inode number.
    pub addr: u64,
    /// The fixed-size fields at the start of the dinode block.
    pub dinode: Dinode,
    /// The rest of the block: stuffed data, pointers or directory entries.
    pub body: Vec<u8>,
}

/// Returns the non-null block pointers in `pointers`, each with its index. The first pointer has the index
/// `first`.
pub fn nonzero_pointers(pointers: &[u8], first: u64) -> Vec<(u64, u64)> {
    let pointers = pointers.as_chunks::<8>().0.iter().copied().map(u64::from_be_bytes);
    (first..).zip(pointers).filter(|(_, block)| *block != 0).collect()
}

impl<'a> Reader<'a> {
    /// Reads the superblock. If its block size is invalid, the default is assumed.
    ///
    /// # Errors
    /// If the superblock cannot be read.
    pub fn new(device: &'a dyn Device) -> Result<Self, ReadError> {
        let block = SUPERBLOCK_OFFSET / BlockSize::DEFAULT.bytes() as u64;
        let mut superblock = Superblock::new_zeroed();
        device
            .read_at(superblock.as_mut_bytes(), SUPERBLOCK_OFFSET)
            .map_err(|source| ReadError::Disk { block, source })?;
        let size = BlockSize::new(superblock.block_bytes.get()).unwrap_or(BlockSize::DEFAULT);
        Ok(Self { device, geometry: Geometry::new(size), superblock })
    }

    /// The size of the device in file system blocks.
    pub fn device_blocks(&self) -> u64 {
        self.device.size_bytes() >> self.geometry.block.shift()
    }

    /// Reads the block at address `block`.
    ///
    /// # Errors
    /// If the read fails or the address is beyond the device.
    pub fn block(&self, block: u64) -> Result<Vec<u8>, ReadError> {
        let mut bytes = vec![0; self.geometry.block.bytes()];
        let read = if block < self.device_blocks() {
            self.device.read_at(&mut bytes, block << self.geometry.block.shift())
        } else {
            Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("the device has only {} blocks", self.device_blocks()),
            ))
        };
        read.map(|()| bytes).map_err(|source| ReadError::Disk { block, source })
    }

    /// Reads and validates the dinode at `addr`.
    ///
    /// # Errors
    /// If the block is unreadable or not a valid dinode.
    pub fn inode(&self, addr: u64) -> Result<Inode, ReadError> {
        let bytes = self.block(addr)?;
        let dinode = Dinode::check(&bytes, addr, &self.geometry);
        let dinode = *dinode.map_err(|source| ReadError::Malformed { block: addr, source })?;
        Ok(Inode { addr, dinode, body: bytes[DINODE_BYTES..].to_vec() })
    }

    /// Returns the disk address of the inode's logical block `index`, or `None` for a hole.
    ///
    /// # Errors
    /// If an indirect block is unreadable or invalid.
    pub fn map(&self, inode: &Inode, index: u64) -> Result<Option<u64>, ReadError> {
        let fan = self.geometry.indirect_pointers as u64;
        let mut pointers = inode.body.clone();
        for height in (0..u32::from(inode.dinode.height.get())).rev() {
            let place = fan.checked_pow(height).map_or(0, |below| index / below);
            let place = if height + 1 == u32::from(inode.dinode.height.get()) { place } else { place % fan };
            let pointer = usize::try_from(place).ok().and_then(|place| pointers.get(place.checked_mul(8)?..));
            let block =
                pointer.and_then(|rest| U64::read_from_prefix(rest).ok()).map_or(0, |(at, _)| at.get());
            if block == 0 || height == 0 {
                return Ok((block != 0).then_some(block));
            }
            let bytes = self.block(block)?;
            BlockKind::Indirect.check(&bytes).map_err(|source| ReadError::Malformed { block, source })?;
            pointers = bytes[HEADER_BYTES..].to_vec();
        }
        Ok(None)
    }

    /// Returns the logical number and disk address of each allocated data block. An indirect block is
    /// followed only once, even if a damaged tree repeats it.
    ///
    /// # Errors
    /// If an indirect block is unreadable or invalid.
    pub fn content_blocks(&self, inode: &Inode) -> Result<Vec<(u64, u64)>, ReadError> {
        let mut seen = HashSet::new();
        let mut level = nonzero_pointers(&inode.body, 0);
        for _ in 1..inode.dinode.height.get() {
            let mut below = Vec::new();
            for (index, block) in level.into_iter().filter(|(_, block)| seen.insert(*block)) {
                let bytes = self.block(block)?;
                BlockKind::Indirect.check(&bytes).map_err(|source| ReadError::Malformed { block, source })?;
                let first = index.saturating_mul(self.geometry.indirect_pointers as u64);
                below.extend(nonzero_pointers(&bytes[HEADER_BYTES..], first));
            }
            level = below;
        }
        Ok(level)
    }

    /// Reads the inode's content from byte `offset` to the end of that block or of the file.
    ///
    /// # Errors
    /// If a block is unreadable, or an indirect block is invalid.
    pub fn content(&self, inode: &Inode, offset: u64) -> Result<Vec<u8>, ReadError> {
        let left = usize::try_from(inode.dinode.size.get().saturating_sub(offset)).unwrap_or(usize::MAX);
        // The blocks of a directory's hash table start with a metadata header.
        let header_bytes = if inode.dinode.is_directory() { HEADER_BYTES } else { 0 };
        let each = (self.geometry.block.bytes() - header_bytes) as u64;
        let (bytes, skip) = if inode.dinode.is_stuffed() {
            (inode.body.clone(), usize::try_from(offset).unwrap_or(usize::MAX))
        } else {
            let block = self.map(inode, offset / each)?;
            let bytes =
                block.map_or_else(|| Ok(vec![0; self.geometry.block.bytes()]), |at| self.block(at))?;
            (bytes, header_bytes + (offset % each) as usize)
        };
        let rest = bytes.get(skip..).unwrap_or_default();
        Ok(rest[..rest.len().min(left)].to_vec())
    }

    /// Reads the inode's content from the start, up to `limit_bytes`.
    ///
    /// # Errors
    /// If a block is unreadable, or an indirect block is invalid.
    pub fn read_prefix(&self, inode: &Inode, limit_bytes: u64) -> Result<Vec<u8>, ReadError> {
        self.bytes(inode, 0, usize::try_from(limit_bytes.min(inode.dinode.size.get())).unwrap_or(usize::MAX))
    }

    /// Reads `length` bytes at `offset`, or fewer at the end of the file.
    ///
    /// # Errors
    /// If a block is unreadable, or an indirect block is invalid.
    pub fn bytes(&self, inode: &Inode, offset: u64, length: usize) -> Result<Vec<u8>, ReadError> {
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let part = self.content(inode, offset + bytes.len() as u64)?;
            if part.is_empty() {
                break;
            }
            bytes.extend(part);
        }
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Looks up `name` in `directory` and reads its inode.
    ///
    /// # Errors
    /// If `directory` is not one, lacks the name, or is damaged.
    pub fn find(&self, directory: &Inode, name: &str) -> Result<Inode, ReadError> {
        let hash = disk_hash(name.as_bytes());
        let matches = |entry: &Entry<'_>| entry.name == name.as_bytes();
        let search = |names: &[u8], block: u64| -> Result<Option<Inum>, ReadError> {
            for entry in entries(names) {
                let entry = entry.map_err(|source| ReadError::Malformed { block, source })?;
                if matches(&entry) {
                    return Ok(Some(entry.dirent.inum));
                }
            }
            Ok(None)
        };
        let missing = || ReadError::NotFound(name.to_owned());
        if !directory.dinode.is_directory() {
            return Err(missing());
        }
        if !directory.dinode.flags().contains(Flags::EXHASH) {
            let found = search(&directory.body, directory.addr)?.ok_or_else(missing)?;
            return self.inode(found.addr.get());
        }
        let index = u64::from(hash) << directory.dinode.depth.get() >> 32;
        let pointer = self.content(directory, index * 8)?;
        let mut block = U64::read_from_prefix(&pointer).map_or(0, |(block, _)| block.get());
        for _ in 0..CHAIN_MAX {
            if block == 0 {
                break;
            }
            let bytes = self.block(block)?;
            let leaf = Leaf::check(&bytes).map_err(|source| ReadError::Malformed { block, source })?;
            if let Some(found) = search(&bytes[LEAF_BYTES..], block)? {
                return self.inode(found.addr.get());
            }
            block = leaf.next.get();
        }
        Err(missing())
    }

    /// Lists the names and inodes of a directory's entries, in leaf order.
    ///
    /// # Errors
    /// If a block is unreadable or invalid.
    pub fn names(&self, directory: &Inode) -> Result<Vec<(String, Inum)>, ReadError> {
        let mut names = Vec::new();
        let mut take = |bytes: &[u8], block: u64| {
            entries(bytes).try_for_each(|entry| {
                let entry = entry.map_err(|source| ReadError::Malformed { block, source })?;
                names.push((String::from_utf8_lossy(entry.name).into_owned(), entry.dirent.inum));
                Ok(())
            })
        };
        if !directory.dinode.flags().contains(Flags::EXHASH) {
            take(&directory.body, directory.addr)?;
            return Ok(names);
        }
        let table = self.read_prefix(directory, 8 << DEPTH_MAX)?;
        // Visit each leaf once, which also ends cyclic chains.
        let mut seen = HashSet::new();
        for (_, mut block) in nonzero_pointers(&table, 0) {
            while block != 0 && seen.insert(block) {
                let bytes = self.block(block)?;
                let leaf = Leaf::check(&bytes).map_err(|source| ReadError::Malformed { block, source })?;
                take(&bytes[LEAF_BYTES..], block)?;
                block = leaf.next.get();
            }
        }
        Ok(names)
    }

    /// Reads a system file's inode by its path relative to the master directory.
    ///
    /// # Errors
    /// If a component is missing or damaged.
    pub fn system_file(&self, path: &str) -> Result<Inode, ReadError> {
        self.walk(self.superblock.master_dir.addr.get(), path)
    }

    /// Reads an inode by its path from the root directory, without following symbolic links.
    ///
    /// # Errors
    /// If a component is missing or damaged.
    pub fn path(&self, path: &str) -> Result<Inode, ReadError> {
        self.walk(self.superblock.root_dir.addr.get(), path)
    }

    /// Reads the entries of the `rindex` file without validating them.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn resource_groups(&self, rindex: &Inode) -> Result<Vec<RindexEntry>, ReadError> {
        let entries_max = self.device_blocks() / GROUP_BLOCKS_MIN + 1;
        let bytes = self.read_prefix(rindex, entries_max * size_of::<RindexEntry>() as u64)?;
        let (entries, _) = bytes.as_chunks::<{ size_of::<RindexEntry>() }>();
        Ok(entries.iter().map(|entry| zerocopy::transmute!(*entry)).collect())
    }

    /// The end of the last resource group, in bytes. The superblock does not record a size.
    ///
    /// # Errors
    /// If `rindex` cannot be found or read.
    pub fn file_system_bytes(&self) -> Result<u64, ReadError> {
        let groups = self.resource_groups(&self.system_file("rindex")?)?;
        let sound = groups.iter().filter(|group| group.check(&self.geometry, u64::MAX).is_ok());
        let blocks = sound.map(RindexEntry::end).max().unwrap_or(0);
        Ok(blocks.saturating_mul(self.geometry.block.bytes() as u64))
    }

    fn walk(&self, from: u64, path: &str) -> Result<Inode, ReadError> {
        let names = path.split('/').filter(|name| !name.is_empty());
        names.into_iter().try_fold(self.inode(from)?, |directory, name| self.find(&directory, name))
    }
}
