//! Copies ranges of a file, with their holes.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_client::{Allocation, Errno, FileSystem, Handle, Inode, Payload};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::O_RDONLY;
use gluster_format::rpc::Caller;

use super::Mirror;
use super::metadata::{PERMISSIONS, Xattrs};
use crate::error::{During, Result, Step};

pub const BLOCK_BYTES: u64 = 1 << 20;

/// How many blocks of one file are on their way at once.
const WINDOW: usize = 4;

/// A run of zeros this long becomes a hole.
const HOLE_BYTES: usize = 64 << 10;

/// What an inode of the secondary is made equal to.
pub struct Original<'a> {
    pub volume: &'a FileSystem,
    pub inode: Arc<Inode>,
    pub attributes: Iatt,
    pub xattrs: Xattrs,
}

impl Original<'_> {
    /// Makes its copy count as unfinished. An ACL would set permissions too.
    pub fn withhold_permissions(&mut self) {
        self.attributes.mode &= !PERMISSIONS;
        self.xattrs.remove(&b"system.posix_acl_access"[..]);
    }

    pub async fn open(&self) -> Result<Arc<Handle>, Errno> {
        self.volume.open(&Caller::default(), Arc::clone(&self.inode), O_RDONLY).await
    }
}

/// The parts of a file that must be copied.
pub struct Changes {
    /// They are sorted, and lie below `rest`.
    pub ranges: Vec<Range<u64>>,
    /// All from this offset on.
    pub rest: u64,
    /// If the files have been compared, only these parts of the rest.
    pub differing: Option<Vec<Range<u64>>>,
}

impl Changes {
    pub const fn starting_at(rest: u64) -> Self {
        Self { ranges: Vec::new(), rest, differing: None }
    }

    pub const fn only(ranges: Vec<Range<u64>>) -> Self {
        Self { ranges, rest: u64::MAX, differing: None }
    }

    pub fn up_to(&self, end: u64) -> impl Iterator<Item = Range<u64>> {
        let whole_rest = self.differing.is_none().then_some(self.rest..end);
        let differing = self.differing.iter().flatten().map(|range| range.start.max(self.rest)..range.end);
        let all = self.ranges.iter().cloned().chain(whole_rest).chain(differing);
        all.map(move |range| range.start..range.end.min(end)).filter(|range| !range.is_empty())
    }
}

struct Transfer<'a> {
    mirror: &'a Mirror<'a>,
    source: &'a FileSystem,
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

pub const fn has_holes(file: &Iatt) -> bool {
    file.blocks.saturating_mul(512) < file.size
}

/// The end of the hole at `start`, as far as it is known.
pub async fn next_data(volume: &FileSystem, file: &Handle, start: u64) -> u64 {
    match volume.seek(&Caller::default(), file, start, false).await {
        Err(Errno::NXIO) => u64::MAX,
        data => data.unwrap_or(start).max(start),
    }
}

impl Transfer<'_> {
    async fn copy_sparse(&self, range: Range<u64>) -> Result<()> {
        let seek = async |offset: u64, finds_hole: bool| match self
            .source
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
            self.mirror.watch.check().await?;
            join_all(blocks.by_ref().take(WINDOW).map(|block| self.copy_block(block)))
                .await
                .into_iter()
                .collect::<Result<()>>()?;
        }
        Ok(())
    }

    /// The file may have become shorter. The record of that follows.
    async fn copy_block(&self, block: Range<u64>) -> Result<()> {
        let bytes = self.mirror.read_block(self.source, self.from, &block).await?;
        let is_zero: Vec<bool> = bytes.chunks(HOLE_BYTES).map(|part| part == &[0; HOLE_BYTES][..]).collect();
        let mut start: usize = 0;
        for run in is_zero.chunk_by(|a, b| a == b) {
            let offset = block.start + start as u64;
            let end = bytes.len().min(start + run.len() * HOLE_BYTES);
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
            .during(Step::Write)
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
            punched => return punched.during(Step::Write),
        }
        for block in blocks(range) {
            self.mirror.watch.check().await?;
            self.write(block.start, &vec![0; (block.end - block.start) as usize]).await?;
        }
        Ok(())
    }
}

impl Mirror<'_> {
    /// Gives `to`, whose attributes are `found`, the changes and the size of the original, durably.
    pub(super) async fn copy_contents(
        &self,
        original: &Original<'_>,
        to: &Handle,
        found: &Iatt,
        changes: &Changes,
    ) -> Result<()> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        let model = &original.attributes;
        let read_step = self.read_step(original.volume);
        let from = original.open().await.during(read_step)?;
        let transfer =
            Transfer { mirror: self, source: original.volume, from: &from, to, old_size: found.size };
        let has_holes = has_holes(model);
        let durable_bytes = self.options.durable_bytes.max(1);
        let copy = async |range: Range<u64>| {
            if has_holes { transfer.copy_sparse(range).await } else { transfer.copy_dense(range).await }
        };
        let copied = async {
            let mut unsynced_bytes = 0;
            for mut range in changes.up_to(model.size) {
                while !range.is_empty() {
                    let data = if has_holes {
                        next_data(original.volume, &from, range.start).await.min(range.end)
                    } else {
                        range.start
                    };
                    let end = data.saturating_add(durable_bytes - unsynced_bytes).min(range.end);
                    copy(std::mem::replace(&mut range.start, end)..end).await?;
                    unsynced_bytes += end - data;
                    if unsynced_bytes == durable_bytes && end < model.size {
                        secondary.fsync(caller, to, true).await.during(Step::Write)?;
                        // No record names a file under another gfid, so it is always filled from its beginning.
                        let is_whole = end > changes.rest || found.gfid != model.gfid;
                        let synced = secondary.attributes(caller, &to.inode).await.during(Step::Write)?;
                        self.memory.partial_copies.advance(&synced, end, is_whole);
                    }
                    unsynced_bytes %= durable_bytes;
                }
            }
            if model.size != found.size {
                secondary.truncate_open(caller, to, model.size).await.during(Step::Write)?;
            }
            secondary.fsync(caller, to, true).await.during(Step::Write)
        };
        let copied = copied.await;
        original.volume.release(&from).await;
        copied
    }

    fn read_step(&self, volume: &FileSystem) -> Step {
        if std::ptr::eq(volume, self.volumes.primary) { Step::ReadPrimary } else { Step::ReadSecondary }
    }

    pub(super) async fn read_block(
        &self,
        volume: &FileSystem,
        file: &Handle,
        block: &Range<u64>,
    ) -> Result<Vec<u8>> {
        let read = volume.read(&Caller::default(), file, block.start, (block.end - block.start) as u32).await;
        Ok(read.during(self.read_step(volume))?.bytes().to_vec())
    }
}
