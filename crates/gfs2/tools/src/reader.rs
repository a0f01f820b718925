//! Looks around in a file system that nobody has mounted, or that is damaged: one block at a time, none of it believed.

use std::collections::HashSet;
use std::io;

use block::Device;
use gfs2_format::dinode::{DINODE_BYTES, Dinode, Flags};
use gfs2_format::directory::{DEPTH_MAX, Entry, LEAF_BYTES, Leaf, entries};
use gfs2_format::{
    BlockKind, BlockSize, Geometry, HEADER_BYTES, Inum, Malformed, SUPERBLOCK_OFFSET, Superblock, disk_hash,
};
use zerocopy::big_endian::U64;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

/// Leaves that may follow each other for the same hashes. Upstream has no limit; a chain that leads back into itself has
/// no end.
const CHAIN_MAX: usize = 1 << 16;

/// Why something cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum Trouble {
    /// The disk does not give it.
    #[error("block {block}: {source}")]
    Disk {
        /// Which one.
        block: u64,
        /// The disk's answer.
        source: io::Error,
    },
    /// A block makes no sense.
    #[error("block {block}: {source}")]
    Malformed {
        /// Which one.
        block: u64,
        /// What is wrong with it.
        source: Malformed,
    },
    /// Nothing is called so.
    #[error("{what}: no number, no path from / on, and none of {names}")]
    Unknown {
        /// The word.
        what: String,
        /// What there is.
        names: String,
    },
    /// There is no such name.
    #[error("{0}: no such file or directory")]
    NotFound(String),
}

/// A file system on a disk.
pub struct Reader<'a> {
    device: &'a dyn Device,
    /// What follows from the size of its blocks.
    pub geometry: Geometry,
    /// As it is there.
    pub superblock: Superblock,
}

/// An inode's own block, and where it is.
#[derive(Clone, Debug)]
pub struct Inode {
    /// Its address.
    pub addr: u64,
    /// Its fixed part.
    pub dinode: Dinode,
    /// What follows that.
    pub after: Vec<u8>,
}

/// Pointers that are not 0, with their places; that of the first one is given.
pub fn places(pointers: &[u8], first: u64) -> Vec<(u64, u64)> {
    let pointers = pointers.chunks_exact(8).map(|bytes| U64::read_from_bytes(bytes).map_or(0, U64::get));
    (first..).zip(pointers).filter(|(_, block)| *block != 0).collect()
}

impl<'a> Reader<'a> {
    /// Reads the superblock. If that does not say how large a block is, blocks are taken to have the usual size.
    ///
    /// # Errors
    /// From the disk, and where it ends before its superblock.
    pub fn new(device: &'a dyn Device) -> Result<Self, Trouble> {
        let block = SUPERBLOCK_OFFSET / BlockSize::DEFAULT.bytes() as u64;
        let mut superblock = Superblock::new_zeroed();
        device
            .read_at(superblock.as_mut_bytes(), SUPERBLOCK_OFFSET)
            .map_err(|source| Trouble::Disk { block, source })?;
        let size = BlockSize::new(superblock.block_bytes.get()).unwrap_or(BlockSize::DEFAULT);
        Ok(Self { device, geometry: Geometry::new(size), superblock })
    }

    /// Blocks of the device.
    pub fn device_blocks(&self) -> u64 {
        self.device.size_bytes() >> self.geometry.block.shift()
    }

    /// The bytes of a block.
    ///
    /// # Errors
    /// From the disk, and beyond its end.
    pub fn block(&self, block: u64) -> Result<Vec<u8>, Trouble> {
        let mut bytes = vec![0; self.geometry.block.bytes()];
        let read = if block < self.device_blocks() {
            self.device.read_at(&mut bytes, block << self.geometry.block.shift())
        } else {
            Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("the device has {}", self.device_blocks()),
            ))
        };
        read.map(|()| bytes).map_err(|source| Trouble::Disk { block, source })
    }

    /// An inode.
    ///
    /// # Errors
    /// There is none.
    pub fn inode(&self, addr: u64) -> Result<Inode, Trouble> {
        let bytes = self.block(addr)?;
        let dinode = Dinode::check(&bytes, addr, &self.geometry);
        let dinode = *dinode.map_err(|source| Trouble::Malformed { block: addr, source })?;
        Ok(Inode { addr, dinode, after: bytes[DINODE_BYTES..].to_vec() })
    }

    /// The block that has part `index` of an inode's content; none in a hole.
    ///
    /// # Errors
    /// A block of pointers is none.
    pub fn map(&self, inode: &Inode, index: u64) -> Result<Option<u64>, Trouble> {
        let fan = self.geometry.indirect_pointers as u64;
        let mut pointers = inode.after.clone();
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
            BlockKind::Indirect.check(&bytes).map_err(|source| Trouble::Malformed { block, source })?;
            pointers = bytes[HEADER_BYTES..].to_vec();
        }
        Ok(None)
    }

    /// All blocks of an inode's content that are there, with their places in it. A block of pointers counts once, wherever a
    /// damaged tree has it again.
    ///
    /// # Errors
    /// From the disk, and from blocks of pointers that are none.
    pub fn content_blocks(&self, inode: &Inode) -> Result<Vec<(u64, u64)>, Trouble> {
        let mut seen = HashSet::new();
        let mut level: Vec<(u64, u64)> = places(&inode.after, 0);
        for _ in 1..inode.dinode.height.get() {
            let mut below = Vec::new();
            for (place, block) in level.into_iter().filter(|(_, block)| seen.insert(*block)) {
                let bytes = self.block(block)?;
                BlockKind::Indirect.check(&bytes).map_err(|source| Trouble::Malformed { block, source })?;
                let first = place.saturating_mul(self.geometry.indirect_pointers as u64);
                below.extend(places(&bytes[HEADER_BYTES..], first));
            }
            level = below;
        }
        Ok(level)
    }

    /// Content of an inode from byte `offset` on, as far as its block there reaches.
    ///
    /// # Errors
    /// From the disk, and from pointers that make no sense.
    pub fn content(&self, inode: &Inode, offset: u64) -> Result<Vec<u8>, Trouble> {
        let left = usize::try_from(inode.dinode.size.get().saturating_sub(offset)).unwrap_or(usize::MAX);
        // A directory's table is kept as journaled data.
        let head = if inode.dinode.is_directory() { HEADER_BYTES } else { 0 };
        let each = (self.geometry.block.bytes() - head) as u64;
        let (bytes, skip) = if inode.dinode.is_stuffed() {
            (inode.after.clone(), usize::try_from(offset).unwrap_or(usize::MAX))
        } else {
            let block = self.map(inode, offset / each)?;
            let bytes =
                block.map_or_else(|| Ok(vec![0; self.geometry.block.bytes()]), |at| self.block(at))?;
            (bytes, head + (offset % each) as usize)
        };
        let rest = bytes.get(skip..).unwrap_or_default();
        Ok(rest[..rest.len().min(left)].to_vec())
    }

    /// All content of a file that is at most `limit_bytes` long.
    ///
    /// # Errors
    /// As `content`.
    pub fn whole(&self, inode: &Inode, limit_bytes: u64) -> Result<Vec<u8>, Trouble> {
        self.bytes(inode, 0, usize::try_from(limit_bytes.min(inode.dinode.size.get())).unwrap_or(usize::MAX))
    }

    /// So many bytes of the content from `offset` on, or what there is.
    ///
    /// # Errors
    /// As `content`.
    pub fn bytes(&self, inode: &Inode, offset: u64, length: usize) -> Result<Vec<u8>, Trouble> {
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

    /// The inode that a directory calls so.
    ///
    /// # Errors
    /// It is no directory, has no such name, or makes no sense.
    pub fn find(&self, directory: &Inode, name: &str) -> Result<Inode, Trouble> {
        let hash = disk_hash(name.as_bytes());
        let is_it = |entry: &Entry<'_>| entry.name == name.as_bytes();
        let search = |names: &[u8], block: u64| -> Result<Option<Inum>, Trouble> {
            for entry in entries(names) {
                let entry = entry.map_err(|source| Trouble::Malformed { block, source })?;
                if is_it(&entry) {
                    return Ok(Some(entry.dirent.inum));
                }
            }
            Ok(None)
        };
        let missing = || Trouble::NotFound(name.to_owned());
        if !directory.dinode.is_directory() {
            return Err(missing());
        }
        if !directory.dinode.flags().has(Flags::EXHASH) {
            let found = search(&directory.after, directory.addr)?.ok_or_else(missing)?;
            return self.inode(found.addr.get());
        }
        let place = u64::from(hash) << directory.dinode.depth.get() >> 32;
        let pointer = self.content(directory, place * 8)?;
        let mut block = U64::read_from_prefix(&pointer).map_or(0, |(block, _)| block.get());
        for _ in 0..CHAIN_MAX {
            if block == 0 {
                break;
            }
            let bytes = self.block(block)?;
            let leaf = Leaf::check(&bytes).map_err(|source| Trouble::Malformed { block, source })?;
            if let Some(found) = search(&bytes[LEAF_BYTES..], block)? {
                return self.inode(found.addr.get());
            }
            block = leaf.next.get();
        }
        Err(missing())
    }

    /// All names of a directory, with what they are names of, in the order of their leaves.
    ///
    /// # Errors
    /// From the disk, and where it is no directory or makes no sense.
    pub fn names(&self, directory: &Inode) -> Result<Vec<(String, Inum)>, Trouble> {
        let mut names = Vec::new();
        let mut take = |bytes: &[u8], block: u64| {
            entries(bytes).try_for_each(|entry| {
                let entry = entry.map_err(|source| Trouble::Malformed { block, source })?;
                names.push((String::from_utf8_lossy(entry.name).into_owned(), entry.dirent.inum));
                Ok(())
            })
        };
        if !directory.dinode.flags().has(Flags::EXHASH) {
            take(&directory.after, directory.addr)?;
            return Ok(names);
        }
        let table = self.whole(directory, 8 << DEPTH_MAX)?;
        // A leaf that was seen is not looked at again: neither are chains without an end.
        let mut seen = HashSet::new();
        for (_, mut block) in places(&table, 0) {
            while block != 0 && seen.insert(block) {
                let bytes = self.block(block)?;
                let leaf = Leaf::check(&bytes).map_err(|source| Trouble::Malformed { block, source })?;
                take(&bytes[LEAF_BYTES..], block)?;
                block = leaf.next.get();
            }
        }
        Ok(names)
    }

    /// One of the file system's own files, by its path from their directory on.
    ///
    /// # Errors
    /// As `find`.
    pub fn own_file(&self, path: &str) -> Result<Inode, Trouble> {
        self.walk(self.superblock.master_dir.addr.get(), path)
    }

    /// What a path leads to from the root directory on; links are not followed.
    ///
    /// # Errors
    /// As `find`.
    pub fn path(&self, path: &str) -> Result<Inode, Trouble> {
        self.walk(self.superblock.root_dir.addr.get(), path)
    }

    fn walk(&self, from: u64, path: &str) -> Result<Inode, Trouble> {
        let names = path.split('/').filter(|name| !name.is_empty());
        names.into_iter().try_fold(self.inode(from)?, |directory, name| self.find(&directory, name))
    }
}
