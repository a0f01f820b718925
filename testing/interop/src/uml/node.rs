//! A User Mode Linux machine as one of the tutorial's two servers.

use std::path::Path;
use std::time::Duration;

use super::{MAILBOX, Machine, Segment};
use crate::drbd_node::DrbdNode;
use crate::subprocess::Finished;
use crate::tutorial::Host;

/// A running User Mode Linux node. Dropping it cuts its power.
pub struct Node {
    seat: Host,
    machine: Machine,
}

impl Node {
    /// Boots the server `seat`, as [`Machine::boot`] does.
    pub fn boot(segment: &Segment, seat: Host, shared_dir: &Path, disk: &Path) -> anyhow::Result<Self> {
        Ok(Self { seat, machine: Machine::boot(segment, seat.name(), seat.address(), shared_dir, disk)? })
    }
}

impl DrbdNode for Node {
    fn seat(&self) -> Host {
        self.seat
    }

    fn shared_dir(&self) -> &Path {
        self.machine.shared_dir()
    }

    fn shared_dir_inside(&self) -> String {
        MAILBOX.to_owned()
    }

    fn finish(&mut self, script: &str, limit: Duration) -> anyhow::Result<Finished> {
        self.machine.finish(script, limit)
    }
}
