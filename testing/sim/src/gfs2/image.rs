//! The contents of a disk: a sparse, copy-on-write set of blocks.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use block::Device;
use rustc_hash::FxHashMap;

use crate::shared::Shared;

/// A block without its trailing zeroes. Most blocks of a file system are log headers, which are short.
pub type Content = Arc<[u8]>;

/// The unit in which trailing zeroes are removed.
const ZEROES: [u8; 128] = [0; 128];

/// A disk's blocks. Clones share those that were written before `seal`.
#[derive(Clone, Debug)]
pub struct Image {
    block_bytes: usize,
    size_bytes: u64,
    sealed: Arc<Vec<Content>>,
    changed: FxHashMap<u64, Content>,
}

impl Image {
    pub fn new(block_bytes: usize, size_bytes: u64) -> Self {
        Self { block_bytes, size_bytes, sealed: Arc::default(), changed: FxHashMap::default() }
    }

    /// Returns an equal image that is cheap to clone.
    pub fn seal(&self) -> Self {
        let sealed: Vec<Content> = self.blocks(0, self.size_bytes).map(|addr| self.content(addr)).collect();
        Self { sealed: Arc::new(sealed), ..Self::new(self.block_bytes, self.size_bytes) }
    }

    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    pub fn extend(&mut self, bytes: u64) {
        self.size_bytes += bytes;
    }

    /// The addresses of the blocks that a byte range touches.
    pub fn blocks(&self, offset: u64, length: u64) -> Range<u64> {
        offset / self.block_bytes as u64..(offset + length).div_ceil(self.block_bytes as u64)
    }

    fn find(&self, addr: u64) -> Option<&Content> {
        self.changed.get(&addr).or_else(|| self.sealed.get(addr as usize))
    }

    pub fn content(&self, addr: u64) -> Content {
        self.find(addr).cloned().unwrap_or_default()
    }

    pub fn set_content(&mut self, addr: u64, content: Content) {
        self.changed.insert(addr, content);
    }

    /// Fails unless the byte range is within the disk.
    pub fn check_range(&self, offset: u64, length: u64) -> io::Result<()> {
        if offset + length <= self.size_bytes { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    pub fn read(&self, mut into: &mut [u8], mut offset: u64) {
        while !into.is_empty() {
            let within = offset as usize % self.block_bytes;
            let (part, rest) = into.split_at_mut(into.len().min(self.block_bytes - within));
            let content = self.find(offset / self.block_bytes as u64);
            let stored = content.and_then(|content| content.get(within..)).unwrap_or_default();
            let length = stored.len().min(part.len());
            part[..length].copy_from_slice(&stored[..length]);
            part[length..].fill(0);
            offset += part.len() as u64;
            into = rest;
        }
    }

    pub fn write(&mut self, mut from: &[u8], mut offset: u64) {
        while !from.is_empty() {
            let within = offset as usize % self.block_bytes;
            let (part, rest) = from.split_at(from.len().min(self.block_bytes - within));
            let content: Content = if part.len() == self.block_bytes {
                trim(part)
            } else {
                let mut block: Vec<u8> = vec![0; self.block_bytes];
                self.read(&mut block, offset - within as u64);
                block[within..][..part.len()].copy_from_slice(part);
                trim(&block)
            };
            self.set_content(offset / self.block_bytes as u64, content);
            offset += part.len() as u64;
            from = rest;
        }
    }

    /// Writes the image to a sparse file.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        let file = File::create(path)?;
        file.set_len(self.size_bytes)?;
        self.blocks(0, self.size_bytes)
            .try_for_each(|addr| file.write_all_at(&self.content(addr), addr * self.block_bytes as u64))
    }
}

fn trim(block: &[u8]) -> Content {
    let last = block.as_chunks().0.iter().rposition(|chunk| *chunk != ZEROES);
    last.map_or_else(Content::default, |last| block[..(last + 1) * ZEROES.len()].into())
}

/// A device without latency or a cache, for making and checking the file system.
#[derive(Clone, Debug)]
pub struct ImageDevice(Arc<Shared<Image>>);

impl ImageDevice {
    pub fn new(image: Image) -> Self {
        Self(Arc::new(Shared::new(image)))
    }

    pub fn image(&self) -> Image {
        self.0.with(|image| image.clone())
    }
}

impl Device for ImageDevice {
    fn size_bytes(&self) -> u64 {
        self.0.with(|image| image.size_bytes)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.with(|image| image.check_range(offset, into.len() as u64).map(|()| image.read(into, offset)))
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.0.with(|image| image.check_range(offset, from.len() as u64).map(|()| image.write(from, offset)))
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn discard(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
