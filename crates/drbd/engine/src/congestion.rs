//! A peer that is slower than the front: `on-congestion`.
//!
//! With protocol A a write is complete when it is on its way. Where the way is full, the front waits (`block`), or the peer
//! is only told what it misses until the way is free again (`pull-ahead`), or it is left (`disconnect`).
//! Upstream: `maybe_pull_ahead` (drbd_req.c), `got_BarrierAck` (drbd_receiver.c), `do_start_resync` (drbd_worker.c).

use std::time::Duration;

use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{BlockAck, Packet};
use units::SectorRange;

use crate::admin::NetOptions;
use crate::device::{Device, Leg};
use crate::event::{Level, Tag};
use crate::link::Link;
use crate::resource::Resource;
use crate::state::State;
use crate::verify::is_verifying;

/// `on-congestion block` (`OC_BLOCK`).
pub(crate) const BLOCK: u32 = 0;

/// `on-congestion pull-ahead` (`OC_PULL_AHEAD`).
const PULL_AHEAD: u32 = 1;

/// From this protocol on a peer can be told what it misses.
const TELLS_WHAT_IS_MISSED: u32 = 96;

/// Time between the last write that was on its way and the resync.
const CALM: Duration = Duration::from_secs(1);

/// Time until the next look whether an earlier resync is over.
const POSTPONED: Duration = Duration::from_millis(100);

impl Device {
    /// Which threshold is reached, if one is.
    fn congestion(&self, link: &Link, options: &NetOptions) -> Option<&'static str> {
        let fill = u64::from(options.congestion_fill_sectors);
        if fill != 0 && link.log.sectors_of(self.volume) >= fill {
            return Some("fill");
        }
        let extents = self.disk.as_ref().map_or(0, |disk| disk.hot.referenced());
        (extents >= options.congestion_extents as usize).then_some("extents")
    }
}

impl Resource {
    /// A change of the front begins: whether the peer still gets it.
    pub(crate) fn relieve_congestion(&mut self, volume: u16) {
        let options = self.link.configuration.as_ref().map(|c| &c.options);
        let Some(options) = options.filter(|options| options.on_congestion != BLOCK) else { return };
        let Some(device) = self.devices.get(&volume) else { return };
        let state = device.state;
        let has_met = matches!(state.conn, C::Connected | C::SyncSource | C::PausedSyncS);
        let is_mirrored = (has_met || is_verifying(state.conn))
            && state.replicates()
            && self.link.is_open()
            && self.link.agreed.protocol >= TELLS_WHAT_IS_MISSED;
        if !is_mirrored || state.disk != D::UpToDate {
            return;
        }
        let Some(what) = device.congestion(&self.link, options) else { return };
        let pulls_ahead = options.on_congestion == PULL_AHEAD;
        self.turn.info(format_args!("Congestion-{what} threshold reached"));
        if !pulls_ahead {
            return self.stand_alone();
        }
        self.link.close_epoch(&mut self.turn);
        self.transition(volume, State { conn: C::Ahead, ..state });
        // Flushes do not wait for a peer that is behind.
        self.epochs_moved();
    }

    /// The peer gets what it missed, once nothing is on its way to it any more.
    pub(crate) fn catch_up_if_due(&mut self, volume: u16) {
        let now = self.turn.now;
        let is_free = self.link.log.sectors_of(volume) == 0;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.state.conn != C::Ahead {
            device.catch_up_at = None;
            return;
        }
        match device.catch_up_at {
            None if is_free && device.asked_handler.is_none() => device.catch_up_at = Some(now + CALM),
            Some(at) if at <= now && (device.resync_unanswered > 0 || !device.peer_reads.is_empty()) => {
                device.catch_up_at = Some(now + POSTPONED);
                self.turn.log(Level::Warning, "postponing start_resync ...");
            }
            Some(at) if at <= now => {
                device.catch_up_at = None;
                self.begin_resync(volume, C::SyncSource);
            }
            _ => {}
        }
    }

    /// The peer has written something, and counts it as equal. Ahead of it we may have written there since: it is told so
    /// again, and our bits stay. False: we are not ahead.
    pub(crate) fn is_behind_again(&mut self, volume: u16, ack: BlockAck) -> bool {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get(&volume).filter(|d| d.state.conn == C::Ahead) else { return false };
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        if device.disk.as_ref().is_some_and(|disk| disk.bitmap.any_set(range)) {
            link.send(turn, volume, Packet::OutOfSync { sector: ack.sector, blksize: ack.blksize }, None);
        }
        true
    }

    /// The data socket has taken everything: writes that are complete when they are on their way (protocol A) are.
    pub(crate) fn handed_over(&mut self) {
        for volume in self.volumes() {
            let Some(device) = self.devices.get_mut(&volume) else { continue };
            let mut sent: Vec<Tag> = Vec::new();
            for (&tag, part) in device.parts.iter_mut().filter(|(_, part)| part.remote == Leg::Queued) {
                part.remote = Leg::Done;
                sent.push(tag);
            }
            for tag in sent {
                self.part_progressed(volume, tag);
            }
        }
    }
}
