//! Writes the transactions of the activity log, and continues the writes that waited for them.

use drbd_format::names::Role;

use crate::event::{IoFault, MetaBlock, MetaStep};
use crate::jobs::ActivityLogWriter;
use crate::metadata::activity_log::AlUpdate;
use crate::request::disk_ops::DiskOpKind;

/// The number of bitmap bits in one 4 KiB page.
const PAGE_BITS: u64 = 4096 * 8;
/// The number of bitmap bits that cover one activity log extent.
const EXTENT_BITS: u64 = 1024;

impl ActivityLogWriter<'_> {
    /// Writes the next activity log transaction, if a write waits for one or idle extents have expired.
    pub(crate) fn write_if_due(&mut self, volume: u16) {
        let Self { devices, ctx, connection, .. } = self;
        let Some(device) = devices.get_mut(volume) else { return };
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
                self.locks().extents_acquired(volume, tag);
            }
            return self.write_if_due(volume);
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
    pub(crate) fn transaction_written(&mut self, volume: u16, outcome: Result<(), IoFault>) {
        let Some(disk) = self.devices.get_mut(volume).and_then(|d| d.disk.as_mut()) else { return };
        let admitted = disk.activity_log.committed();
        if outcome.is_err() {
            self.disk_failures().disk_failed(volume);
        }
        for tag in admitted {
            self.locks().extents_acquired(volume, tag);
        }
    }
}
