//! Read errors on a disk that may have the only sound copy of other blocks.
//!
//! That is the only UpToDate disk, and either disk during a verify or after it has found differences. Detaching it
//! would turn one bad sector into the loss of those blocks. So it stays attached, whatever `on-io-error` says, for as
//! long as it accepts writes. (Upstream applies `on-io-error`.)

use drbd_format::names::{ConnectionState as C, DiskState as D};
use units::SectorRange;

use crate::device::Device;
use crate::event::{Action, IoFault, Level, Payload, Tag};
use crate::handlers::Handler;
use crate::metadata::disk::BLOCK_SECTORS;
use crate::metadata::lost_sectors::merged;
use crate::request::disk_ops::DiskOpKind;
use crate::request::io_error::CALL_HANDLER;
use crate::request::unreadable::Finding;
use crate::resource::Resource;
use crate::verify::run::is_verifying;

impl Device {
    /// Whether the local disk is UpToDate, and no connected peer's is.
    pub(crate) fn has_only_good_disk(&self) -> bool {
        let state = self.state();
        state.disk == D::UpToDate && (state.conn < C::Connected || state.pdsk != D::UpToDate)
    }

    /// Whether a verify has found blocks that differ, and no resync has made them equal.
    pub(crate) fn has_differences(&self) -> bool {
        self.disk
            .as_ref()
            .map_or(self.detached_with_differences, |disk| disk.superblock.extension.has_differences)
    }

    /// Whether the local disk stays attached after a read error.
    pub(crate) fn keeps_unreadable_disk(&self) -> bool {
        let state = self.state();
        let is_peer_doubted = is_verifying(state.conn) || self.has_differences();
        self.has_only_good_disk() || state.disk == D::UpToDate && is_peer_doubted
    }

    /// Whether the local disk has stale data in `range`, although it may be UpToDate.
    pub(crate) fn has_lost(&self, range: SectorRange) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.lost.overlaps(range))
    }

    /// Records that a write has put current data into `range` of the local disk.
    pub(crate) fn mark_written(&mut self, range: SectorRange) {
        if let Some(disk) = &mut self.disk {
            disk.mark_written(range);
        }
    }

    /// Returns the sectors that the local disk cannot supply.
    pub(crate) fn unreadable_sectors(&self) -> Vec<SectorRange> {
        let Some(disk) = &self.disk else { return Vec::new() };
        merged(disk.unreadable.ranges().chain(disk.lost.ranges().iter().copied()))
    }
}

impl Resource {
    /// Handles a failed read on a disk that stays attached. Probes find the blocks, and a superblock write tests the
    /// disk as a whole.
    pub(crate) fn kept_disk_failed_read(&mut self, volume: u16, range: SectorRange) {
        let disk = self.devices[volume].disk.as_mut().expect("an UpToDate disk is attached");
        disk.unreadable.suspect(range);
        disk.mark_dirty();
    }

    /// Handles a failed read of a verify, which may have been aborted meanwhile.
    pub(crate) fn verify_read_failed(&mut self, volume: u16, range: SectorRange) {
        let device = &self.devices[volume];
        if device.state().disk != D::UpToDate {
            self.disk_failed(volume);
        } else if range.end() <= device.size_sectors() {
            self.kept_disk_failed_read(volume, range);
        }
    }

    /// Reads the next block that may be unreadable, or may have recovered.
    pub(crate) fn probe_disk_if_due(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        let size_sectors = device.size_sectors();
        let Some(disk) = &mut device.disk else { return };
        let Some((tag, block)) = disk.unreadable.begin_probe(self.ctx.now, || self.ctx.tag()) else { return };
        let start = block * BLOCK_SECTORS;
        let range = SectorRange::new(start, BLOCK_SECTORS.min(size_sectors - start));
        device.disk_ops.start(tag, DiskOpKind::Probe);
        self.ctx.out.push(Action::Read { tag, volume, range });
    }

    pub(super) fn disk_probe_done(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        self.ctx.out.push(Action::Release { payload: Payload(tag.0) });
        let device = &mut self.devices[volume];
        let minor = device.minor();
        let Some(disk) = &mut device.disk else { return };
        let Some((block, finding)) = disk.unreadable.finish_probe(self.ctx.now, tag, outcome.is_ok()) else {
            return;
        };
        let sector = block * BLOCK_SECTORS;
        if finding == Finding::Recovered {
            return self
                .ctx
                .info(format_args!("drbd{minor}: the block at sector {sector} is readable again"));
        }
        let text = format!(
            "drbd{minor}: I/O error on a disk that stays attached: \
             the block at sector {sector} is unreadable until it is written"
        );
        self.ctx.log(Level::Error, text);
        if disk.options.on_io_error == CALL_HANDLER && disk.unreadable.count() == 1 {
            self.handler_runner().call(Handler::LocalIoError, volume);
        }
    }
}
