//! The `on-congestion` policy for a peer that cannot keep up with application writes.
//!
//! With protocol A a write completes once the socket has accepted it. When the connection is congested,
//! writes wait (`block`), or the peer is only told which blocks it misses until the congestion ends
//! (`pull-ahead`), or the connection is dropped (`disconnect`).
//!
//! Upstream: `maybe_pull_ahead` (drbd_req.c), `got_BarrierAck` (drbd_receiver.c), `do_start_resync`
//! (drbd_worker.c).

use drbd_api::admin::NetOptions;
use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::connection::Connection;
use crate::device::Device;
use crate::event::Level;
use crate::metadata::activity_log::Unit;
use crate::resource::Resource;
use crate::resync::catch_up::CatchUpStep;
use crate::state::State;
use crate::verify::run::is_verifying;

/// `on-congestion block` (`OC_BLOCK`).
pub(crate) const BLOCK: u32 = 0;

/// `on-congestion pull-ahead` (`OC_PULL_AHEAD`).
const PULL_AHEAD: u32 = 1;

/// The first protocol version with `P_OUT_OF_SYNC` and the Ahead and Behind states.
const PROTOCOL_PULL_AHEAD: u32 = 96;

impl Device {
    /// Returns the name of the congestion threshold that is reached, if any.
    fn congestion(&self, connection: &Connection, options: &NetOptions) -> Option<&'static str> {
        let fill = u64::from(options.congestion_fill_sectors);
        if fill != 0 && connection.transfer_log.sectors_of(self.volume()) >= fill {
            return Some("fill");
        }
        // Pages do not count, because a discard of one is a single small packet.
        let extents =
            self.disk.as_ref().map_or(0, |disk| disk.activity_log.active(Unit::Extent).referenced());
        (extents >= options.congestion_extents as usize).then_some("extents")
    }
}

impl Resource {
    /// Pulls ahead or disconnects if the connection is congested. Called before each application write.
    pub(crate) fn check_congestion(&mut self, volume: u16) {
        let options = self.connection.configuration().map(|c| &c.options);
        let Some(options) = options.filter(|options| options.on_congestion != BLOCK) else { return };
        let device = &self.devices[volume];
        let state = device.state();
        let is_established = matches!(state.conn, C::Connected | C::SyncSource | C::PausedSyncS);
        let is_mirrored = (is_established || is_verifying(state.conn))
            && state.replicates()
            && self.connection.is_open()
            && self.connection.agreed().protocol >= PROTOCOL_PULL_AHEAD;
        if !is_mirrored || state.disk != D::UpToDate {
            return;
        }
        let Some(threshold) = device.congestion(&self.connection, options) else { return };
        let pulls_ahead = options.on_congestion == PULL_AHEAD;
        self.ctx.info(format_args!("Congestion-{threshold} threshold reached"));
        if !pulls_ahead {
            return self.go_standalone();
        }
        self.connection.flush_epoch(&mut self.ctx);
        self.apply_state_change(volume, State { conn: C::Ahead, ..state });
        // Flushes do not wait for a peer that is Behind.
        self.flusher().finish_settled_flushes();
    }

    /// In state Ahead, starts the resync once no write to the peer is in flight.
    pub(crate) fn catch_up_if_due(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        let is_drained =
            self.connection.transfer_log.sectors_of(volume) == 0 && !device.resync_setup.awaits_handler();
        match device.catch_up.poll(
            self.ctx.now,
            device.state().conn,
            is_drained,
            device.peer_reads.count() != 0,
        ) {
            CatchUpStep::Wait => {}
            CatchUpStep::Postponed => self.ctx.log(Level::Warning, "postponing start_resync ..."),
            CatchUpStep::StartResync => self.begin_resync(volume, C::SyncSource),
        }
    }
}
