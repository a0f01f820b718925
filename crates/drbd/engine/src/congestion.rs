//! The `on-congestion` policy for a peer that cannot keep up with application writes.
//!
//! With protocol A a write completes once the socket has accepted it. When the connection is congested,
//! writes wait (`block`), or the peer is only told which blocks it misses until the congestion ends
//! (`pull-ahead`), or the connection is dropped (`disconnect`).
//!
//! Upstream: `maybe_pull_ahead` (drbd_req.c), `got_BarrierAck` (drbd_receiver.c), `do_start_resync`
//! (drbd_worker.c).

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

/// The first protocol version with `P_OUT_OF_SYNC` and the Ahead and Behind states.
const TELLS_WHAT_IS_MISSED: u32 = 96;

/// The delay between the confirmation of the last write in flight and the resync that ends the Ahead state.
const CALM: Duration = Duration::from_secs(1);

/// The retry interval while requests of an earlier resync are still pending.
const POSTPONED: Duration = Duration::from_millis(100);

impl Device {
    /// Returns the name of the congestion threshold that is reached, if any.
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
    /// Pulls ahead or disconnects if the connection is congested. Called before each application write.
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
        // Flushes do not wait for a peer that is Behind.
        self.epochs_moved();
    }

    /// In state Ahead, starts the resync once no write to the peer is in flight.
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

    /// Handles a resync acknowledgement in state Ahead; returns false in any other state.
    ///
    /// The peer now considers the range in sync, but it may have been written here since. So the local bits
    /// stay set, and the peer is told again that the range is out of sync.
    pub(crate) fn is_behind_again(&mut self, volume: u16, ack: BlockAck) -> bool {
        let Self { devices, turn, link, .. } = self;
        let Some(device) = devices.get(&volume).filter(|d| d.state.conn == C::Ahead) else { return false };
        let range = SectorRange::new(ack.sector, u64::from(ack.blksize) / 512);
        if device.disk.as_ref().is_some_and(|disk| disk.bitmap.any_set(range)) {
            link.send(turn, volume, Packet::OutOfSync { sector: ack.sector, blksize: ack.blksize }, None);
        }
        true
    }

    /// Completes the protocol A writes that waited for the data socket's send queue to drain.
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
