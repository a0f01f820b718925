//! Writes the superblock and the bitmap, and defers work until the superblock is durable.

use std::collections::BTreeSet;

use drbd_format::bitmap::Page;
use drbd_format::meta::MetaFlags;

use crate::context::Context;
use crate::device::Device;
use crate::devices::Devices;
use crate::event::{Action, MetaBlock, MetaStep, Tag};
use crate::metadata::activity_log::Unit;
use crate::metadata::disk::Disk;
use crate::metadata::waiters::{DurableWaiter, DurableWaiters, OnDurable};
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;

impl Disk {
    /// Returns `pages` as the disk must have them: an active page has all bits set. Pages beyond the device, which may
    /// have shrunk, are left out.
    pub(super) fn stored_pages(&self, pages: BTreeSet<u32>) -> Vec<MetaBlock> {
        let active = self.activity_log.active(Unit::Page);
        let inside = pages.into_iter().filter(|&page| u64::from(page) < self.bitmap.pages());
        let bits = |page: u32| {
            if active.contains(page) { Page::uniform(true) } else { self.bitmap.page(page.into()) }
        };
        inside.map(|page| MetaBlock::BitmapPage { page, bits: bits(page) }).collect()
    }

    /// Returns the bitmap's dirty pages for writing after a flush, and marks them clean. Idle pages stop being active,
    /// so that a demotion or a detach leaves no bits that stand for nothing.
    pub(super) fn take_dirty_pages(&mut self) -> Vec<MetaBlock> {
        let mut pages = BTreeSet::from_iter(self.activity_log.active_mut(Unit::Page).evict_idle());
        pages.extend(std::iter::from_fn(|| self.bitmap.take_dirty_page()).map(|page| page as u32));
        self.stored_pages(pages)
    }
}

impl Device {
    /// Copies the current flags, UUIDs and size into the superblock, and marks it dirty if that changed it.
    fn refresh_superblock(&mut self) {
        let flags = self.meta_flags();
        let size = self.size_sectors();
        let is_peer_stale = self.was_peer_stale();
        let Some(disk) = &mut self.disk else { return };
        let before = disk.superblock.clone();
        disk.superblock.flags = flags;
        disk.superblock.extension.is_peer_stale = is_peer_stale;
        disk.superblock.extension.has_differences &= disk.bitmap.count() != 0;
        disk.superblock.uuids = disk.uuids.0;
        if size != 0 {
            disk.superblock.la_size_sectors = size;
        }
        if disk.superblock != before {
            disk.mark_dirty();
        }
        if flags.has(MetaFlags::PRIMARY_IND) && !before.flags.has(MetaFlags::PRIMARY_IND) {
            disk.sync.primary_flag_set();
        }
    }

    /// Issues a metadata job, without its flushes if `md-flushes` is off.
    pub(crate) fn meta_job(&mut self, ctx: &mut Context, kind: DiskOpKind, mut steps: Vec<MetaStep>) -> Tag {
        let tag = ctx.tag();
        if self.disk.as_ref().is_some_and(|disk| !disk.options.md_flushes) {
            steps.retain(|step| *step != MetaStep::Flush);
        }
        self.disk_ops.start_meta_job(tag, kind, ctx.now);
        ctx.out.push(Action::Meta { tag, volume: self.volume(), steps });
        tag
    }

    /// Writes all dirty bitmap pages. The data is flushed first: on a sync target, a cleared bit must not
    /// reach the disk before its block does.
    pub(crate) fn write_bitmap(&mut self, ctx: &mut Context, kind: DiskOpKind) -> Option<Tag> {
        let disk = self.disk.as_mut()?;
        let pages = disk.take_dirty_pages();
        if pages.is_empty() && matches!(kind, DiskOpKind::BitmapPages) {
            return None;
        }
        self.counters.bm_writes += pages.len() as u64;
        let steps = if pages.is_empty() {
            vec![MetaStep::Flush]
        } else {
            vec![MetaStep::Flush, MetaStep::Write(pages), MetaStep::Flush]
        };
        Some(self.meta_job(ctx, kind, steps))
    }
}

/// Issues the writes of the superblock and the bitmap.
pub(crate) struct MetadataWriter<'a> {
    pub ctx: &'a mut Context,
    pub devices: &'a mut Devices,
    pub waiters: &'a mut DurableWaiters,
}

impl Resource {
    pub(crate) fn metadata_writer(&mut self) -> MetadataWriter<'_> {
        let Self { ctx, devices, waiters, .. } = self;
        MetadataWriter { ctx, devices, waiters }
    }
}

impl MetadataWriter<'_> {
    /// Writes a volume's superblock if it is dirty and no superblock write is in flight.
    pub(crate) fn write_superblock(&mut self, volume: u16) {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        device.refresh_superblock();
        let Some(disk) = &mut device.disk else { return };
        let Some(version) = disk.sync.begin_write() else { return };
        let superblock = disk.superblock.clone();
        let mut steps = vec![MetaStep::Write(vec![MetaBlock::SuperBlock(superblock)]), MetaStep::Flush];
        if disk.sync.needs_data_flush() {
            steps.insert(0, MetaStep::Flush);
        }
        device.meta_job(ctx, DiskOpKind::SuperBlock(version), steps);
    }

    /// Defers `then` until the volume's current superblock is durable. Without a disk it runs at the end of
    /// this event.
    pub(crate) fn when_durable(&mut self, volume: u16, then: OnDurable) {
        let device = &mut self.devices[volume];
        device.refresh_superblock();
        let version = device.disk.as_ref().map_or(0, |disk| disk.sync.version());
        self.waiters.push(DurableWaiter { volume, version, then });
    }

    pub(crate) fn write_dirty_bitmap(&mut self, volume: u16) {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        device.write_bitmap(ctx, DiskOpKind::BitmapPages);
    }
}
