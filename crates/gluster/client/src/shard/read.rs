//! Reads and seeks in a sharded file.

use futures_util::future::{join, join_all};
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use gluster_sets::errno::ensure;
use gluster_sets::shard_names::SHARD_DIRECTORY;

use super::ShardedFile;
use super::format::{Piece, pieces};
use super::shards::{BlockOperation, all};
use crate::volume::DataTarget;
use crate::{Errno, ReadBytes, Result, Volume};

/// How often a read is repeated because the file's size has changed.
const ATTEMPTS_MAX: usize = 3;
/// The most blocks that one seek examines. lseek(2) may report a hole as data.
const SOUGHT_MAX: usize = 4096;

struct Read(Piece);

impl BlockOperation for Read {
    type Output = ReadBytes;

    async fn run(&self, volume: &Volume, caller: &Caller<'_>, target: DataTarget<'_>) -> Result<ReadBytes> {
        volume.read(caller, target, self.0.offset, self.0.length as u32).await
    }
}

struct Seek {
    offset: u64,
    finds_hole: bool,
}

impl BlockOperation for Seek {
    type Output = u64;

    async fn run(&self, volume: &Volume, caller: &Caller<'_>, target: DataTarget<'_>) -> Result<u64> {
        volume.seek(caller, target, self.offset, self.finds_hole).await
    }
}

/// What one block has returned: its gfid and bytes, unless the shard is missing.
type Part = (Piece, Option<(Gfid, ReadBytes)>);

/// The position in the requested range at which a part's bytes end.
fn filled((piece, read): &Part) -> u64 {
    piece.position + read.as_ref().map_or(0, |(_, read)| read.bytes().len() as u64)
}

impl ShardedFile<'_> {
    /// Reads `size` bytes at `offset`, or fewer at the end of the file.
    ///
    /// Zeros are returned for a hole only below a size that the file had both before and after the blocks were
    /// read. The hole could otherwise be an append in progress, a truncation, or the deletion of the file.
    pub async fn read(&self, caller: &Caller<'_>, offset: u64, size: u32) -> Result<ReadBytes> {
        let end = offset.saturating_add(size.into());
        let mut before: u64 = self.hint.size;
        let mut attempts: usize = 1;
        if offset < before && self.needs_size_first(end) {
            before = Box::pin(self.base()).await?.geometry.size;
        }
        loop {
            let wanted = end.min(before).saturating_sub(offset);
            // A piece is not cut at the end of the file, so that direct I/O stays aligned.
            let read = pieces(offset..end, self.hint.block_size).take_while(|piece| piece.position < wanted);
            let read = join_all(read.map(|piece| self.read_piece(caller, piece)));
            let (parts, mut after) = if end > before {
                let (parts, base) = join(read, Box::pin(self.base())).await;
                (parts, base?.geometry.size)
            } else {
                (read.await, before)
            };
            let parts = all(parts)?;
            if after == before
                && parts.iter().any(|part| filled(part) < wanted.min(part.0.position + part.0.length))
            {
                after = Box::pin(self.base()).await?.geometry.size;
            }
            if after == before || attempts == ATTEMPTS_MAX {
                return self.assemble(parts, wanted.min(after.saturating_sub(offset))).await;
            }
            before = after;
            attempts += 1;
        }
    }

    async fn read_piece(&self, caller: &Caller<'_>, piece: Piece) -> Result<Part> {
        Ok((piece, self.on_block(caller, piece.index, &Read(piece)).await?))
    }

    /// Joins the parts into `length` bytes.
    async fn assemble(&self, mut parts: Vec<Part>, length: u64) -> Result<ReadBytes> {
        let shards = parts.iter().filter(|(piece, _)| piece.index > 0).filter_map(|(_, read)| read.as_ref());
        let mut others: Vec<Gfid> = shards.map(|(gfid, _)| *gfid).collect();
        if parts.iter().any(|(_, read)| read.is_none()) {
            // The hole lasts until a shard is created, which may first create the directory.
            let directory = Box::pin(self.sharding.directory(SHARD_DIRECTORY, false)).await?;
            others.push(directory.map_or(ROOT, |directory| directory.gfid));
        }
        if let [only] = &mut parts[..]
            && filled(only) >= length
            && let Some((_, read)) = only.1.take()
        {
            return Ok(read.finish(length as usize, others));
        }
        let mut bytes: Vec<u8> = Vec::with_capacity(length as usize);
        for (piece, read) in &parts {
            bytes.resize(piece.position as usize, 0);
            bytes.extend_from_slice(read.as_ref().map_or(&[], |(_, read)| read.bytes()));
        }
        bytes.resize(length as usize, 0);
        Ok(ReadBytes::new(bytes).finish(length as usize, others))
    }

    pub async fn seek(&self, caller: &Caller<'_>, offset: u64, finds_hole: bool) -> Result<u64> {
        let size = self.base().await?.geometry.size;
        let block_size = self.hint.block_size;
        ensure(offset < size, Errno::NXIO)?;
        for (count, piece) in pieces(offset..size, block_size).enumerate() {
            let block = piece.index * block_size;
            if count == SOUGHT_MAX {
                return Ok(if finds_hole { size } else { block });
            }
            let found =
                match self.on_block(caller, piece.index, &Seek { offset: piece.offset, finds_hole }).await {
                    Ok(Some((_, found))) => Some(found.max(piece.offset)),
                    Ok(None) | Err(Errno::NXIO) => finds_hole.then_some(piece.offset),
                    Err(errno) => return Err(errno),
                };
            if let Some(found) = found.filter(|found| *found < piece.end()) {
                return Ok(block + found);
            }
        }
        if finds_hole { Ok(size) } else { Err(Errno::NXIO) }
    }
}
