//! What breaks. A fault strikes when a brick has served a call and not yet answered it, most often one that has changed its disk.

use std::ops::Range;

use super::history::{Id, Key, View};
use super::mount::DIRECTORIES;
use super::world::{Connection, Effect, Event, TO_BRICK, TO_CLIENT, World};

/// Calls that change nothing are hit so many times less often.
const READ_PERIODS: u64 = 8;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// One client loses one brick.
    Disconnect,
    KillClient,
    /// Between any two of its system calls.
    KillBrick,
    /// Of one brick, or of all at once.
    PowerCut,
}

impl Fault {
    pub const ALL: [Self; 4] = [Self::Disconnect, Self::KillClient, Self::KillBrick, Self::PowerCut];
}

/// A scripted fault. It is given each call's line of the trace, its brick and its changes to the disk, and tells when it has struck.
pub type Ambush = Box<dyn FnMut(&mut World, &str, usize, Range<usize>) -> bool + Send>;

impl World {
    /// Perhaps breaks something. The call that came by `connection` has made `changes` to its brick's disk.
    pub fn strike(&mut self, connection: usize, changes: Range<usize>) {
        let period = self.shape.fault_period * if changes.is_empty() { READ_PERIODS } else { 1 };
        if !self.is_stormy || self.shape.faults.is_empty() || self.rng.below(period) != 0 {
            return;
        }
        self.had_fault = true;
        let Connection { client, brick: serving, .. } = self.connections[connection];
        let brick =
            if self.rng.chance(50) { serving } else { self.rng.below(self.servers.len() as u64) as usize };
        match self.rng.pick(&self.shape.faults) {
            Fault::Disconnect => self.disconnect(client, brick),
            Fault::KillClient => self.kill_client(client),
            Fault::KillBrick => {
                self.kill_brick(brick);
                if brick == serving {
                    self.interrupt(brick, changes);
                }
            }
            Fault::PowerCut if self.rng.chance(20) => {
                (0..self.servers.len()).for_each(|brick| self.cut_power(brick))
            }
            Fault::PowerCut => self.cut_power(brick),
        }
    }

    /// Whether an inode may have lost its good copies to a removal while a stale one was left.
    pub fn is_remnant(&self, inode: Id) -> bool {
        self.had_fault
            && self.shape.replicas() > 1
            && self.history.is_condemned(inode)
            && self.has_lost_copy(inode)
    }

    /// Whether a register may have an outdated value for that reason. The victim of an interrupted rename may get a former name.
    pub fn may_come_back(&self, key: Key, value: Id) -> bool {
        self.is_remnant(key.inode())
            || matches!(key, Key::Name(..)) && self.is_remnant(value) && self.history.is_half_replaced(value)
    }

    /// Whether the only copy that no changelog blames may be gone, so that nothing can be healed from it.
    pub fn may_lack_source(&self, inode: Id) -> bool {
        self.is_remnant(inode)
            || self.shape.replicas() > 2
                && self.uncreated.contains(&inode)
                && self.history.is_creation_exposed(inode)
    }

    /// Whether a brick may lack a name that is one of several directories': a healer replaces one by another in two steps.
    pub fn may_be_half_healed(&self, key: Key, view: View) -> bool {
        self.had_fault
            && self.shape.replicas() > 1
            && matches!(key, Key::Name(_, name) if DIRECTORIES.contains(&name))
            && self.history.possible(key, view).len() > 1
    }

    pub fn disconnect(&mut self, client: usize, brick: usize) {
        let Some(connection) = self.links[client].to[brick] else { return };
        self.end_at_client(connection);
        // What is on its way is lost, or still served.
        if self.rng.chance(50) {
            self.end_at_brick(connection);
        } else {
            self.send(connection, TO_BRICK, Event::EndAtBrick(connection));
        }
    }

    pub fn kill_client(&mut self, client: usize) {
        if !std::mem::take(&mut self.links[client].is_alive) {
            return;
        }
        self.note(|| format!("== c{client} is killed"));
        self.effects.push((client, Effect::Killed));
        (0..self.servers.len()).for_each(|brick| self.disconnect(client, brick));
        let horizon = self.horizon(client);
        self.history.abandon(client, horizon);
        let delay = self.rng.below(self.shape.outage);
        self.plan(delay, Event::Restart { client });
    }

    pub fn kill_brick(&mut self, brick: usize) {
        if self.servers[brick].brick.take().is_none() {
            return;
        }
        self.note(|| format!("== b{brick} is killed"));
        // Leases rely on clients learning of this before the brick serves again.
        let mut known_at = self.now;
        for number in 0..self.connections.len() {
            let connection = &mut self.connections[number];
            if connection.brick == brick && connection.peer.take().is_some() {
                self.send(number, TO_CLIENT, Event::EndAtClient(number));
                known_at = known_at.max(self.connections[number].arrivals[TO_CLIENT]);
            }
        }
        let delay = self.rng.below(self.shape.outage);
        self.plan(delay.max(known_at - self.now), Event::Boot { brick });
    }

    /// A killed brick has made only some of the `changes` of its last call.
    pub fn interrupt(&mut self, brick: usize, changes: Range<usize>) {
        if !changes.is_empty() {
            let made = self.rng.below(changes.len() as u64 + 1) as usize;
            self.note(|| format!("== after {made} of {} system calls", changes.len()));
            self.servers[brick].disk.rewind(changes.start + made);
        }
    }

    pub fn cut_power(&mut self, brick: usize) {
        self.kill_brick(brick);
        self.once_removed.extend(self.removed(brick));
        let had = self.inodes(brick);
        let disk = &self.servers[brick].disk;
        let before = disk.changes();
        disk.cut_power(&mut self.rng);
        self.note(|| format!("== b{brick} loses power and {} changes", before - disk.changes()));
        let has = self.inodes(brick);
        self.uncreated.extend(had.into_iter().filter(|inode| !has.contains(inode)));
        self.history.cut_power();
        self.had_power_cut = true;
    }
}
