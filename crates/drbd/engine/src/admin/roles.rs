//! Promotion and demotion. Each volume has its own role. Upstream: `drbd_set_role` (drbd_nl.c).

use drbd_api::admin::Refusal;
use drbd_api::code;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{Packet, StateWord};

use crate::admin::refusal::refused;
use crate::admin::role_change::{Demotion, FenceResult, Promotion};
use crate::event::{CommandId, Level};
use crate::metadata::waiters::OnDurable;
use crate::resource::Resource;
use crate::state::State;
use crate::state::pending_change::PendingStateChange;
use crate::time::{Instant, tenths};

/// The role changes that wait for something other than the peer or `fence-peer`.
#[derive(Debug, Default)]
pub(crate) struct RoleChanges {
    demotion: Option<Demotion>,
    /// A promotion that was refused because the peer is Primary, and the time of its retry.
    promotion_retry: Option<(Instant, Promotion)>,
}

impl RoleChanges {
    pub fn is_demoting(&self, volume: u16) -> bool {
        self.demotion.as_ref().is_some_and(|demotion| demotion.volume == volume)
    }

    pub fn has_demotion(&self) -> bool {
        self.demotion.is_some()
    }

    /// Whether a promotion of `volume` waits for its second attempt.
    pub fn retries_promotion(&self, volume: u16) -> bool {
        self.promotion_retry.is_some_and(|(_, promotion)| promotion.volume == volume)
    }

    pub fn retry_deadline(&self) -> Option<Instant> {
        self.promotion_retry.map(|(at, _)| at)
    }
}

/// Whether `fence-peer` can remove the obstacle for which a promotion in state `os` is refused with `error_code`.
fn needs_fencing(os: State, error_code: i32) -> bool {
    error_code == code::PRIMARY_NOP || (error_code == code::NO_UP_TO_DATE_DISK && os.disk == D::Consistent)
}

impl Resource {
    /// Refuses a promotion that neither `fence-peer` nor the retry against a Primary peer can make succeed.
    pub(super) fn check_promotion(&self, volume: u16, force: bool) -> Result<(), Refusal> {
        let os = self.devices[volume].state();
        // The peer demotes one volume after the other, so it may be done when the promotion reaches this one.
        let may_pass = |error_code| {
            matches!(error_code, code::TWO_PRIMARIES | code::OTHER_VOLUME_PEER_PRIMARY)
                || needs_fencing(os, error_code)
        };
        match self.as_primary(os, force, FenceResult::NotRun) {
            Err(error_code) if os.role != Role::Primary && !may_pass(error_code) => Err(refused(error_code)),
            _ => Ok(()),
        }
    }

    pub(super) fn promote(&mut self, promotion: Promotion) {
        let role = self.devices[promotion.volume].state().role;
        if role == Role::Primary {
            return self.ctx.reply(promotion.ticket, Ok(Vec::new()));
        }
        let promotes = self.fencing.is_for_promotion() || self.role_changes.promotion_retry.is_some();
        if self.connection.pending_change.is_some() || self.role_changes.demotion.is_some() || promotes {
            return self.ctx.reply(promotion.ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        if self.connection.is_open() {
            self.connection.ping(&mut self.ctx);
        }
        self.promote_after_fencing(promotion, FenceResult::NotRun);
    }

    /// Retries a promotion that was refused because the peer was Primary, once its delay has passed.
    pub(crate) fn retry_promotion_if_due(&mut self) {
        if let Some((_, promotion)) = self.role_changes.promotion_retry.take_if(|(at, _)| *at <= self.ctx.now)
        {
            self.promote_after_fencing(promotion, FenceResult::NotRun);
        }
    }

    /// Continues a promotion, given what `fence-peer` has achieved so far. Runs that handler if the only
    /// obstacle is that the peer is not outdated, and asks a connected peer for consent.
    pub(crate) fn promote_after_fencing(&mut self, promotion: Promotion, fenced: FenceResult) {
        let Promotion { ticket, volume, .. } = promotion;
        let os = self.devices[volume].state();
        let is_forced = match self.as_primary(os, promotion.force, fenced) {
            Ok((_, is_forced)) => is_forced,
            Err(code::TWO_PRIMARIES) if !promotion.is_retry => {
                let delay = tenths(self.connection.options().ping_timeout_ds + 1);
                let second = Promotion { is_retry: true, ..promotion };
                self.role_changes.promotion_retry = Some((self.ctx.now + delay, second));
                return;
            }
            Err(error_code) => {
                if !needs_fencing(os, error_code) || fenced != FenceResult::NotRun {
                    return self.ctx.reply(ticket, Err(refused(error_code)));
                }
                if !self.fence_for_promotion(promotion) {
                    // The handler is not run for an Inconsistent disk. `--force` overrides that as it does a failure.
                    self.promote_after_fencing(promotion, FenceResult::Failed);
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
            return self.ctx.reply(promotion.ticket, Err(refused(reply)));
        }
        self.promote_now(promotion, FenceResult::NotRun);
        let Self { devices, ctx, connection, .. } = self;
        let device = &devices[promotion.volume];
        if device.state().role != Role::Primary {
            // The promotion failed locally after all, and the peer already considers this node Primary.
            device.send_state(ctx, connection);
        }
    }

    /// Promotes the volume, once the peer has agreed or is not connected.
    fn promote_now(&mut self, Promotion { ticket, volume, force, .. }: Promotion, fenced: FenceResult) {
        let os = self.devices[volume].state();
        let (ns, is_forced) = match self.as_primary(os, force, fenced) {
            Ok(found) => found,
            Err(error_code) => return self.ctx.reply(ticket, Err(refused(error_code))),
        };
        if os.pdsk > ns.pdsk && ns.fences {
            self.ctx.log(Level::Warning, "Forced into split brain situation!");
        }
        self.apply_state_change(volume, ns);
        if is_forced {
            self.ctx.log(Level::Warning, "Forced to consider local data as UpToDate!");
        }
        let device = &mut self.devices[volume];
        let alone = device.state().conn < C::Connected || device.state().pdsk <= D::Failed;
        let needs_new_generation = device.disk.as_ref().is_some_and(|d| d.uuids.needs_new_generation());
        if is_forced || (alone && needs_new_generation) {
            self.uuid_rotator().new_current_generation(volume);
        } else if let Some(disk) = &mut device.disk {
            let current = disk.uuids.current();
            disk.uuids.set_current(current, Role::Primary);
            disk.mark_dirty();
        }
        let Self { devices, ctx, connection, .. } = self;
        if connection.is_open() {
            let device = &mut devices[volume];
            if is_forced {
                device.send_uuids(ctx, connection);
            }
            device.send_state(ctx, connection);
        }
        self.connection.keep_my_data();
        self.metadata_writer().when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }

    /// Returns the volume's state after a promotion, and whether that forces its data to UpToDate. A forced
    /// promotion may also declare the peer Outdated.
    fn as_primary(&self, os: State, force: bool, fenced: FenceResult) -> Result<(State, bool), i32> {
        let primaries = self.devices.primaries(&self.connection);
        let is_exchanging_state = self.devices.is_exchanging_state(&self.connection);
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

    pub(super) fn demote(&mut self, ticket: CommandId, volume: u16) {
        let role = self.devices[volume].state().role;
        if role != Role::Primary {
            return self.ctx.reply(ticket, Ok(Vec::new()));
        }
        if self.role_changes.demotion.is_some() {
            return self.ctx.reply(ticket, Err(refused(code::CONCURRENT_STATE_CHANGE)));
        }
        self.role_changes.demotion = Some(Demotion { ticket, volume, flushing: false });
    }

    /// Completes the demotion once no request is in flight and both disks are flushed. Only then may the
    /// superblock drop the Primary flag.
    pub(crate) fn finish_demotion(&mut self) {
        let Some(demotion) = &mut self.role_changes.demotion else { return };
        let volume = demotion.volume;
        if self.devices[volume].requests.is_busy() {
            return;
        }
        if !demotion.flushing {
            demotion.flushing = true;
            self.flusher().begin_flush(volume, None);
        }
        if !self.devices[volume].requests.pending_flushes().is_empty() {
            return;
        }
        let Some(Demotion { ticket, .. }) = self.role_changes.demotion.take() else { return };
        let device = &mut self.devices[volume];
        if let Some(disk) = &mut device.disk {
            let current = disk.uuids.current();
            disk.uuids.set_current(current, Role::Secondary);
            disk.mark_dirty();
        }
        let state = device.state();
        self.apply_state_change(volume, State { role: Role::Secondary, ..state });
        let Self { devices, ctx, connection, .. } = self;
        if connection.is_open() {
            let device = &devices[volume];
            device.send_state(ctx, connection);
        }
        self.metadata_writer().when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }
}
