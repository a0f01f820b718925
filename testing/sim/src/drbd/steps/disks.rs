//! Steps that inject disk errors.

use crate::drbd::disk::Kind;
use crate::drbd::scenario::Step;
use crate::drbd::world::World;

/// Fails the next one to three operations of one kind on one disk.
pub const IO_ERROR: Step = Step { name: "io_error", run: World::io_error };

impl World {
    /// Cancels the scheduled failures of both disks.
    pub(crate) fn cancel_disk_failures(&mut self) {
        for node in &mut self.nodes {
            node.disk.failures.next = None;
        }
    }

    fn io_error(&mut self) {
        let node = self.rng.below(2) as usize;
        let kind = self.rng.pick(&[Kind::Read, Kind::Write, Kind::Meta, Kind::Flush]);
        let count = self.rng.pick(&[1, 1, 1, 3]);
        self.note(|| format!("node {node}: {count} operations will fail: {kind:?}"));
        self.nodes[node].disk.failures.next = Some((kind, count));
        self.pause();
        if self.rng.chance(50) {
            self.nodes[node].disk.failures.next = None;
        }
    }
}
