//! The simulated administrator, who knows which node has the current data and uses that to promote, repair
//! and resolve split brains.

use drbd_api::code;
use drbd_engine::event::AdminCommand;
use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::drbd::node::Node;
use crate::drbd::world::{VOLUME, World};
use crate::world::{MS, S};

impl World {
    pub(crate) fn random_time(&mut self) -> u64 {
        match self.rng.below(3) {
            0 => self.rng.within(1, 20 * MS),
            1 => self.rng.within(MS, S),
            _ => self.rng.within(MS, 8 * S),
        }
    }

    /// Runs the simulation for a random time of up to 8 seconds.
    pub(crate) fn pause(&mut self) {
        let time = self.random_time();
        self.run_for(time);
    }

    /// Returns the simulated time in nanoseconds that two healthy DRBD nodes may take to connect and resync.
    pub(crate) fn sync_timeout(&self) -> u64 {
        self.plan.sync_timeout().as_nanos() as u64
    }

    pub(crate) fn primary(&self) -> Option<usize> {
        (0..2).find(|&n| self.nodes[n].is_primary())
    }

    /// Whether `node` may safely be promoted: there is no Primary, and the node has all acknowledged writes.
    pub(crate) fn may_be_promoted(&self, node: usize) -> bool {
        self.primary().is_none()
            && self.nodes[node].disk_state() == D::UpToDate
            && self.model.as_ref().is_none_or(|m| m.is_current(node))
            && self.rival.as_ref().is_none_or(|(rival, _)| *rival != node)
    }

    /// Starts the simulated application on the Primary. If there is no Primary, first promotes a node that
    /// has all acknowledged writes.
    pub(crate) fn ensure_primary(&mut self) {
        if let Some(node) = self.primary() {
            return self.start_work(node);
        }
        let first = self.rng.below(2) as usize;
        for node in [first, 1 - first] {
            if self.may_be_promoted(node) && self.promote(node, false) {
                return self.start_work(node);
            }
        }
    }

    pub(crate) fn resume_sync(&mut self) {
        for node in 0..2 {
            if self.nodes[node].device().is_some_and(|d| d.flags.resync_paused_by_user) {
                self.run_command(node, AdminCommand::PauseSync { volume: VOLUME, paused: false });
            }
        }
    }

    /// Heals the network, restarts stopped nodes, attaches missing disks, resumes I/O and resyncs, and
    /// reconnects.
    pub(crate) fn repair(&mut self) {
        self.heal_network();
        let first = self.rng.below(2) as usize;
        for node in [first, 1 - first] {
            if !self.nodes[node].is_up() {
                self.up(node);
            } else if self.nodes[node].disk_state() == D::Diskless {
                self.attach_again(node);
            }
        }
        self.run_for(S);
        self.resume_sync();
        self.resume_io();
        self.reconnect();
        if self.rng.chance(50) {
            self.run_until(self.sync_timeout(), |w| w.was_in_sync);
        } else {
            self.pause();
        }
    }

    /// Reattaches a simulated node's detached disk, demoting a Primary where a careful administrator would.
    ///
    /// A Primary that lost first its disk and then the other Primary would continue from stale data, so it is
    /// demoted first. A Primary is also demoted if it refuses the disk for lacking the UUID that applications
    /// have seen, because a disk that failed before recording that UUID will never have it.
    pub(crate) fn attach_again(&mut self, node: usize) {
        let n = &self.nodes[node];
        let goes_on_alone = n.is_primary() && n.connection() < C::Connected;
        let is_old = self.plan.net.allow_two_primaries
            && self.model.as_ref().is_some_and(|model| !model.is_current(node));
        if goes_on_alone && is_old && !self.demote(node) {
            return;
        }
        let answer = self.attach(node);
        self.run_until(60 * S, |w| w.nodes[node].disk_state() != D::Negotiating);
        let refused = matches!(answer, Some(Err(refusal)) if refusal.code == code::DATA_NOT_CURRENT);
        // The attach also fails if the nodes cannot agree on the disk's state.
        let in_vain = refused || self.nodes[node].disk_state() == D::Diskless;
        // A Primary without UpToDate data blocks every disk that returns.
        let in_the_way = |n: &Node| n.is_primary() && n.disk_state() < D::UpToDate;
        let Some(dataless_primary) = (0..2).find(|&n| in_vain && in_the_way(&self.nodes[n])) else { return };
        if self.demote(dataless_primary) {
            self.attach(node);
        }
    }

    /// Reconnects the StandAlone nodes. After a split brain, the node without the current data discards its
    /// changes.
    pub(crate) fn reconnect(&mut self) {
        let alone = |n: usize, w: &Self| w.nodes[n].is_up() && w.nodes[n].connection() == C::StandAlone;
        for node in 0..2 {
            if !alone(node, self) || !self.nodes[node].is_primary() {
                continue;
            }
            match self.nodes[node].disk_state() {
                // Demote a diskless Primary whose peer has only older data.
                D::Diskless => {
                    self.demote(node);
                    // A double fault: the writes that only the lost disk held are lost with it.
                    if let Some(model) = &mut self.model {
                        model.keep_only(1 - node);
                    }
                }
                // The age of this disk's data is unknown, and a Primary cannot become a sync target.
                D::Inconsistent | D::Consistent | D::Outdated => {
                    self.demote(node);
                }
                _ => {}
            }
        }
        let split = self.nodes.iter().any(|n| n.split_brain);
        if !split {
            for node in 0..2 {
                if alone(node, self) {
                    self.connect(node, false);
                }
            }
            return;
        }
        if self.nodes.iter().any(|n| n.generations == 0) {
            let generations = self.nodes.each_ref().map(|n| n.generations);
            return self
                .expect(Err(("a_split_brain_has_two_sides", format!("new generations: {generations:?}"))));
        }
        self.run_until(60 * S, |w| alone(0, w) || alone(1, w));
        let loses = |n: usize, w: &Self| w.model.as_ref().is_some_and(|m| !m.is_current(n));
        let victim = if loses(0, self) {
            0
        } else if loses(1, self) {
            1
        } else {
            1 - self.primary().unwrap_or(0)
        };
        self.note(|| format!("node {victim} gives up its data"));
        for node in 0..2 {
            self.run_command(node, AdminCommand::Disconnect { force: true });
        }
        if self.nodes[victim].is_primary() {
            self.demote(victim);
        }
        for node in 0..2 {
            // A disk that was attached while connected was rejected because of the split brain.
            if self.nodes[node].disk_state() == D::Diskless {
                self.attach(node);
            }
        }
        for node in 0..2 {
            self.connect(node, node == victim);
        }
    }
}
