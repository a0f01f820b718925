//! Promotion and demotion. Each volume has its own role. Upstream: `drbd_set_role` (drbd_nl.c).

use drbd_api::code;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{Packet, StateWord};

use crate::admin::refusal::refused;
use crate::admin::role_change::{Demotion, FenceResult, Promotion};
use crate::event::{CommandId, Level};
use crate::resource::{OnDurable, Resource};
use crate::state::pending_change::PendingStateChange;
use crate::state::{Primaries, State};
use crate::time::tenths;

/// Returns the highest of `least` and `roles`, in the order Unknown, Secondary, Primary.
fn highest(least: Role, roles: impl Iterator<Item = Role>) -> Role {
    let rank = |role: &Role| [Role::Unknown, Role::Secondary, Role::Primary].iter().position(|r| r == role);
    roles.chain([least]).max_by_key(rank).unwrap_or(least)
}

impl Resource {
    /// Returns Primary if any local volume is Primary, and otherwise Secondary (`conn_highest_role`).
    pub fn role(&self) -> Role {
        highest(Role::Secondary, self.devices.values().map(|device| device.state().role))
    }

    /// Returns the highest role among the peer's volumes (`conn_highest_peer`).
    pub(crate) fn peer_role(&self) -> Role {
        highest(Role::Unknown, self.devices.values().map(|device| device.state().peer))
    }

    /// Returns the resource-wide facts that a state check needs to detect two Primaries.
    pub(crate) fn primaries(&self) -> Primaries {
        Primaries { two_allowed: self.connection.two_primaries(), peer_role: self.peer_role() }
    }

    /// Whether a demotion of `volume` is in progress.
    pub(crate) fn is_demoting(&self, volume: u16) -> bool {
        self.demoting.as_ref().is_some_and(|demotion| demotion.volume == volume)
    }

    pub(crate) fn promote(&mut self, promotion: Promotion) {
        let Some(role) = self.devices.get(&promotion.volume).map(|d| d.state().role) else { return };
        if role == Role::Primary {
            return self.reply(promotion.ticket, Ok(Vec::new()));
        }
        let promotes = self.promoting || self.promotion_retry.is_some();
        if self.connection.pending_change.is_some() || self.demoting.is_some() || promotes {
            return self.reply(promotion.ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        if self.connection.is_open() {
            self.ping();
        }
        self.promote_after_fencing(promotion, FenceResult::NotRun);
    }

    /// Retries a promotion that was refused because the peer was Primary, once its delay has passed.
    pub(crate) fn retry_promotion_if_due(&mut self) {
        if let Some((_, promotion)) = self.promotion_retry.take_if(|(at, _)| *at <= self.ctx.now) {
            self.promote_after_fencing(promotion, FenceResult::NotRun);
        }
    }

    /// Continues a promotion, given what `fence-peer` has achieved so far. Runs that handler if the only
    /// obstacle is that the peer is not outdated, and asks a connected peer for consent.
    pub(crate) fn promote_after_fencing(&mut self, promotion: Promotion, fenced: FenceResult) {
        let Promotion { ticket, volume, .. } = promotion;
        let Some(os) = self.devices.get(&volume).map(|d| d.state()) else { return };
        let is_forced = match self.as_primary(os, promotion.force, fenced) {
            Ok((_, is_forced)) => is_forced,
            Err(code::TWO_PRIMARIES) if !promotion.is_retry => {
                let delay = tenths(self.connection.options().ping_timeout_ds + 1);
                let second = Promotion { is_retry: true, ..promotion };
                self.promotion_retry = Some((self.ctx.now + delay, second));
                return;
            }
            Err(error_code) => {
                let is_consistent = os.disk == D::Consistent;
                let needs_fencing = error_code == code::PRIMARY_NOP
                    || (error_code == code::NO_UP_TO_DATE_DISK && is_consistent);
                if !(needs_fencing && fenced == FenceResult::NotRun && self.fence_for_promotion(promotion)) {
                    self.reply(ticket, Err(refused(error_code)));
                }
                return;
            }
        };
        if !(self.connection.is_open() && os.conn >= C::Connected) {
            return self.promote_now(promotion, fenced);
        }
        let mut mask = StateWord(3);
        let mut val = StateWord(u32::from(Role::Primary.0));
        if is_forced {
            mask.0 |= 15 << 9;
            val.0 |= u32::from(D::UpToDate.0) << 9;
        }
        self.connection.send(&mut self.ctx, volume, Packet::StateChgReq { mask, val }, None);
        self.connection.pending_change = Some(PendingStateChange::Primary(promotion));
    }

    /// Handles the peer's reply to a promotion request.
    pub(crate) fn promotion_reply_received(&mut self, promotion: Promotion, reply: i32) {
        if reply < code::SUCCESS {
            return self.reply(promotion.ticket, Err(refused(reply)));
        }
        self.promote_now(promotion, FenceResult::NotRun);
        let Self { devices, ctx, connection, .. } = self;
        if let Some(device) = devices.get(&promotion.volume).filter(|d| d.state().role != Role::Primary) {
            // The promotion failed locally after all, and the peer already considers this node Primary.
            device.send_state(ctx, connection);
        }
    }

    /// Promotes the volume, once the peer has agreed or is not connected.
    fn promote_now(&mut self, Promotion { ticket, volume, force, .. }: Promotion, fenced: FenceResult) {
        let Some(os) = self.devices.get(&volume).map(|d| d.state()) else { return };
        let (ns, is_forced) = match self.as_primary(os, force, fenced) {
            Ok(found) => found,
            Err(error_code) => return self.reply(ticket, Err(refused(error_code))),
        };
        if os.pdsk > ns.pdsk && ns.fences {
            self.ctx.log(Level::Warning, "Forced into split brain situation!");
        }
        self.transition(volume, ns);
        if is_forced {
            self.ctx.log(Level::Warning, "Forced to consider local data as UpToDate!");
        }
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let alone = device.state().conn < C::Connected || device.state().pdsk <= D::Failed;
        let needs_new_generation = device.disk.as_ref().is_some_and(|d| d.uuids.needs_new_generation());
        if is_forced || (alone && needs_new_generation) {
            self.new_current_generation(volume);
        } else if let Some(disk) = &mut device.disk {
            let current = disk.uuids.current();
            disk.uuids.set_current(current, Role::Primary);
            disk.mark_dirty();
        }
        let Self { devices, ctx, connection, .. } = self;
        if let Some(device) = devices.get_mut(&volume).filter(|_| connection.is_open()) {
            if is_forced {
                device.send_uuids(ctx, connection);
            }
            device.send_state(ctx, connection);
        }
        self.connection.keep_my_data();
        self.when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }

    /// Returns the volume's state after a promotion, and whether that forces its data to UpToDate. A forced
    /// promotion may also declare the peer Outdated.
    fn as_primary(&self, os: State, force: bool, fenced: FenceResult) -> Result<(State, bool), i32> {
        let (primaries, is_exchanging_state) = (self.primaries(), self.is_exchanging_state());
        let check = |wanted: State| os.check(State::sanitized(wanted), primaries, is_exchanging_state);
        let mut wanted = State { role: Role::Primary, ..os };
        if fenced == FenceResult::Outdated && os.disk == D::Consistent {
            wanted.disk = D::UpToDate;
        }
        let mut outcome = check(wanted);
        let may_declare = force && os.disk >= D::Inconsistent && os.disk < D::UpToDate;
        let is_forced = may_declare && outcome == Err(code::NO_UP_TO_DATE_DISK);
        if is_forced {
            wanted.disk = D::UpToDate;
            outcome = check(wanted);
        }
        if outcome == Err(code::PRIMARY_NOP) && force && fenced == FenceResult::Failed {
            wanted.pdsk = D::Outdated;
            outcome = check(wanted);
        }
        outcome.map(|()| (State::sanitized(wanted), is_forced))
    }

    pub(crate) fn demote(&mut self, ticket: CommandId, volume: u16) {
        let Some(role) = self.devices.get(&volume).map(|d| d.state().role) else { return };
        if role != Role::Primary {
            return self.reply(ticket, Ok(Vec::new()));
        }
        if self.demoting.is_some() {
            return self.reply(ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        self.demoting = Some(Demotion { ticket, volume, flushing: false });
    }

    /// Completes the demotion once no request is in flight and both disks are flushed. Only then may the
    /// superblock drop the Primary flag.
    pub(crate) fn finish_demotion(&mut self) {
        let Some(demotion) = &mut self.demoting else { return };
        let volume = demotion.volume;
        if self.devices.get(&volume).is_some_and(|d| d.requests.is_busy()) {
            return;
        }
        if !demotion.flushing {
            demotion.flushing = true;
            self.begin_flush(volume, None);
        }
        if self.devices.get(&volume).is_some_and(|d| !d.requests.pending_flushes().is_empty()) {
            return;
        }
        let Some(Demotion { ticket, .. }) = self.demoting.take() else { return };
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if let Some(disk) = &mut device.disk {
            let current = disk.uuids.current();
            disk.uuids.set_current(current, Role::Secondary);
            disk.mark_dirty();
        }
        let state = device.state();
        self.transition(volume, State { role: Role::Secondary, ..state });
        let Self { devices, ctx, connection, .. } = self;
        if let Some(device) = devices.get(&volume).filter(|_| connection.is_open()) {
            device.send_state(ctx, connection);
        }
        self.when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }
}
