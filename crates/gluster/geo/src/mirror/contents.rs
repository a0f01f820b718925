//! Copies ranges of a file, with their holes.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_client::{Allocation, Errno, Handle, Inode, Payload};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;

use super::{Mirror, Result};

const BLOCK_BYTES: u64 = 1 << 20;

/// How many blocks of one file are on their way at once.
const WINDOW: usize = 4;

/// A run of zeros this long becomes a hole.
const HOLE_BYTES: usize = 64 << 10;

struct Transfer<'a> {
    mirror: &'a Mirror<'a>,
    from: &'a Handle,
    to: &'a Handle,
    /// Beyond it, the copy has nothing that must be overwritten.
    old_size: u64,
}

fn blocks(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = move |start: u64| (start / BLOCK_BYTES + 1).saturating_mul(BLOCK_BYTES).min(range.end);
    std::iter::successors(Some(range.start), move |start| Some(end(*start)))
        .map(move |start| start..end(start))
        .take_while(|it| !it.is_empty())
}

impl Transfer<'_> {
    /// The end of the hole at `start`, as far as it is known.
    async fn next_data(&self, start: u64, has_holes: bool) -> u64 {
        if !has_holes {
            return start;
        }
        match self.mirror.volumes.primary.seek(&Caller::default(), self.from, start, false).await {
            Err(Errno::NXIO) => u64::MAX,
            data => data.unwrap_or(start).max(start),
        }
    }

    async fn copy_sparse(&self, range: Range<u64>) -> Result<()> {
        let seek = async |offset: u64, finds_hole: bool| match self
            .mirror
            .volumes
            .primary
            .seek(&Caller::default(), self.from, offset, finds_hole)
            .await
        {
            Ok(found) => Ok(found.clamp(offset, range.end)),
            Err(Errno::NXIO) => Ok(range.end),
            Err(errno) => Err(errno),
        };
        let mut offset = range.start;
        while offset < range.end {
            let Ok(data) = seek(offset, false).await else { return self.copy_dense(offset..range.end).await };
            self.clear(offset..data).await?;
            offset = seek(data, true).await.ok().filter(|hole| *hole > data).unwrap_or(range.end);
            self.copy_dense(data..offset).await?;
        }
        Ok(())
    }

    async fn copy_dense(&self, range: Range<u64>) -> Result<()> {
        let mut blocks = blocks(range).peekable();
        while blocks.peek().is_some() {
            self.mirror.check_running()?;
            join_all(blocks.by_ref().take(WINDOW).map(|block| self.copy_block(block)))
                .await
                .into_iter()
                .collect::<Result<()>>()?;
        }
        Ok(())
    }

    /// The file may have become shorter. The record of that follows.
    async fn copy_block(&self, block: Range<u64>) -> Result<()> {
        let read = self
            .mirror
            .volumes
            .primary
            .read(&Caller::default(), self.from, block.start, (block.end - block.start) as u32)
            .await?;
        let bytes = read.bytes();
        let is_zero: Vec<bool> = bytes.chunks(HOLE_BYTES).map(|part| part == &[0; HOLE_BYTES][..]).collect();
        let mut start: usize = 0;
        for run in is_zero.chunk_by(|a, b| a == b) {
            let (offset, end) = (block.start + start as u64, bytes.len().min(start + run.len() * HOLE_BYTES));
            if run[0] {
                self.clear(offset..block.start + end as u64).await?;
            } else {
                self.write(offset, &bytes[start..end]).await?;
            }
            start = end;
        }
        Ok(())
    }

    async fn write(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        self.mirror
            .volumes
            .secondary
            .write(&Caller::default(), self.to, offset, Payload::within(bytes, None))
            .await
            .map(drop)
    }

    async fn clear(&self, range: Range<u64>) -> Result<()> {
        let range = range.start..range.end.min(self.old_size);
        if range.is_empty() {
            return Ok(());
        }
        let hole = (range.start, range.end - range.start);
        match self
            .mirror
            .volumes
            .secondary
            .allocate(&Caller::default(), self.to, Allocation::PunchHole, hole)
            .await
        {
            Err(Errno::OPNOTSUPP) => {}
            punched => return punched,
        }
        for block in blocks(range) {
            self.mirror.check_running()?;
            self.write(block.start, &vec![0; (block.end - block.start) as usize]).await?;
        }
        Ok(())
    }
}

impl Mirror<'_> {
    /// Gives `to` these ranges, all from the offset `rest` on, and the size of `model`, durably.
    pub(super) async fn copy_contents(
        &self,
        original: &Arc<Inode>,
        model: &Iatt,
        to: &Handle,
        old_size: u64,
        (ranges, rest): (&[Range<u64>], u64),
    ) -> Result<()> {
        let (volumes, caller) = (self.volumes, &Caller::default());
        let from = volumes.primary.open(caller, Arc::clone(original), OpenFlags::default()).await?;
        let (transfer, has_holes) = (
            Transfer { mirror: self, from: &from, to, old_size },
            model.blocks.saturating_mul(512) < model.size,
        );
        let durable_bytes = self.options.durable_bytes.max(1);
        let copy = async |range: Range<u64>| {
            if has_holes { transfer.copy_sparse(range).await } else { transfer.copy_dense(range).await }
        };
        let copied = async {
            let mut unsynced_bytes = 0;
            for mut range in ranges.iter().cloned().chain(std::iter::once(rest..model.size)) {
                while !range.is_empty() {
                    let data = transfer.next_data(range.start, has_holes).await.min(range.end);
                    let end = data.saturating_add(durable_bytes - unsynced_bytes).min(range.end);
                    copy(std::mem::replace(&mut range.start, end)..end).await?;
                    unsynced_bytes += end - data;
                    if unsynced_bytes == durable_bytes && end < model.size {
                        volumes.secondary.fsync(caller, to, true).await?;
                        self.partial_copies.advance(model.gfid, end, end > rest);
                    }
                    unsynced_bytes %= durable_bytes;
                }
            }
            if model.size != old_size {
                volumes.secondary.truncate_open(caller, to, model.size).await?;
            }
            volumes.secondary.fsync(caller, to, true).await
        };
        let copied = copied.await;
        volumes.primary.release(&from).await;
        copied
    }
}
