//! Steps that inject network faults.

use crate::drbd::scenario::Step;
use crate::drbd::world::World;
use crate::world::{MS, S};

/// A simulated network fault that blocks all traffic between the two DRBD nodes for a while.
pub const PARTITION: Step = Step { name: "partition", run: World::partition };
/// A simulated network fault that blocks the traffic between the two DRBD nodes in one direction for a while.
pub const ONE_WAY: Step = Step { name: "one_way", run: World::one_way };
/// A simulated network fault that resets the TCP connections between the two DRBD nodes, so that both notice.
pub const RESET: Step = Step { name: "reset", run: World::reset };
/// A simulated network fault that breaks the DRBD connections so that only one of the two nodes notices.
pub const HALF_OPEN: Step = Step { name: "half_open", run: World::half_open };
/// A simulated network fault in which the next TCP connection attempts between the two DRBD nodes succeed
/// only from the initiator's point of view.
pub const LOST_ACCEPT: Step = Step { name: "lost_accept", run: World::lost_accept };
/// A simulated network fault that delays one of DRBD's two sockets, so that packets on the other socket
/// overtake its packets.
pub const LAG: Step = Step { name: "lag", run: World::lag };

impl World {
    fn cut_for_a_while(&mut self, cut: [bool; 2]) {
        self.cut_network(cut);
        self.pause();
        if self.rng.chance(50) {
            self.run_for(20 * S);
        }
        if self.rng.chance(80) {
            self.heal_network();
        }
    }

    fn partition(&mut self) {
        self.cut_for_a_while([true; 2]);
    }

    fn one_way(&mut self) {
        let silent = self.rng.below(2) as usize;
        self.cut_for_a_while([0, 1].map(|node| node == silent));
    }

    fn reset(&mut self) {
        for _ in 0..self.rng.within(1, 4) {
            self.reset_connections();
            self.pause();
        }
    }

    fn half_open(&mut self) {
        let sees_it = self.rng.below(2) as usize;
        self.break_connections_for(sees_it);
        self.pause();
    }

    fn lost_accept(&mut self) {
        self.lost_accepts = self.rng.within(1, 4) as u32;
        self.reset_connections();
        self.pause();
    }

    fn lag(&mut self) {
        let slow = self.rng.below(2) as usize;
        let delay = self.rng.within(MS, 400 * MS);
        self.note(|| format!("every other connection is slower by {} ms", delay / MS));
        self.lag = [0, 1].map(|parity| if parity == slow { delay } else { 0 });
        self.pause();
        if self.rng.chance(70) {
            self.lag = [0; 2];
        }
    }
}
