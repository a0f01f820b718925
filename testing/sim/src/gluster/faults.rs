//! Fault injection. A fault occurs after a brick has executed a call and before it replies, most often for a
//! call that changed its disk.

use std::ops::Range;

use super::S;
use super::disk::{Damage, Space};
use super::history::{Id, Key, View};
use super::mount::DIRECTORIES;
use super::world::{Connection, Effect, Event, TO_BRICK, TO_CLIENT, World};

/// Simulated faults hit read-only calls this many times less often than modifying ones.
const READ_PERIODS: u64 = 8;

/// The delegations of each mount that loses power delay the workload by their grace period. More such delays would
/// add up to the time after which it counts as stuck.
const LOST_MOUNTS_MAX: usize = 6;

/// The lengths of a silence: within a lease's term, before and after a recall's timeout, and just within the ping timeout.
const SILENCES: [u64; 6] = [S / 2, 5 * S, 9 * S, 12 * S, 25 * S, 40 * S];

/// No further silence begins once they have lasted this long together.
const SILENT_MAX: u64 = 30 * S;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// One client loses its connection to one brick.
    Disconnect,
    KillClient,
    /// A brick process is killed, between any two of its system calls.
    KillBrick,
    /// One brick loses power, or all do at once.
    PowerCut,
    /// Other data fills a brick's disk for a while, or the disks of all bricks.
    FullDisk,
    /// The network delivers nothing for less than `network.ping-timeout`, and no connection closes. That excuses no error.
    Silence,
    /// A bit flips in one copy of a signed file.
    Rot,
}

impl Fault {
    pub const CRASHES: [Self; 4] = [Self::Disconnect, Self::KillClient, Self::KillBrick, Self::PowerCut];
}

/// A scripted fault. It is called with each call's trace line, brick and range of disk changes, and returns
/// true once it has fired.
pub type FaultTrigger = Box<dyn FnMut(&mut World, &str, usize, Range<usize>) -> bool + Send>;

impl World {
    /// Injects a random fault into the simulation with the configured probability. `changes` is the range of
    /// disk changes that the call on `connection` has just made on its brick.
    pub fn maybe_inject_fault(&mut self, connection: usize, changes: Range<usize>) {
        let period = self.shape.fault_period * if changes.is_empty() { READ_PERIODS } else { 1 };
        if !self.injects_faults || self.shape.faults.is_empty() || self.rng.below(period) != 0 {
            return;
        }
        let Connection { client, brick: serving, .. } = self.connections[connection];
        let brick =
            if self.rng.chance(50) { serving } else { self.rng.below(self.servers.len() as u64) as usize };
        let fault = self.rng.pick(&self.shape.faults);
        self.had_fault |= fault != Fault::Silence;
        match fault {
            // Silences that overlap could add up to more than the ping timeout.
            Fault::Silence if self.silent_for >= SILENT_MAX || self.now < self.silence_ends + S => {}
            Fault::Silence => {
                let time = self.rng.pick(&SILENCES);
                let client = Some(client);
                let brick = Some(brick);
                let (client, brick) =
                    self.rng.pick(&[(client, None), (client, None), (client, brick), (None, brick)]);
                self.silence(client, brick, time);
            }
            Fault::Rot => self.rot(brick, Damage::FlippedBit),
            Fault::Disconnect => self.disconnect(client, brick),
            Fault::KillClient
                if self.shape.buffers_writes()
                    && self.rng.chance(20)
                    && self.write_buffers.lost_mounts() < LOST_MOUNTS_MAX =>
            {
                self.cut_client_power(client)
            }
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
            Fault::FullDisk => {
                let is_sudden = self.rng.chance(50);
                let space = if is_sudden { Space::Exhausted } else { Space::Reserve };
                let bricks = if self.rng.chance(50) { 0..self.servers.len() } else { brick..brick + 1 };
                let time = self.rng.below(2 * self.shape.outage);
                for brick in bricks {
                    self.set_space(brick, space);
                    self.schedule_in(time, Event::FreeSpace { brick });
                }
            }
        }
    }

    /// Holds back all messages between a client and a brick for `time`. `None` stands for all of them.
    pub fn silence(&mut self, client: Option<usize>, brick: Option<usize>, time: u64) {
        self.note(|| {
            format!("== silence of {} ms between client {client:?} and brick {brick:?}", time / super::MS)
        });
        self.silence_ends = self.now + time;
        self.silent_for += time;
        let is_hit = |it: &&mut Connection| {
            client.is_none_or(|c| c == it.client) && brick.is_none_or(|b| b == it.brick)
        };
        for arrival in self.connections.iter_mut().filter(is_hit).flat_map(|it| &mut it.arrivals) {
            *arrival = self.silence_ends.max(*arrival);
        }
    }

    pub fn set_space(&mut self, brick: usize, space: Space) {
        self.note(|| format!("== the free space of b{brick} is {space:?}"));
        self.had_full_disk |= space != Space::Ample;
        self.servers[brick].disk.set_space(space);
        // A disk that is exhausted has filled too quickly for the brick's periodic check.
        if let Some(served) = self.servers[brick].brick.as_ref()
            && space != Space::Exhausted
        {
            served.check_reserve();
        }
    }

    /// Whether a simulated removal that reached only some bricks may have deleted an inode's good copies and
    /// left a stale one.
    pub fn is_remnant(&self, inode: Id) -> bool {
        self.had_fault
            && self.shape.replicas() > 1
            && self.history.is_condemned(inode)
            && self.has_lost_copy(inode)
    }

    /// Whether a simulated name, block or attribute may show an outdated value, because a stale copy has
    /// outlived the good ones. A file that an interrupted rename was replacing may also regain a former name.
    pub fn may_come_back(&self, key: Key, value: Id) -> bool {
        let is_former_name = || self.is_remnant(value) && self.history.is_half_replaced(value);
        self.shape.is_replicated()
            && (self.is_remnant(key.inode()) || matches!(key, Key::Name(..)) && is_former_name())
    }

    /// Whether a simulated inode may have lost its only copy that no changelog blames, so that self-heal has
    /// no source for it.
    pub fn may_lack_source(&self, inode: Id) -> bool {
        self.is_remnant(inode)
            || self.shape.replicas() > 2
                && self.uncreated.contains(&inode)
                && self.history.is_creation_exposed(inode)
    }

    /// Whether a simulated brick may temporarily lack a name that has belonged to several directories in
    /// turn, because self-heal removes the old directory before it creates the new one.
    pub fn may_be_half_healed(&self, key: Key, view: View) -> bool {
        self.had_fault
            && self.shape.is_replicated()
            && matches!(key, Key::Name(_, name) if DIRECTORIES.contains(&name))
            && self.history.possible(key, view).len() > 1
    }

    pub fn disconnect(&mut self, client: usize, brick: usize) {
        let Some(connection) = self.links[client].to[brick] else { return };
        self.end_at_client(connection);
        // Calls in flight are either lost or still executed.
        if self.rng.chance(50) {
            self.end_at_brick(connection);
        } else {
            self.send(connection, TO_BRICK, Event::EndAtBrick(connection));
        }
    }

    /// Disconnects a client from a brick until [`Self::restore_connections`].
    pub fn cut(&mut self, client: usize, brick: usize) {
        self.cuts.push((client, brick));
        self.disconnect(client, brick);
    }

    pub fn restore_connections(&mut self) {
        std::mem::take(&mut self.cuts).into_iter().for_each(|(client, brick)| self.connect(client, brick));
    }

    pub fn kill_client(&mut self, client: usize) {
        if !std::mem::take(&mut self.links[client].is_alive) {
            return;
        }
        self.note(|| format!("== c{client} is killed"));
        self.effects.push((client, Effect::Killed));
        self.locks.forget_client(client);
        (0..self.servers.len()).for_each(|brick| self.disconnect(client, brick));
        let horizon = self.horizon(client);
        self.history.abandon(client, horizon);
        let delay = self.rng.below(self.shape.outage);
        self.schedule_in(delay, Event::Restart { client });
    }

    pub fn kill_brick(&mut self, brick: usize) {
        let Some(process) = self.servers[brick].brick.take() else { return };
        self.servers[brick].disk.detached(|| drop(process));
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
        self.schedule_in(delay.max(known_at - self.now), Event::Boot { brick });
    }

    /// Simulates a brick that was killed in the middle of a call, by undoing a random number of the last disk
    /// changes that the call made.
    pub fn interrupt(&mut self, brick: usize, changes: Range<usize>) {
        if !changes.is_empty() {
            let made = self.rng.below(changes.len() as u64 + 1) as usize;
            self.note(|| format!("== after {made} of {} system calls", changes.len()));
            self.servers[brick].disk.rewind(changes.start + made);
        }
    }

    pub fn cut_power(&mut self, brick: usize) {
        self.kill_brick(brick);
        if brick >= self.shape.servers() {
            self.note(|| format!("== b{brick} loses power"));
            return self.servers[brick].disk.cut_power(&mut self.rng);
        }
        self.once_removed.extend(self.removed(brick));
        let had = self.inodes(brick);
        let disk = &self.servers[brick].disk;
        let before = disk.changes();
        disk.cut_power(&mut self.rng);
        self.note(|| format!("== b{brick} loses power and {} changes", before - disk.changes()));
        let has = self.inodes(brick);
        self.uncreated.extend(had.into_iter().filter(|inode| !has.contains(inode)));
        self.history.cut_power();
        self.connections.iter_mut().filter(|it| it.brick == brick).for_each(|it| it.is_powerless = true);
        self.write_buffers.note_power_cut();
        self.had_power_cut = true;
    }
}
