//! Steps that issue administrative commands during the workload.

use drbd_engine::event::AdminCommand;
use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::drbd::scenario::Step;
use crate::drbd::world::{VOLUME, World};
use crate::world::S;

/// Demotes the Primary and promotes the other node.
pub const SWAP: Step = Step { name: "swap", run: World::swap };
/// Disconnects one node, sometimes by force.
pub const DISCONNECT: Step = Step { name: "disconnect", run: World::disconnect };
/// Detaches a disk, and sometimes attaches it again.
pub const DETACH: Step = Step { name: "detach", run: World::detach };
/// Pauses the resync on one or both nodes, and sometimes resumes it.
pub const PAUSE_SYNC: Step = Step { name: "pause_sync", run: World::pause_sync };
/// Invalidates one node's data, which starts a full resync.
pub const INVALIDATE: Step = Step { name: "invalidate", run: World::invalidate };

impl World {
    fn swap(&mut self) {
        let Some(node) = self.primary() else { return };
        if !self.demote(node) {
            return;
        }
        if self.rng.chance(30) {
            self.pause();
        }
        if self.may_be_promoted(1 - node) && self.promote(1 - node, false) {
            self.start_work(1 - node);
            self.pause();
        }
    }

    fn disconnect(&mut self) {
        let node = self.rng.below(2) as usize;
        if self.nodes[node].is_up() {
            let force = self.rng.chance(20);
            self.run_command(node, AdminCommand::Disconnect { force });
            self.pause();
        }
    }

    fn detach(&mut self) {
        let node = self.rng.below(2) as usize;
        if self.nodes[node].is_up() {
            self.run_command(node, AdminCommand::Detach { volume: VOLUME });
            self.pause();
            if self.rng.chance(50) && self.nodes[node].is_up() && self.nodes[node].disk_state() == D::Diskless
            {
                self.attach_again(node);
                self.pause();
            }
        }
    }

    fn pause_sync(&mut self) {
        let first = self.rng.below(2) as usize;
        for node in [first, 1 - first] {
            if self.nodes[node].is_up() && self.rng.chance(70) {
                self.run_command(node, AdminCommand::PauseSync { volume: VOLUME, paused: true });
            }
        }
        self.pause();
        if self.rng.chance(50) {
            self.resume_sync();
        }
    }

    /// Invalidates a random node, but only if the other one has all acknowledged writes.
    fn invalidate(&mut self) {
        let victim = self.rng.below(2) as usize;
        let other = 1 - victim;
        let is_whole = self.nodes[other].disk_state() == D::UpToDate
            && self.model.as_ref().is_some_and(|m| m.is_current(other));
        if !is_whole || !self.nodes[victim].is_up() {
            return;
        }
        let by_itself = self.rng.chance(50);
        let answer = if by_itself {
            self.run_command(victim, AdminCommand::Invalidate { volume: VOLUME })
        } else {
            self.run_command(other, AdminCommand::InvalidateRemote { volume: VOLUME })
        };
        // A disconnected peer is not asked, and is overwritten at the next connection.
        let accepted = matches!(answer, Some(Ok(_)));
        self.divergence_known |= accepted;
        if accepted && (by_itself || self.nodes[victim].disk_state() == D::Inconsistent) {
            self.disk_left(victim);
        }
        self.pause();
    }

    /// Tells the model when an invalidated disk reconnects as Inconsistent. The command has given up the
    /// writes that only this disk held, which with protocols A and B includes completed ones. That is so even
    /// if it failed because the node's consent was lost with the connection. `before` is the node's previous
    /// connection state.
    pub(crate) fn follow_invalidation(&mut self, node: usize, before: C) {
        let after = self.nodes[node].connection();
        self.invalidated[node] |= after == C::StartingSyncT;
        if self.invalidated[node]
            && before < C::Connected
            && after >= C::Connected
            && self.nodes[node].disk_state() == D::Inconsistent
            && self.rival.is_none()
            && let Some(model) = &mut self.model
        {
            model.disk_left(node);
        }
    }

    /// Suspends the Primary's I/O, and usually resumes it after a while.
    pub(crate) fn suspend_io(&mut self) {
        let Some(node) = self.primary() else { return };
        self.note(|| "== suspend_io".to_owned());
        self.run_command(node, AdminCommand::SuspendIo);
        let time = self.handler_rng.within(1, 3 * S);
        self.run_for(time);
        if self.handler_rng.chance(60) {
            self.resume_io();
        }
    }

    pub(crate) fn resume_io(&mut self) {
        for node in 0..2 {
            if self.nodes[node].device().is_some_and(|d| d.flags.suspended_user) {
                self.run_command(node, AdminCommand::ResumeIo { volume: VOLUME });
            }
        }
    }
}
