//! The time that one of two Primaries gives the other's daemon to restart, before it fences that node.
//!
//! A node that has lost its power or its link closes no socket. One that does is probably alive, and fencing it would
//! stop its applications. I/O is suspended meanwhile under either fencing policy, so the delay lets no data diverge.
//! (Upstream has no daemon that could restart, and runs the handler at once.)

use std::time::Duration;

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::Features;

use crate::admin::fencing::DONT_CARE;
use crate::resource::Resource;
use crate::state::suspended::WriteLease;

/// The default `ping-int`: a peer that has closed its sockets is fenced no later than an idle one that went silent.
const RESTART_GRACE: Duration = Duration::from_secs(10);

impl Resource {
    /// Suspends I/O and delays `fence-peer`, if the connection is ending because another Primary has closed it.
    pub(crate) fn begin_restart_grace(&mut self, why: C) {
        let are_both_primary =
            self.devices.role() == Role::Primary && self.devices.peer_role() == Role::Primary;
        let fences = self.devices.iter().any(|device| device.fencing() != DONT_CARE);
        let is_current = self.devices.iter().all(|device| device.state().disk == D::UpToDate);
        // Without this feature, a crashed Primary cannot connect to a Primary that has kept its UUID (rule 41).
        let can_return = self.connection.agreed().features & Features::WSAME != 0;
        let is_staying = !self.role_changes.has_demotion();
        if why == C::BrokenPipe && are_both_primary && fences && is_current && can_return && is_staying {
            let seconds = RESTART_GRACE.as_secs();
            self.ctx.info(format_args!(
                "the other Primary has closed the connection; waiting {seconds} s for it"
            ));
            self.fencing.restart_grace_until = Some(self.ctx.now + RESTART_GRACE);
            self.suspend_for_fencing();
        }
    }

    /// Cuts the grace period short if `renewed` ends a lapse of the write lease. The cluster has then lost a member, and
    /// has dealt with it.
    pub(crate) fn note_write_lease(&mut self, renewed: WriteLease) {
        let now = self.ctx.now;
        if !self.suspension.lease().allows(now) && renewed.allows(now) {
            self.fencing.restart_grace_until = self.fencing.restart_grace_until.map(|until| until.min(now));
        }
    }

    /// Ends the grace period if the peer is back. Applies the fencing policy if the time is up, or if I/O has been
    /// resumed without the peer.
    pub(crate) fn end_restart_grace_if_due(&mut self) {
        let Some(until) = self.fencing.restart_grace_deadline(&self.devices, &self.connection) else {
            return;
        };
        if self.connection.state() >= C::Connected {
            self.fencing.restart_grace_until = None;
        } else if until <= self.ctx.now || !self.suspension.reasons().fencing {
            self.fencing.restart_grace_until = None;
            if !self.devices.uses_stonith() {
                self.resume_unfenced();
            }
            self.fence_lost_peer();
        }
    }
}
