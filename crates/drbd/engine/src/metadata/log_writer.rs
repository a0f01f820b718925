//! Writes the transactions of the activity log, and continues the writes that waited for them.

use std::collections::BTreeSet;

use drbd_api::status::Counters;
use drbd_format::names::Role;

use crate::event::{IoFault, MetaBlock, MetaStep};
use crate::metadata::active_set::Change;
use crate::metadata::activity_log::{PAGE_EXTENTS, Unit};
use crate::metadata::disk::{BLOCK_SECTORS, Disk};
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;

impl Disk {
    /// The steps that record `change` in the on-disk activity log.
    fn log_extents(&mut self, Change { updates, evicted }: Change, counters: &mut Counters) -> Vec<MetaStep> {
        let mut steps = Vec::new();
        if !evicted.is_empty() {
            // The data and bitmap bits of evicted extents must be durable before the log drops them.
            steps.push(MetaStep::Flush);
            let mut pages: BTreeSet<u32> = evicted.iter().map(|extent| extent / PAGE_EXTENTS).collect();
            pages.retain(|&page| self.bitmap.take_dirty(page.into()));
            if !pages.is_empty() {
                counters.bm_writes += pages.len() as u64;
                steps.extend([MetaStep::Write(self.stored_pages(pages)), MetaStep::Flush]);
            }
        }
        let transaction = self.activity_log.transaction(updates);
        steps.extend([MetaStep::Write(vec![MetaBlock::ActivityLog(transaction)]), MetaStep::Flush]);
        counters.al_writes += 1;
        steps
    }

    /// The steps that record `change` in the on-disk bitmap.
    fn mark_pages(&self, Change { updates, evicted }: Change, counters: &mut Counters) -> Vec<MetaStep> {
        // The data of evicted pages must be durable before their bits are cleared.
        let mut steps = Vec::from_iter((!evicted.is_empty()).then_some(MetaStep::Flush));
        let pages = self.stored_pages(updates.into_iter().map(|(_, page)| page).chain(evicted).collect());
        counters.bm_writes += pages.len() as u64;
        steps.extend([MetaStep::Write(pages), MetaStep::Flush]);
        steps
    }
}

impl Resource {
    /// Writes the next transactions, if a write waits for one or idle extents have expired.
    pub(crate) fn write_activity_log_if_due(&mut self, volume: u16) {
        for unit in Unit::ALL {
            self.write_log_unit_if_due(volume, unit);
        }
    }

    fn write_log_unit_if_due(&mut self, volume: u16, unit: Unit) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let is_primary = device.state().role == Role::Primary;
        let Some(disk) = &mut device.disk else { return };
        // A promotion is answered only when the flag is durable, but a Primary's I/O continues through an attach.
        if is_primary && disk.activity_log.active(unit).is_starving() && !disk.would_apply_activity_log() {
            return;
        }
        let whole = (disk.bitmap.bits() * BLOCK_SECTORS / unit.sectors()) as u32;
        let active = disk.activity_log.active_mut(unit);
        let Some(change) = active.plan(whole, ctx.now).or_else(|| active.plan_cooling(ctx.now)) else {
            if active.is_starving() {
                // Extents stay referenced until the peer confirms their epoch, so close the epoch.
                connection.flush_epoch(ctx);
                for sent in connection.transfer_log.take_unconfirmable_extents() {
                    if sent.volume == volume {
                        disk.bitmap.set_range(sent.range);
                        disk.activity_log.release(sent.extents, ctx.now);
                    }
                }
            }
            disk.has_unlogged_extents &= !disk.activity_log.active(Unit::Extent).is_empty();
            return;
        };
        let steps = match unit {
            Unit::Extent if disk.is_al_disabled() => {
                disk.has_unlogged_extents = true;
                self.log_transaction_written(volume, unit, Ok(()));
                return self.write_log_unit_if_due(volume, unit);
            }
            Unit::Extent => disk.log_extents(change, &mut device.counters),
            Unit::Page => disk.mark_pages(change, &mut device.counters),
        };
        device.meta_job(ctx, DiskOpKind::ActivityLog(unit), steps);
    }

    /// Handles the completion of a transaction, and continues the writes that waited for it.
    pub(crate) fn log_transaction_written(&mut self, volume: u16, unit: Unit, outcome: Result<(), IoFault>) {
        let Some(disk) = self.devices[volume].disk.as_mut() else { return };
        let admitted = disk.activity_log.active_mut(unit).committed();
        if outcome.is_err() {
            self.disk_failed(volume);
        }
        for tag in admitted {
            self.extents_acquired(volume, tag);
        }
    }
}
