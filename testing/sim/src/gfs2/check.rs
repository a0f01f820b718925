//! The invariants that are checked at every step of the GFS2 simulation.

use cluster_engine::dlm::Mode;
use gfs2_fs::LockName;

use super::World;
use super::disk::Content;

impl World {
    /// Whether the simulated mount on machine `at` has a write lease. Without one it may have been evicted,
    /// so the invariant checks ignore its locks.
    fn may_write(&self, at: usize) -> bool {
        let clock_ns = self.machines[at].now().0;
        self.workload.mounts[at].as_ref().is_some_and(|mount| mount.may_write(clock_ns))
    }

    /// Checks that no two mounts with write leases hold conflicting locks.
    pub fn check_lock(&mut self, at: usize, name: LockName, mode: Mode) {
        if !self.may_write(at) {
            return;
        }
        for other in self.nodes().filter(|other| *other != at) {
            let theirs = self.workload.mounts[other].as_ref().and_then(|mount| mount.mode(name));
            if let Some(theirs) =
                theirs.filter(|theirs| !theirs.is_compatible_with(mode) && self.may_write(other))
            {
                self.fault = Some(format!(
                    "{at} holds {name:?} in {mode:?}, which conflicts with {other} holding it in {theirs:?}"
                ));
            }
        }
    }

    /// Checks that a mount with a write lease never sees stale contents of a block.
    pub fn check_block(&mut self, at: usize, block: u64, content: Content) {
        let latest = self.workload.disk.latest(block);
        if self.may_write(at) && content != latest {
            self.fault =
                Some(format!("{at} sees {content:x} in block {block}, but the latest content is {latest:x}"));
        }
    }
}
