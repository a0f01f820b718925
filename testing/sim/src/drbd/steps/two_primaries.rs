//! A step that runs the pair in dual-primary mode.

use drbd_engine::event::AdminCommand;
use drbd_format::names::ConnectionState as C;

use crate::drbd::scenario::Step;
use crate::drbd::world::{VOLUME, World};

/// A step of the DRBD simulation that runs application I/O on two connected Primaries, sometimes with a
/// fault.
pub const TWO_PRIMARIES: Step = Step { name: "two_primaries", run: World::two_primaries };

impl World {
    /// Promotes the second node and lets both write to the same ranges. Sometimes a node, a disk or the
    /// connection is lost meanwhile. If the nodes are connected at the end, one may be demoted.
    fn two_primaries(&mut self) {
        let Some(node) = (0..2).find(|&n| self.nodes[n].is_primary()) else { return };
        let other = 1 - node;
        let may = self.was_in_sync && self.rival.is_none() && !self.is_cut();
        if !may || !(self.nodes[other].is_primary() || self.promote(other, false)) {
            return;
        }
        self.start_work(node);
        self.start_work(other);
        self.pause();
        let victim = self.rng.below(2) as usize;
        match self.rng.below(12) {
            0..6 => self.pause(),
            6 => self.reset_connections(),
            7 => {
                self.cut_network([true; 2]);
                self.pause();
                self.heal_network();
            }
            8 => self.power_cut(victim),
            9 => self.kill_daemon(victim),
            10 => {
                self.run_command(victim, AdminCommand::Detach { volume: VOLUME });
            }
            _ => {
                self.run_command(victim, AdminCommand::Disconnect { force: false });
            }
        }
        self.pause();
        let together = self.nodes.iter().all(|n| n.connection() >= C::Connected);
        if together && self.rng.chance(70) {
            self.demote(victim);
        }
    }
}
