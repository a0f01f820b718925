//! Fencing: a node that continues without its peer must keep the peer from becoming Primary. This module
//! applies the `fencing` policy, runs the `fence-peer` handler and interprets its exit status.
//!
//! Upstream: `conn_try_outdate_peer`, `highest_fencing_policy`, `drbd_set_role` (drbd_nl.c), `enum
//! drbd_peer_state`.

use drbd_api::code;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::admin::refusal::refused;
use crate::admin::role_change::{FenceReason, FenceResult, Promotion};
use crate::admin::running_handlers::Continuation;
use crate::connection::Connection;
use crate::device::Device;
use crate::devices::Devices;
use crate::event::{CommandId, Level};
use crate::handlers::Handler;
use crate::metadata::waiters::OnDurable;
use crate::resource::Resource;
use crate::state::State;
use crate::time::Instant;

/// The policy `fencing dont-care` (`FP_DONT_CARE`).
pub const DONT_CARE: u32 = 0;

/// The policy `fencing resource-and-stonith` (`FP_STONITH`).
pub const STONITH: u32 = 2;

/// The exit statuses of the `fence-peer` handler.
mod peer_state {
    /// The peer's disk is Inconsistent or worse.
    pub const INCONSISTENT: u8 = 3;
    /// The peer's disk is now Outdated.
    pub const OUTDATED: u8 = 4;
    /// The peer is unreachable.
    pub const DOWN: u8 = 5;
    /// The peer is Primary and cannot be outdated.
    pub const PRIMARY: u8 = 6;
    /// The peer was powered off (STONITH).
    pub const FENCING: u8 = 7;
}

impl Device {
    /// Returns the disk's `fencing` policy, or `dont-care` without a disk.
    pub(crate) fn fencing(&self) -> u32 {
        self.disk.as_ref().map_or(DONT_CARE, |disk| disk.options.fencing)
    }
}

/// What the fencing of the peer waits for.
#[derive(Debug, Default)]
pub(crate) struct Fencing {
    /// Until when another Primary that has closed the connection may return without being fenced.
    pub(super) restart_grace_until: Option<Instant>,
    is_for_promotion: bool,
}

impl Fencing {
    /// Whether a promotion waits for the `fence-peer` handler to exit.
    pub fn is_for_promotion(&self) -> bool {
        self.is_for_promotion
    }

    /// The end of the grace period. A state exchange postpones it, because the UUIDs must not change after the peer
    /// has received them.
    pub fn restart_grace_deadline(&self, devices: &Devices, connection: &Connection) -> Option<Instant> {
        self.restart_grace_until.filter(|_| !devices.is_exchanging_state(connection))
    }
}

impl Resource {
    /// Returns the strictest `fencing` policy among the volumes whose disk is Consistent or better, or `None`
    /// if there is no such volume.
    fn highest_fencing(&self) -> Option<u32> {
        let consistent = self.devices.iter().filter(|d| d.disk.is_some() && d.state().disk >= D::Consistent);
        consistent.map(Device::fencing).max()
    }

    fn is_peer_outdated(&self) -> bool {
        self.devices.iter().all(|d| d.state().pdsk <= D::Outdated)
    }

    /// Runs `fence-peer` if this node is Primary and the lost peer's disk state is unknown
    /// (`conn_disconnect`).
    pub(crate) fn fence_lost_peer(&mut self) {
        let unknown = self.devices.iter().any(|d| d.state().pdsk >= D::DUnknown);
        if self.devices.role() != Role::Primary || !unknown || self.fencing.restart_grace_until.is_some() {
            return;
        }
        match self.highest_fencing() {
            None => {
                if self.suspension.reasons().fencing {
                    self.ctx.log(Level::Warning, "Not fencing peer, I'm not even Consistent myself.");
                    self.cancel_fencing();
                }
            }
            Some(DONT_CARE) => {}
            Some(_) => {
                let after = Continuation::Fence {
                    connect_count: self.connection.connect_count(),
                    reason: FenceReason::ConnectionLoss,
                };
                self.handler_runner().call_then(Handler::FencePeer, None, after);
            }
        }
    }

    /// Runs `fence-peer` for a promotion. Returns true if the promotion now waits for the handler.
    pub(super) fn fence_for_promotion(&mut self, promotion: Promotion) -> bool {
        if self.fencing.is_for_promotion {
            return false;
        }
        match self.highest_fencing() {
            None => {
                self.ctx.log(Level::Warning, "Not fencing peer, I'm not even Consistent myself.");
                false
            }
            Some(DONT_CARE) => false,
            Some(_) => {
                let reason = FenceReason::Promotion(promotion);
                let after = Continuation::Fence { connect_count: self.connection.connect_count(), reason };
                self.fencing.is_for_promotion =
                    self.handler_runner().call_then(Handler::FencePeer, None, after).is_some();
                self.fencing.is_for_promotion
            }
        }
    }

    /// Handles the exit of `fence-peer`, and continues a promotion that waited for it.
    pub(crate) fn fence_handler_exited(&mut self, status: u8, connect_count: u64, reason: FenceReason) {
        let is_fenced = self.apply_fence_status(status, connect_count);
        if let FenceReason::Promotion(promotion) = reason {
            self.fencing.is_for_promotion = false;
            self.promote_after_fencing(
                promotion,
                if is_fenced { FenceResult::Outdated } else { FenceResult::Failed },
            );
        }
    }

    /// Applies the exit status of `fence-peer`, unless the peer has reconnected since. Returns whether the
    /// peer is now outdated.
    fn apply_fence_status(&mut self, status: u8, connect_count: u64) -> bool {
        let is_stonith = self.highest_fencing() == Some(STONITH);
        let is_current = self.devices.iter().any(|d| d.state().disk == D::UpToDate);
        let outdate = |state: State| State { pdsk: D::Outdated, ..state };
        type Change = fn(State) -> State;
        let (text, change): (_, Change) = match status {
            peer_state::INCONSISTENT => {
                ("peer is inconsistent or worse", |state| State { pdsk: D::Inconsistent, ..state })
            }
            peer_state::OUTDATED => ("peer was fenced", outdate),
            peer_state::DOWN if is_current => ("peer is unreachable, assumed to be dead", outdate),
            peer_state::DOWN => {
                ("peer unreachable, doing nothing since disk != UpToDate", |state: State| state)
            }
            peer_state::PRIMARY => {
                self.ctx.log(Level::Warning, "Peer is primary, outdating myself.");
                ("peer is active", |state| State { disk: D::Outdated, ..state })
            }
            peer_state::FENCING => {
                if !is_stonith {
                    self.ctx.log(Level::Error, "fence-peer() = 7 && fencing != Stonith !!!");
                }
                ("peer was stonithed", outdate)
            }
            // A handler may exit without a verdict because the peer has reconnected.
            _ if self.connection.connect_count() != connect_count => {
                self.ctx.info("Ignoring fence-peer exit code");
                return false;
            }
            _ => {
                let text = format!("fence-peer helper broken, returned {status}");
                self.ctx.log(Level::Error, text);
                return false;
            }
        };
        self.ctx.info(format_args!("fence-peer helper returned {status} ({text})"));
        if self.connection.connect_count() != connect_count {
            self.ctx.info("Ignoring fence-peer exit code");
        } else if self.connection.state() < C::WFReportParams {
            self.change_all_volumes(change);
        }
        self.is_peer_outdated()
    }

    /// Applies `change` to all volumes, or to none if it is invalid for any of them.
    fn change_all_volumes(&mut self, change: fn(State) -> State) {
        let primaries = self.devices.primaries(&self.connection);
        let wanted: Vec<_> = self
            .devices
            .iter()
            .map(|d| (d.volume(), d.state(), State::sanitized(change(d.state()))))
            .collect();
        let refusal = wanted.iter().find_map(|&(_, os, ns)| os.check(ns, primaries, false).err());
        if let Some(error_code) = refusal {
            let text = format!("State change failed: ({error_code})");
            return self.ctx.log(Level::Error, text);
        }
        for (volume, _, ns) in wanted {
            self.apply_state_change(volume, ns);
        }
    }

    /// Runs `unfence-peer` on the sync source after a resync, once all volumes are UpToDate on both nodes.
    pub(crate) fn unfence_if_in_sync(&mut self, volume: u16) {
        let fenced = self.devices[volume].fencing() != DONT_CARE;
        let equal =
            self.devices.iter().all(|d| d.state().disk == D::UpToDate && d.state().pdsk == D::UpToDate);
        if fenced && equal {
            self.handler_runner().call_then(Handler::UnfencePeer, None, Continuation::Nothing);
        }
    }

    /// Handles the `outdate` command. It has no effect while Connected, because the data is as current as the
    /// peer's.
    pub(super) fn outdate(&mut self, ticket: CommandId, volume: u16) {
        let os = self.devices[volume].state();
        if os.disk == D::Inconsistent {
            // Upstream refuses this only while disconnected. While connected, the Inconsistent disk would
            // become UpToDate.
            return self.ctx.reply(ticket, Err(refused(code::LOWER_THAN_OUTDATED)));
        }
        let ns = State::sanitized(State { disk: D::Outdated, ..os });
        if ns != os {
            let primaries = self.devices.primaries(&self.connection);
            if let Err(error_code) = os.check(ns, primaries, self.connection.is_exchanging_state()) {
                return self.ctx.reply(ticket, Err(refused(error_code)));
            }
            self.apply_state_change(volume, ns);
        }
        self.metadata_writer().when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }
}
