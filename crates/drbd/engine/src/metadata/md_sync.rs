//! Writes the superblock, the bitmap and the activity log, and runs the work that waits until they are
//! durable.

use drbd_format::bitmap::Bitmap;
use drbd_format::meta::MetaFlags;
use drbd_format::names::Role;

use crate::context::Context;
use crate::device::Device;
use crate::event::{Action, IoFault, IoRequestId, MetaBlock, MetaStep, Tag};
use crate::metadata::activity_log::AlUpdate;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::{DurableWaiter, OnDurable, Resource};

/// The number of bitmap bits in one 4 KiB page.
const PAGE_BITS: u64 = 4096 * 8;

/// The number of bitmap bits that cover one activity log extent.
const EXTENT_BITS: u64 = 1024;

/// Returns the bitmap's dirty pages for writing, and marks them clean.
pub(crate) fn take_dirty_pages(bitmap: &mut Bitmap) -> Vec<MetaBlock> {
    let mut blocks = Vec::new();
    while let Some(page) = bitmap.take_dirty_page() {
        blocks.push(MetaBlock::BitmapPage { page: page as u32, bits: bitmap.page(page) });
    }
    blocks
}

impl Device {
    /// Copies the current flags, UUIDs and size into the superblock, and marks it dirty if that changed it.
    fn refresh_superblock(&mut self) {
        let flags = self.meta_flags();
        let size = self.size_sectors();
        let Some(disk) = &mut self.disk else { return };
        let before = disk.superblock.clone();
        disk.superblock.flags = flags;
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
        let pages = take_dirty_pages(&mut disk.bitmap);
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

impl Resource {
    /// Writes a volume's superblock if it is dirty and no superblock write is in flight.
    pub(crate) fn write_superblock(&mut self, volume: u16) {
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.refresh_superblock();
        let Some(disk) = &mut device.disk else { return };
        let Some(version) = disk.sync.begin_write() else { return };
        let superblock = disk.superblock.clone();
        let steps = vec![MetaStep::Write(vec![MetaBlock::SuperBlock(superblock)]), MetaStep::Flush];
        device.meta_job(ctx, DiskOpKind::SuperBlock(version), steps);
    }

    /// Handles the completion of a superblock write.
    pub(crate) fn superblock_written(&mut self, volume: u16, version: u64, outcome: Result<(), IoFault>) {
        if let Some(disk) = self.devices.get_mut(&volume).and_then(|d| d.disk.as_mut()) {
            disk.sync.write_done(version, outcome);
        }
        if outcome.is_err() {
            self.disk_failed(volume);
        }
    }

    /// Defers `then` until the volume's current superblock is durable. Without a disk it runs at the end of
    /// this event.
    pub(crate) fn when_durable(&mut self, volume: u16, then: OnDurable) {
        let version = self.devices.get_mut(&volume).map_or(0, |device| {
            device.refresh_superblock();
            device.disk.as_ref().map_or(0, |disk| disk.sync.version())
        });
        self.durable_waiters.push(DurableWaiter { volume, version, then });
    }

    /// Runs the deferred work whose superblock version is now durable.
    pub(crate) fn run_durable_waiters(&mut self) {
        let devices = &self.devices;
        let is_stable = |w: &DurableWaiter| {
            let disk = devices.get(&w.volume).and_then(|d| d.disk.as_ref());
            disk.is_none_or(|disk| disk.sync.is_durable(w.version))
        };
        let (ready, waiting): (Vec<_>, _) =
            std::mem::take(&mut self.durable_waiters).into_iter().partition(is_stable);
        self.durable_waiters = waiting;

        for DurableWaiter { volume, then, .. } in ready {
            match then {
                OnDurable::Reply { ticket, warnings } => self.reply(ticket, Ok(warnings)),
                OnDurable::Complete { request } => {
                    self.fail_write_if_lost(volume, request);
                    self.complete_write(volume, request);
                }
                OnDurable::PeerWrite { tag } => {
                    self.log_peer_write(volume, tag);
                    // The activity log was already checked for this event, and the next event may be far off.
                    self.write_activity_log(volume);
                }
                OnDurable::BeginResync { attempt } => self.sync_uuid_durable(volume, attempt),
                OnDurable::Detach { ticket } => self.finish_detach(ticket, volume),
                OnDurable::AgreeToPromotion { incarnation } => self.agree_to_promotion(volume, incarnation),
            }
        }
    }

    /// Fails a write that waited for a new UUID on a disk that has failed, if no UpToDate disk is left.
    /// Without that UUID, a peer that lacks the write would look current. The write is kept while I/O is
    /// suspended for lack of data, because the disk may return.
    fn fail_write_if_lost(&mut self, volume: u16, request: IoRequestId) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.disk.is_none() && !device.state().has_current_data() && !self.suspended.no_data {
            device.requests.fail_write(request);
        }
    }

    /// Writes the next activity log transaction, if a write waits for one or idle extents have expired.
    pub(crate) fn write_activity_log(&mut self, volume: u16) {
        let Self { devices, ctx, connection, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let is_primary = device.state().role == Role::Primary;
        let Some(disk) = &mut device.disk else { return };
        // A promotion is answered only when the flag is durable, but a Primary's I/O continues through an attach.
        if is_primary && disk.activity_log.is_starving() && !disk.would_apply_activity_log() {
            return;
        }
        let extents = (disk.bitmap.bits() / EXTENT_BITS) as u32;
        let plan =
            disk.activity_log.plan(extents, ctx.now).or_else(|| disk.activity_log.plan_cooling(ctx.now));
        let Some(AlUpdate { transaction, evicted }) = plan else {
            if disk.activity_log.is_starving() {
                // Extents stay referenced until the peer confirms their epoch, so close the epoch.
                connection.flush_epoch(ctx);
                for sent in connection.transfer_log.take_unconfirmable_extents() {
                    if sent.volume == volume {
                        disk.bitmap.set_range(sent.range);
                        disk.activity_log.release(&sent.extents, ctx.now);
                    }
                }
            }
            disk.has_unlogged_extents &= !disk.activity_log.is_empty();
            return;
        };
        if disk.is_al_disabled() {
            disk.has_unlogged_extents = true;
            for tag in disk.activity_log.committed() {
                self.extents_acquired(volume, tag);
            }
            return self.write_activity_log(volume);
        }
        let mut steps = Vec::new();
        if !evicted.is_empty() {
            // The data and bitmap bits of evicted extents must be durable before the log drops them.
            steps.push(MetaStep::Flush);
            let mut pages: Vec<u64> =
                evicted.iter().map(|&extent| u64::from(extent) * EXTENT_BITS / PAGE_BITS).collect();
            pages.sort_unstable();
            pages.dedup();
            let blocks: Vec<MetaBlock> = pages
                .into_iter()
                .filter_map(|page| {
                    let dirty = disk.bitmap.take_dirty(page);
                    dirty.then(|| MetaBlock::BitmapPage { page: page as u32, bits: disk.bitmap.page(page) })
                })
                .collect();
            if !blocks.is_empty() {
                device.counters.bm_writes += blocks.len() as u64;
                steps.push(MetaStep::Write(blocks));
                steps.push(MetaStep::Flush);
            }
        }
        steps.push(MetaStep::Write(vec![MetaBlock::ActivityLog(transaction)]));
        steps.push(MetaStep::Flush);
        device.counters.al_writes += 1;
        device.meta_job(ctx, DiskOpKind::ActivityLog, steps);
    }

    /// Handles the completion of an activity log transaction, and continues the writes that waited for it.
    pub(crate) fn activity_log_written(&mut self, volume: u16, outcome: Result<(), IoFault>) {
        let Some(disk) = self.devices.get_mut(&volume).and_then(|d| d.disk.as_mut()) else { return };
        let admitted = disk.activity_log.committed();
        if outcome.is_err() {
            self.disk_failed(volume);
        }
        for tag in admitted {
            self.extents_acquired(volume, tag);
        }
    }
}
