//! Takes a snapshot under running applications and faults, in the order in which `glusterd` does, and restores it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use gluster_brick::{Brick, PendingReply};
use gluster_format::brick::INTERNAL_DIR;
use gluster_format::snapshot::cut::straddling;
use uuid::Uuid;

use super::MS;
use super::disk::{Disk, Image, Ino, ROOT};
use super::history::History;
use super::runner::Runner;

const ID: Uuid = Uuid::from_u128(1);
const HOLD: Duration = Duration::from_secs(5);
const SETTLE_TIME: u64 = 10 * MS;
const SETTLE_ROUNDS: usize = 30;

/// The mode, contents and xattrs at each path.
type Tree = BTreeMap<String, (u32, Vec<u8>, Vec<(String, Vec<u8>)>)>;

pub struct Snapshot {
    disks: Vec<Disk>,
    /// As if all clients had lost power at the moment of the snapshot.
    history: History,
}

/// A copy's changelogs may ask for more healing than the brick's.
fn add_tree(image: &Image, inode: Ino, path: String, tree: &mut Tree) {
    let node = &image.nodes[inode];
    for entry in node.entries.iter().filter(|it| inode != ROOT || it.name != INTERNAL_DIR.as_bytes()) {
        add_tree(image, entry.inode, format!("{path}/{}", entry.name.escape_ascii()), tree);
    }
    let mut xattrs = node.xattrs.clone();
    xattrs.retain(|(name, _)| !name.starts_with("trusted.afr."));
    xattrs.sort();
    tree.insert(path, (node.mode, node.data.clone(), xattrs));
}

fn tree(disk: &Disk) -> Tree {
    let mut tree = Tree::new();
    disk.inspect(|image| add_tree(image, ROOT, String::new(), &mut tree));
    tree
}

impl Runner {
    /// Returns `None` if a fault has prevented the snapshot.
    pub fn take_snapshot_meanwhile(&mut self) -> Option<Snapshot> {
        let steps_left = self.world.lock().rng.below(self.shape.steps);
        self.run_until("the workload", |runner| runner.world.lock().steps_left <= steps_left);
        self.pause_briefly();
        self.world.lock().note(|| "== a snapshot begins".into());
        let cut = self.cut();
        // The coordinator can die too. The hold must then end by itself.
        let is_lost = self.world.lock().rng.chance(10);
        let is_released = !is_lost && self.on_bricks(|_, brick| brick.release_changes(ID)).is_some();
        let Some((snapshot, trees)) = cut.filter(|_| is_released) else {
            self.world.lock().servers.iter().flat_map(|it| &it.brick).for_each(|it| it.cancel_capture(ID));
            assert!(
                is_lost || self.world.lock().had_fault || self.world.lock().silent_for > 0,
                "the snapshot fails"
            );
            return None;
        };
        for (brick, disk) in snapshot.disks.iter().enumerate() {
            self.complete_copy(brick)?;
            disk.cut_power(&mut self.world.lock().rng);
            assert_eq!(tree(disk), trees[brick], "the copy of b{brick} is not of one moment");
        }
        self.world.lock().note(|| "== the snapshot is complete".into());
        Some(snapshot)
    }

    fn pause_briefly(&mut self) {
        let time = self.world.lock().rng.below(2 * MS);
        self.wait(time);
    }

    /// Runs a step on each brick, at slightly different times. Returns `None` if any fails or is down.
    fn on_bricks<T, E>(
        &mut self,
        step: impl Fn(usize, &Brick) -> (Result<T, E>, Vec<PendingReply>),
    ) -> Option<Vec<T>> {
        let mut all = Vec::new();
        for brick in 0..self.shape.bricks() {
            self.pause_briefly();
            let mut world = self.world.lock();
            let outcome = world.servers[brick].brick.as_ref().map(|served| step(brick, served));
            all.push(outcome.and_then(|(result, replies)| {
                world.grant(replies);
                result.ok()
            }));
        }
        all.into_iter().collect()
    }

    /// Also returns what each copy must come to be.
    fn cut(&mut self) -> Option<(Snapshot, Vec<Tree>)> {
        self.on_bricks(|_, brick| (brick.hold_changes(ID, HOLD), Vec::new()))?;
        for _ in 0..if self.shape.replicas() > 1 { SETTLE_ROUNDS } else { 0 } {
            self.wait(SETTLE_TIME);
            let waiting = self.on_bricks(|_, brick| brick.pass_changes(ID, Vec::new()))?;
            let passing: Vec<Vec<u64>> = waiting.chunks(self.shape.replicas()).flat_map(straddling).collect();
            if passing.iter().all(Vec::is_empty) {
                break;
            }
            self.on_bricks(|at, brick| brick.pass_changes(ID, passing[at].clone()))?;
        }
        let disks: Vec<Disk> = (0..self.shape.bricks()).map(|_| Disk::default()).collect();
        let live: Vec<Disk> = self.world.lock().servers.iter().map(|server| server.disk.clone()).collect();
        let trees = self.on_bricks(|at, brick| {
            (brick.begin_capture(ID, disks[at].mount()).map(|()| tree(&live[at])), Vec::new())
        })?;
        let world = &mut *self.world.lock();
        let mut history = world.history.clone();
        let now = world.tick();
        for client in 0..self.shape.clients() {
            history.disturb(client);
            history.abandon(client, now);
        }
        world.write_buffers.operations().for_each(|id| history.end(id, now, false));
        Some((Snapshot { disks, history }, trees))
    }

    /// The applications go on between any two names of the walk.
    fn complete_copy(&mut self, brick: usize) -> Option<()> {
        let served = self.world.lock().servers[brick].brick.clone()?;
        served.copy_capture(&mut || {
            self.pause_briefly();
            let is_alive =
                self.world.lock().servers[brick].brick.as_ref().is_some_and(|it| Arc::ptr_eq(it, &served));
            if is_alive { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let outcome = served.capture_outcome(ID).expect("the walk has ended");
        assert!(outcome.is_ok() || self.world.lock().had_fault, "the copy of b{brick} ends with {outcome:?}");
        outcome.ok()
    }

    /// Gives the volume the snapshot's bricks, and new mounts. The final checks then apply to the snapshot.
    pub fn restore(&mut self, snapshot: Snapshot) {
        self.world.lock().injects_faults = false;
        let silence_ends = self.world.lock().silence_ends;
        while self.step(silence_ends) {}
        let mut world = self.world.lock();
        world.note(|| "== the snapshot is restored".into());
        world.had_fault = true;
        (0..self.shape.clients()).for_each(|client| world.cut_client_power(client));
        (0..self.shape.bricks()).for_each(|brick| world.stop_brick(brick));
        drop(world);
        self.wait(2 * self.shape.outage + 20 * MS);
        self.finish("the restart of the clients");
        let mut world = self.world.lock();
        world.history = snapshot.history;
        for (brick, disk) in snapshot.disks.into_iter().enumerate() {
            let removed = world.removed(brick);
            world.once_removed.extend(removed);
            world.servers[brick].disk = disk;
            world.start_brick(brick);
        }
    }
}
